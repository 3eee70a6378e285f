"""Tests of how the probe process follows a changed assignment."""

from aiohttp import web
from aiohttp.test_utils import RawTestServer
from msgspec.structs import replace

from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.runtime.ipc import ProbeAssignment, ProbeResult
from raftchaos.probes.runtime.runner import ProbeRunner
from raftchaos.probes.spec.resolved import ResolvedProbe
from tests.support.waiting import until


async def test_a_probe_keeps_its_connection_when_another_task_wants_extra_checks() -> None:
    clients: set[object] = set()
    results: list[ProbeResult] = []

    async def page(request: web.BaseRequest) -> web.Response:
        clients.add(request.get_extra_info("peername"))
        return web.Response(text="ok")

    async with RawTestServer(page, host="127.0.0.1") as service:
        parameters = {"url": str(service.make_url("/")), "keepAlive": True}
        probe = ResolvedProbe("page", "http", parameters, {}, interval_seconds=0.3, timeout_seconds=10)
        runner = ProbeRunner(ProbePolicy(), results.append)
        runner.assign(ProbeAssignment({"first/0": probe}))
        await until(lambda: results)
        changed = replace(probe, timeout_seconds=20, allows_extra_checks=True, expects_scattered_errors=True)
        runner.assign(ProbeAssignment({"first/0": changed}, {"first/0": ()}))
        await until(lambda: any(result.is_extra for result in results))
        runner.set_probes({})
    assert len(clients) == 1
