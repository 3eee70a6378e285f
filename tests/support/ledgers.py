"""A driver that writes to a store through a write audit and reads the writes back."""

import asyncio
import contextlib
from collections.abc import Callable
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from raftchaos.probes.access.interface import ProbePolicy, ProbeUnavailableError
from raftchaos.probes.results.write_audit import WriteAuditRequest, WriteAuditStatus
from raftchaos.probes.runtime.access import DirectAccess
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.write_audit import recorder


async def write_and_verify(
    load: LoadParameters,
    writes: int = 10,
    between: Callable[[], Any] = lambda: None,
    secret_dir: Path | None = None,
    read_timeout_seconds: float = 20.0,
) -> WriteAuditStatus:
    """Make the writes one after another, call `between`, and return the result of reading them back."""
    settings = WriteAuditRequest(load, 1, False, read_timeout_seconds)
    audit = recorder.WriteAuditRecorder(settings, DirectAccess(ProbePolicy(secret_dir=secret_dir), load), lambda: True)
    task = asyncio.create_task(audit.run())
    try:
        for _ in range(writes):
            with contextlib.suppress(ProbeUnavailableError):  # The audit reports this failure.
                await audit.prepare()
                await audit.write()
        between()
        audit.update(replace(settings, is_due=True))
        async with asyncio.timeout(30):
            while not ((status := audit.take_report()) and status.is_final):  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        return status
    finally:
        task.cancel()
        await asyncio.wait([task])


def anomaly_ranges(status: WriteAuditStatus) -> list[tuple[tuple[int, int], ...]]:
    """Return the ranges of the writes that were lost, duplicated, reordered and unconfirmed, in this order."""
    findings = status.findings
    assert findings is not None, status.failure
    return [
        anomaly.sequence_ranges
        for anomaly in (findings.lost, findings.duplicated, findings.out_of_order, findings.unconfirmed)
    ]
