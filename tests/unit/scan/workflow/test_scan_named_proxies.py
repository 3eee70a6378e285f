"""A whole scan of a service that it does not start, through the proxies that the user has named."""

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.verdict import Verdict
from raftchaos.scan.inputs.declared_requests import parse_url_options
from raftchaos.scan.inputs.plan import ScanPlan
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.named_proxies import NamedProxy
from raftchaos.scan.results.verdict import Policy, decide
from raftchaos.scan.workflow.scan import Scan
from tests.support.services.ok_service import get_status, ok_service


async def test_a_named_proxy_without_a_connection_prevents_a_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.scan.targets.traffic_guard._LATER_WORK_SECONDS", 0.0)
    async with ok_service() as upstream:
        used = NamedProxy("stock", f"127.0.0.1:{free_port()}", upstream)
        bypassed = NamedProxy("prices", f"127.0.0.1:{free_port()}", upstream)

        async def respond(_: web.BaseRequest) -> web.Response:
            try:
                is_good = await get_status(used.listen) == 200
            except OSError, IndexError:
                is_good = False
            return web.Response(status=200 if is_good else 503)

        async with RawTestServer(respond) as service:
            requests = parse_url_options([str(service.make_url("/cart"))], {})
            result = await Scan(
                ScanPlan(requests=tuple(requests), proxies=(used, bypassed), only_checks=("wrong_status",))
            ).run()
    assert result is not None
    decision = decide(result, Policy())
    assert decision.verdict is Verdict.INCONCLUSIVE
    assert [(reason.code, reason.subject) for reason in decision.obstacles] == [(Gap.NO_FAULT, "prices")]
