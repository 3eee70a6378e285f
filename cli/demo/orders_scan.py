"""The last part of the demo: a scan of the shop's orders service, which knows nothing of raftchaos."""

import sys
from typing import Final

from raftchaos.cli.demo.events import ScanEnded, ScanLeftOut
from raftchaos.cli.demo.processes import SHOP_COMMAND
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.scan.inputs.declared_requests import parse_url_options
from raftchaos.scan.inputs.plan import CaptureSkipped, ScanNotice, ScanPlan
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.wording.summary import with_result
from raftchaos.scan.workflow.scan import Scan

PLANTED_WEAKNESSES: Final = frozenset({"timeout", "duplicate_write", "late_write", "race_condition"})
"""The checks that the orders service fails."""
_TIMEOUT_SECONDS: Final = 3.0
"""How long a request may wait for the payments service. The usual 10 s would only make the demo longer."""


async def scan_orders(payments_address: str) -> ScanEnded | ScanLeftOut:
    """Start and scan the orders service, unless this machine cannot capture its connections.

    Args:
        payments_address: The true address of the payments service, which the orders service is given.
    """
    port = free_port()
    request = f"POST http://127.0.0.1:{port}/orders?cart=${{unique}}"
    plan = ScanPlan(
        requests=tuple(parse_url_options([request], {})),
        command=(sys.executable, *SHOP_COMMAND, "orders", "--port", str(port), "--payments", payments_address),
        settings=ScanSettings(timeout_seconds=_TIMEOUT_SECONDS),
    )
    scan = Scan(plan)
    try:
        result = await scan.run(on_notice=_require_capture)
    except _NoCaptureError as error:
        return ScanLeftOut(str(error))
    finally:
        if scan.log_file is not None:
            scan.log_file.unlink()
    assert result is not None, "this is no dry run"
    command = f"raftchaos scan --url '{request}' -- python {' '.join(SHOP_COMMAND)} orders ..."
    return ScanEnded(command, with_result(scan.report(), result))


class _NoCaptureError(Exception):
    """The connections of the orders service cannot be captured."""


def _require_capture(notice: ScanNotice) -> None:
    if isinstance(notice, CaptureSkipped):
        raise _NoCaptureError(notice.explanation)
