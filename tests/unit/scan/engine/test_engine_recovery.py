"""Services that exit, stay broken or need time after a fault."""

import asyncio
import itertools
import math
from collections.abc import Awaitable, Callable

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.lasting_change import WORK_STOPPED
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.engine.engine import Engine
from raftchaos.scan.model.cases import Gap, ScanStopped
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.procedures.verify import Verifier
from raftchaos.scan.results.progress import ScanEvent, ServiceRestarting
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.targets.base import Target
from raftchaos.scan.wording.sentences import describe_damage
from raftchaos.scan.workloads.requests import RequestWorkload, Service
from tests.support.scanned_services import (
    SETTINGS,
    BreakableService,
    Dependencies,
    Endpoint,
    FragileService,
    engine_for,
    fingerprints,
    obstacles,
    passed,
)
from tests.support.virtual_time import VirtualClock


@pytest.mark.simulation
async def test_a_client_that_keeps_using_a_silent_connection_never_recovers(dependencies: Dependencies) -> None:
    connection = asyncio.Lock()

    async def call_on_single_connection() -> bool:
        async with connection:
            return await dependencies.call("a", timeout=None)

    async with asyncio.TaskGroup() as calls:

        async def cart() -> int:
            call = calls.create_task(call_on_single_connection())
            await asyncio.wait([call], timeout=0.4)
            return 200 if call.done() and call.result() else 503

        settings = ScanSettings(timeout_seconds=2.0, recovery_seconds=0.6)
        result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], settings=settings).run()
        replay = Replay.parse(result.findings[0].replay)
        checks = select_checks(Check, only=["recovery"]).checks
        replayed = await engine_for(
            dependencies, [Endpoint("GET /cart", cart)], settings=settings, checks=checks, replay=replay
        ).run()

    assert fingerprints(result) == fingerprints(replayed) == {"recovery:a:half_open"}


@pytest.mark.simulation
async def test_a_pool_that_only_concurrent_requests_fill_is_found_to_keep_broken_connections(
    dependencies: Dependencies,
) -> None:
    pool_size = 4
    idle_connections: list[bool] = []  # Each entry says whether the connection still works.

    async def cart() -> int:
        if any(fault.type == "reset_peer" and not fault.parameters.get("call") for fault in dependencies.faults):
            idle_connections[:] = [False] * len(idle_connections)
        is_connected = idle_connections.pop() if idle_connections else True
        if not is_connected or not await dependencies.call("a"):
            return 503
        if len(idle_connections) < pool_size:
            idle_connections.append(True)
        return 200

    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)]).run()

    assert fingerprints(result) == {"recovery:a:later_requests_failed"}


@pytest.mark.simulation
@pytest.mark.parametrize("culprit", ["a", "b"])
async def test_each_of_the_overlapping_trials_has_its_recovery_measured(
    dependencies: Dependencies, culprit: str
) -> None:
    service = BreakableService()

    def endpoint(name: str) -> Endpoint:
        async def handle() -> int:
            try:
                is_good = await asyncio.wait_for(dependencies.call(name, timeout=None), 0.8)
            except TimeoutError:
                service.is_broken |= name == culprit
                return 503
            return 200 if is_good and not service.is_broken else 503

        return Endpoint(f"GET /{name}", handle)

    checks = select_checks(Check, only=["recovery"]).checks
    result = await engine_for(
        dependencies, [endpoint("a"), endpoint("b")], service, ScanSettings(1.0, 0.3), checks
    ).run()
    assert fingerprints(result) == {f"recovery:{culprit}:never_recovered"}


async def test_a_service_that_exits_is_restarted(dependencies: Dependencies) -> None:
    service = FragileService(dependencies)
    result = await engine_for(dependencies, [Endpoint("GET /cart", service.handle)], service, SETTINGS).run()
    assert fingerprints(result) == {"recovery:a:exited"}
    assert result.is_complete


async def test_the_trial_in_which_a_sidecar_fails_is_discarded(
    dependencies: Dependencies, monkeypatch: pytest.MonkeyPatch
) -> None:
    service = FragileService(dependencies)

    async def verify() -> None:
        if service.exit_code() is not None:
            raise ScanStopped(Gap.SIDECAR_FAILED)

    monkeypatch.setattr(dependencies, "verify", verify, raising=False)
    result = await engine_for(dependencies, [Endpoint("GET /cart", service.handle)], settings=SETTINGS).run()
    assert (result.findings, result.stopped_by) == ((), Gap.SIDECAR_FAILED)


async def test_a_service_that_cannot_be_restarted_ends_the_scan(dependencies: Dependencies) -> None:
    endpoint = Endpoint("GET /cart", FragileService(dependencies).handle)
    result = await engine_for(dependencies, [endpoint], settings=ScanSettings(1.0, recovery_seconds=0.3)).run()
    assert fingerprints(result) == {"recovery:a:never_recovered"}
    assert result.stopped_by is Gap.SERVICE_DOWN
    assert ("timeout", "GET /cart", "a") not in passed(result)


async def test_a_circuit_breaker_is_no_leak(dependencies: Dependencies, virtual_clock: VirtualClock) -> None:
    failures = 0
    open_until = 0.0

    async def guarded() -> int:
        nonlocal failures, open_until
        if virtual_clock.boot() < open_until:
            return 503
        failures = 0 if await dependencies.call("a") else failures + 1
        if failures >= 20:
            open_until = virtual_clock.boot() + 6 * SETTINGS.recovery_seconds
        return 503 if failures else 200

    result = await engine_for(dependencies, [Endpoint("GET /cart", guarded)]).run()

    assert open_until
    assert not result.findings


@pytest.mark.parametrize("can_restart", [True, False])
async def test_a_stock_that_the_scan_uses_up_is_no_finding(dependencies: Dependencies, can_restart: bool) -> None:
    orders = itertools.count()

    async def order() -> int:
        if not await dependencies.call("a"):
            return 503
        return 200 if next(orders) < 10 else 409

    target = FragileService(dependencies) if can_restart else None
    result = await engine_for(dependencies, [Endpoint("POST /orders", order)], target).run()
    assert (result.findings, result.stopped_by) == ((), Gap.REQUEST_REJECTED)


async def test_an_exit_that_does_not_happen_again_prevents_a_pass(dependencies: Dependencies) -> None:
    service = FragileService(dependencies)
    has_exited = False

    async def cart() -> int:
        nonlocal has_exited
        if has_exited:
            return 200 if await dependencies.call("a") else 503
        status = await service.handle()
        has_exited = service.exit_code() is not None
        return status

    checks = select_checks(Check, only=["recovery"]).checks
    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], service, checks=checks).run()
    assert (result.findings, result.stopped_by) == ((), Gap.UNEXPLAINED_DAMAGE)


async def test_a_dependency_that_is_never_called_again_has_not_recovered(dependencies: Dependencies) -> None:
    is_up = True

    async def cart() -> int:
        nonlocal is_up
        is_up = is_up and await dependencies.call("a")
        return 200

    checks = select_checks(Check, only=["recovery"]).checks
    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], checks=checks).run()
    assert "not_called_again" in {case.reason for case in result.not_tested}


async def test_a_limit_on_failed_requests_is_no_leak(dependencies: Dependencies) -> None:
    class LimitedService(FragileService):
        failures = 0

        async def restart(self) -> None:
            self.failures = 0

        async def handle(self) -> int:
            if self.failures > 50:
                return 429
            has_succeeded = await dependencies.call("a")
            self.failures += not has_succeeded
            return 200 if has_succeeded else 503

    service = LimitedService(dependencies)
    checks = select_checks(Check, only=["leak", "recovery"]).checks
    result = await engine_for(dependencies, [Endpoint("GET /cart", service.handle)], service, checks=checks).run()
    assert (result.findings, result.stopped_by) == ((), None)


class PollingService:
    """Takes a lock at "a", calls "b", and releases the lock. While the lock is held, a poll is skipped with 202."""

    def __init__(self, dependencies: Dependencies, *, is_lock_stored: bool, has_finally: bool = False) -> None:
        self._dependencies = dependencies
        self._is_lock_stored = is_lock_stored
        self._has_finally = has_finally
        self._is_locked = False
        self.restarts = 0

    def exit_code(self) -> int | None:
        return None

    async def restart(self) -> None:
        self.restarts += 1
        self._is_locked &= self._is_lock_stored

    async def handle(self) -> int:
        if self._is_lock_stored and not await self._dependencies.call("a"):
            return 503
        if self._is_locked:
            return 202
        self._is_locked = True
        has_polled = await self._dependencies.call("b")
        if has_polled and self._is_lock_stored:
            await self._dependencies.call("a")
        self._is_locked = not (has_polled or self._has_finally)
        return 200 if has_polled else 503


async def scan_recovery(
    dependencies: Dependencies, handler: Callable[[], Awaitable[int]], target: Target
) -> ScanResult:
    checks = select_checks(Check, only=["recovery"]).checks
    endpoint = Endpoint("POST /poll", handler, good_statuses=(200, 201, 202, 204))
    return await engine_for(dependencies, [endpoint], target, ScanSettings(1.0, 0.5, 2.0), checks).run()


@pytest.mark.parametrize("is_lock_stored", [True, False])
async def test_an_unusual_success_without_the_usual_calls_is_no_recovery(
    dependencies: Dependencies, is_lock_stored: bool
) -> None:
    service = PollingService(dependencies, is_lock_stored=is_lock_stored)
    result = await scan_recovery(dependencies, service.handle, service)
    (finding,) = result.findings
    assert finding.fingerprint == "recovery:b:work_skipped"
    assert (finding.evidence.deviations.is_cured_by_restart is False) is is_lock_stored
    assert finding.evidence.deviations.lock_dependency == ("a" if is_lock_stored else None)
    if is_lock_stored:
        assert (service.restarts, result.stopped_by) == (1, Gap.STORED_DAMAGE)


async def test_a_lock_that_is_always_released_is_no_finding(dependencies: Dependencies) -> None:
    service = PollingService(dependencies, is_lock_stored=True, has_finally=True)
    result = await scan_recovery(dependencies, service.handle, service)
    assert (result.findings, result.stopped_by, service.restarts) == ((), None, 0)


@pytest.mark.parametrize(
    ("later_status", "skips_call"),
    [(201, False), (200, True), (204, True)],
    ids=["another status", "a cache", "an empty queue"],
)
async def test_a_change_that_no_fault_has_caused_is_no_finding(
    dependencies: Dependencies, later_status: int, skips_call: bool
) -> None:
    sends = itertools.count()

    async def handle() -> int:
        is_later = next(sends) >= 10
        if not await dependencies.call("a") or not ((is_later and skips_call) or await dependencies.call("b")):
            return 503
        return later_status if is_later else 200

    result = await scan_recovery(dependencies, handle, BreakableService())
    assert (result.findings, result.stopped_by) == ((), None)


class ServiceWithWorker:
    """A service that calls "a", and whose worker does so again after the response. A failure there pauses it."""

    def __init__(self, dependencies: Dependencies, jobs: asyncio.TaskGroup, *, pause_seconds: float) -> None:
        self._dependencies = dependencies
        self._jobs = jobs
        self._pause_seconds = pause_seconds
        self._paused_until = 0.0
        self.restarts = 0
        self.does_restart_help = True
        self.job_path = "/receipts"
        self.exits_at_next_job = False
        self._exit_code: int | None = None

    def exit_code(self) -> int | None:
        return self._exit_code

    async def restart(self) -> None:
        self.restarts += 1
        self._exit_code = None
        if self.does_restart_help:
            self._paused_until = 0.0

    async def handle(self) -> int:
        if not await self._dependencies.call("a"):
            return 503
        self._jobs.create_task(self._do_job())
        return 200

    async def _do_job(self) -> None:
        await asyncio.sleep(0.05)
        started_at = asyncio.get_running_loop().time()
        if started_at < self._paused_until and self.exits_at_next_job:
            self._exit_code = 1
        if started_at >= self._paused_until and not await self._dependencies.call("a", query=self.job_path):
            self._paused_until = started_at + self._pause_seconds

    async def list_receipts(self) -> int:
        return 200 if not self._paused_until and await self._dependencies.call("a") else 503

    async def scan(self, *other_endpoints: Endpoint, can_restart: bool = True) -> ScanResult:
        checks = select_checks(Check, only=["recovery"]).checks
        endpoints = [Endpoint("POST /orders", self.handle, writes=True), *other_endpoints]
        settings = ScanSettings(timeout_seconds=1.0, recovery_seconds=10.0)
        return await engine_for(self._dependencies, endpoints, self if can_restart else None, settings, checks).run()


@pytest.mark.parametrize("can_restart", [True, False])
async def test_stopped_work_that_no_restart_brings_back_neither_passes_nor_fails(
    dependencies: Dependencies, can_restart: bool
) -> None:
    async with asyncio.TaskGroup() as jobs:
        service = ServiceWithWorker(dependencies, jobs, pause_seconds=math.inf)
        service.does_restart_help = False
        result = await service.scan(can_restart=can_restart)
    assert "POST /items/receipts" not in {case.site.call for case in result.passed}
    assert WORK_STOPPED.code in obstacles(result)
    assert (result.findings, result.stopped_by) == ((), None)
    assert service.restarts == len(result.restarts) == int(can_restart)


@pytest.mark.simulation
@pytest.mark.parametrize("job_path", ["/receipts", ""], ids=["a write of its own", "the same write as the request"])
async def test_a_worker_that_stops_until_a_restart_is_a_finding(dependencies: Dependencies, job_path: str) -> None:
    async with asyncio.TaskGroup() as jobs:
        service = ServiceWithWorker(dependencies, jobs, pause_seconds=math.inf)
        service.job_path = job_path
        result = await service.scan()
    assert fingerprints(result) == {"recovery:a:work_stopped"}
    assert result.is_complete


@pytest.mark.simulation
async def test_a_worker_with_a_long_backoff_gets_more_time_in_the_reproduction(dependencies: Dependencies) -> None:
    async with asyncio.TaskGroup() as jobs:
        service = ServiceWithWorker(dependencies, jobs, pause_seconds=50.0)
        result = await service.scan()
    assert result.restarts
    assert not result.findings


async def test_an_exit_during_the_later_work_is_a_finding(dependencies: Dependencies) -> None:
    async with asyncio.TaskGroup() as jobs:
        service = ServiceWithWorker(dependencies, jobs, pause_seconds=math.inf)
        service.exits_at_next_job = True
        result = await service.scan()
    assert fingerprints(result) == {"recovery:a:exited"}


@pytest.mark.simulation
async def test_the_restart_for_a_worker_does_not_hide_the_damage_to_another_request(dependencies: Dependencies) -> None:
    async with asyncio.TaskGroup() as jobs:
        service = ServiceWithWorker(dependencies, jobs, pause_seconds=math.inf)
        result = await service.scan(Endpoint("GET /receipts", service.list_receipts))
    assert fingerprints(result) == {"recovery:a:never_recovered"}


async def test_a_worker_that_resumes_in_time_needs_no_restart(dependencies: Dependencies) -> None:
    async with asyncio.TaskGroup() as jobs:
        service = ServiceWithWorker(dependencies, jobs, pause_seconds=6.0)
        result = await service.scan()
    assert "POST /items/receipts" in {case.site.call for case in result.passed}
    assert service.restarts == 0


async def test_a_request_that_waits_without_a_call_is_not_told_to_reconnect(dependencies: Dependencies) -> None:
    service = BreakableService()

    async def handle() -> int:
        if service.is_broken:
            await asyncio.Event().wait()
        has_succeeded = await dependencies.call("a")
        service.is_broken |= not has_succeeded
        return 200 if has_succeeded else 503

    (finding,) = (await scan_recovery(dependencies, handle, service)).findings
    assert finding.evidence.waits_in_process
    assert "lock in the process" in finding.description.fix


async def test_a_trial_whose_fault_had_no_effect_is_not_blamed(dependencies: Dependencies) -> None:
    is_broken = False

    async def handle() -> int:
        nonlocal is_broken
        is_broken |= any(fault.proxy == "b" for fault in dependencies.faults)
        return 200 if not is_broken and await dependencies.call("a") and await dependencies.call("b") else 503

    checks = select_checks(Check, only=["recovery"]).checks
    result = await engine_for(dependencies, [Endpoint("GET /cart", handle)], checks=checks).run()
    assert "b" not in {finding.dependency for finding in result.findings}
    assert result.stopped_by is Gap.SERVICE_DOWN


async def test_a_restart_has_its_reason(dependencies: Dependencies) -> None:
    service = FragileService(dependencies)
    events: list[ScanEvent] = []
    scanned = Service([Endpoint("GET /cart", service.handle)], service)
    workload = RequestWorkload(dependencies, scanned, SETTINGS, events.append)
    await Engine(workload, select_checks(Check, only=["recovery"]).checks, SETTINGS.budget_seconds).run()
    restarts = [event for event in events if isinstance(event, ServiceRestarting)]
    assert {describe_damage(event.reason) for event in restarts} == {"it exited with code 1"}


async def test_a_broken_invariant_ends_the_scan_with_its_finding(dependencies: Dependencies) -> None:
    failures = 0

    async def transfer() -> int:
        nonlocal failures
        has_succeeded = await dependencies.call("a")
        failures += not has_succeeded
        return 200 if has_succeeded else 503

    async def check_data(_: web.Request) -> web.Response:
        return web.Response(status=500 if failures else 200)

    async with RawTestServer(check_data) as server:
        service = Service([Endpoint("POST /transfers", transfer)], verifier=Verifier(str(server.make_url("/")), 0.0))
        checks = select_checks(Check, only=["invariant", "timeout"]).checks
        result = await Engine(RequestWorkload(dependencies, service, SETTINGS), checks, SETTINGS.budget_seconds).run()
    assert [finding.check for finding in result.findings] == ["invariant"]
    assert (result.trials, result.stopped_by) == (1, Gap.INVARIANT_BROKEN)
