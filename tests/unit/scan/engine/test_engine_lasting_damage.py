"""Background work must return to normal after any trial, whichever checks the user has selected."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from signal import Signals

import pytest

from raftchaos.common.verdict import Verdict
from raftchaos.scan.checks.framework.check import Check, DeploymentCheck
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.engine.engine import Engine
from raftchaos.scan.history.deviations import CallOrigin
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.cases import Gap
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.procedures.request import FlowRun
from raftchaos.scan.results.replay_id import Replay
from raftchaos.scan.results.scan_result import Finding, ScanResult
from raftchaos.scan.results.sites import SiteKind
from raftchaos.scan.wording.summary import build_scan_report
from raftchaos.scan.workloads.requests import RequestWorkload, Service
from tests.support.scanned_services import SETTINGS, Dependencies, Endpoint, fingerprints, obstacles
from tests.support.simulated_shop.scans import SimulatedShop

pytestmark = pytest.mark.simulation

PERIOD_SECONDS = 0.4
JOB_SECONDS = 0.05


class BusyService:
    """A service whose request calls "a" and has a job, and whose poller calls "b". It has at most one weakness."""

    def __init__(self, dependencies: Dependencies) -> None:
        self._dependencies = dependencies
        self._tasks: list[asyncio.Task[None]] = []
        self._has_failed = False
        self._has_worker = False
        self._may_order = True
        self.weakness: str | None = None
        self.is_worker_a_program = False
        self.remaining_polls = 1_000_000
        """These are not renewed by a start, like the steps of a migration."""

    async def order(self) -> int:
        if self._may_order and not await self._dependencies.call("a"):
            self._has_failed = True
            return 503
        self._tasks.append(asyncio.create_task(self._do_job()))
        return 200

    @property
    def has_stopped_worker(self) -> bool:
        return self._has_failed and self.weakness == "a failed request stops the worker"

    async def _do_job(self) -> None:
        await asyncio.sleep(JOB_SECONDS)
        if self._has_worker and not self.has_stopped_worker:
            await self._dependencies.call("a", query="/receipts")

    async def _start_worker(self) -> None:
        is_connected = await self._dependencies.connect("a")
        self._has_worker = is_connected or self.weakness != "a failed start stops the worker"
        self._may_order = is_connected or self.weakness != "a failed start turns orders off"

    async def _poll(self) -> None:
        if not await self._dependencies.connect("b") and self.weakness == "a failed start stops the poller":
            return
        while self.remaining_polls and not (self._has_failed and self.weakness == "a failed request stops the poller"):
            self.remaining_polls -= 1
            if not await self._dependencies.call("b") and self.weakness == "a failed poll stops the poller":
                return
            await asyncio.sleep(PERIOD_SECONDS)

    async def scan(
        self,
        *only: str,
        skip: Sequence[str] = (),
        replay: Finding | None = None,
        budget_seconds: float = SETTINGS.budget_seconds,
        other_requests: Sequence[Endpoint] = (),
    ) -> ScanResult:
        await self.start()
        await asyncio.sleep(PERIOD_SECONDS)
        selection = select_checks((Check, DeploymentCheck), only=only, skip=skip)
        service = Service([Endpoint("POST /orders", self.order, writes=True), *other_requests], self)
        workload = RequestWorkload(self._dependencies, service, SETTINGS)
        checks = (*selection.checks, *selection.observers)
        selected = None if replay is None else Replay.parse(replay.replay)
        return await Engine(workload, checks, budget_seconds, replay=selected).run()

    # ---- The process

    async def start(self) -> None:
        await self.stop()
        self._has_failed = False
        self._tasks = [asyncio.create_task(self._poll()), asyncio.create_task(self._start_worker())]

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._tasks.clear()

    restart = start
    kill = stop

    async def signal(self, number: Signals) -> None:
        await self.stop()

    def exit_code(self) -> int | None:
        return None if self._tasks else 0

    async def has_ended(self) -> bool:
        return not self._tasks

    async def is_listening(self) -> bool:
        return bool(self._tasks)

    async def development_server(self) -> None:
        """Return None, because this is no development server."""

    async def count_programs(self) -> int:
        return 2 if self.is_worker_a_program and self._has_worker and not self.has_stopped_worker else 1

    def frozen(self) -> contextlib.AbstractAsyncContextManager[None]:
        """Suspend nothing. In virtual time, requests that are sent at once also arrive at once."""
        return contextlib.nullcontext()

    def prepare_signal(self) -> None:
        """Do nothing, because there are no processes to find."""

    def expire_sessions(self) -> None:
        """Do nothing, because there is no login."""


@pytest.fixture
async def service(dependencies: Dependencies) -> AsyncIterator[BusyService]:
    busy_service = BusyService(dependencies)
    yield busy_service
    await busy_service.stop()


@pytest.mark.parametrize(
    ("weakness", "check", "fingerprint"),
    [
        ("a failed request stops the worker", "retry_storm", "recovery:a:work_stopped"),
        ("a failed request stops the poller", "retry_storm", "background:a:poller"),
        ("a failed start stops the worker", "startup", "startup:a:work_stopped"),
        ("a failed start turns orders off", "startup", "startup:a:work_skipped"),
        ("a failed start stops the poller", "startup", "startup:b:work_stopped"),
    ],
)
async def test_work_that_stops_until_a_restart_replays_until_it_is_repaired(
    service: BusyService, weakness: str, check: str, fingerprint: str
) -> None:
    service.weakness = weakness
    (finding,) = (await service.scan(check)).findings
    assert finding.fingerprint == fingerprint
    assert (await service.scan(check, replay=finding)).has_replayed_finding
    service.weakness = None
    assert build_scan_report(await service.scan(check, replay=finding)).verdict is Verdict.PASSED


async def test_a_worker_that_exits_at_the_start_is_left_to_its_supervisor(service: BusyService) -> None:
    service.weakness = "a failed start stops the worker"
    service.is_worker_a_program = True
    result = await service.scan("startup")
    assert not result.findings
    assert Gap.PROGRAM_EXITED in [case.reason for case in result.cases]


async def test_a_worker_that_has_exited_gets_no_time_for_a_backoff(service: BusyService) -> None:
    service.weakness = "a failed request stops the worker"
    stalled = await service.scan("retry_storm")
    service.is_worker_a_program = True
    exited = await service.scan("retry_storm")

    assert fingerprints(stalled) == fingerprints(exited) == {"recovery:a:work_stopped"}
    assert exited.duration_seconds < stalled.duration_seconds - 2 * SETTINGS.recovery_seconds  # In virtual time.


async def test_a_poller_that_an_outage_has_met_by_chance_gets_the_trial_of_the_idle_service(
    service: BusyService, dependencies: Dependencies
) -> None:
    order = service.order

    async def order_with_slow_lookup() -> int:
        await asyncio.sleep(PERIOD_SECONDS)
        return await order() if await dependencies.call("b", query="/prices") else 503

    service.order = order_with_slow_lookup
    service.weakness = "a failed poll stops the poller"
    (finding,) = (await service.scan("readiness")).findings
    assert (finding.fingerprint, finding.site.request) == ("background:b:poller", "")


async def test_a_restart_is_reported_even_if_its_check_is_skipped(service: BusyService) -> None:
    service.weakness = "a failed request stops the worker"
    result = await service.scan("retry_storm", skip=["recovery"])
    assert not result.findings
    notes = " ".join(build_scan_report(result).notes)
    assert "the work that follows POST /orders (POST /items/receipts at a) did not" in notes


async def test_the_reproduction_of_another_weakness_does_not_hide_stopped_work(service: BusyService) -> None:
    order = service.order

    async def order_with_wrong_status() -> int:
        return 200 if await order() == 200 else 404

    service.order = order_with_wrong_status
    service.weakness = "a failed request stops the worker"
    result = await service.scan("wrong_status")
    trials = {finding.check: Replay.parse(finding.replay).trial_digest for finding in result.findings}
    assert trials["recovery"] == trials["wrong_status"]


async def test_a_restart_whose_cause_does_not_show_again_prevents_a_pass(service: BusyService) -> None:
    async def restart_with_repair() -> None:
        service.weakness = None
        await service.start()

    service.restart = restart_with_repair
    service.weakness = "a failed request stops the poller"
    result = await service.scan("retry_storm")
    assert (result.findings, len(result.restarts)) == ((), 1)
    assert Gap.UNEXPLAINED_DAMAGE in obstacles(result)


async def test_another_finding_about_recovery_does_not_explain_a_poller_that_has_stopped(
    service: BusyService, dependencies: Dependencies
) -> None:
    start = service.start
    failed_reads = 0

    async def restart_with_repair() -> None:
        service.weakness = None
        await start()

    async def read() -> int:
        nonlocal failed_reads
        if failed_reads:
            failed_reads -= 1
            return 503
        if await dependencies.call("a", query="/prices"):
            return 200
        failed_reads = 4
        return 503

    service.restart = restart_with_repair
    service.weakness = "a failed request stops the poller"

    result = await service.scan("recovery", other_requests=[Endpoint("GET /prices", read)])

    assert fingerprints(result) == {"recovery:a:later_requests_failed"}
    assert Gap.UNEXPLAINED_DAMAGE in obstacles(result)


async def test_a_poller_that_stops_just_before_the_time_runs_out_is_not_tested(service: BusyService) -> None:
    polls = service.remaining_polls
    complete = await service.scan("background")
    assert "background" in {case.check for case in complete.passed}

    service.remaining_polls = polls - service.remaining_polls - 4  # These would follow the last trial.
    result = await service.scan("background", budget_seconds=complete.duration_seconds + 1)

    assert result.stopped_by is Gap.OUT_OF_TIME
    assert "background" not in {case.check for case in result.passed}


async def test_a_poller_that_comes_to_its_own_end_is_not_reported(service: BusyService) -> None:
    service.remaining_polls = 25
    result = await service.scan("timeout", "startup")
    assert not service.remaining_polls
    assert (result.findings, result.restarts, result.stopped_by) == ((), (), None)


async def test_the_trial_of_one_step_is_blamed_for_the_stopped_work_of_another(shop: SimulatedShop) -> None:
    flow = "audit enqueue open_order"
    result = await shop.scan(flow, ["race_condition", "cache"])
    # An outage also loses the only write of `enqueue`, whose confirmation restarts the stopped worker.
    assert fingerprints(result) == {"recovery:database:work_stopped", "swallowed_error:database:POST /enqueue"}
    (finding,) = (finding for finding in result.findings if finding.check == "recovery")
    assert finding.requests == ("POST /audit",)
    await shop.repair()
    assert build_scan_report(await shop.scan(flow, replay=finding)).verdict is Verdict.PASSED


async def test_a_worker_that_the_outage_of_a_read_has_stopped_costs_no_restart_for_another_trial(
    shop: SimulatedShop,
) -> None:
    result = await shop.scan(
        "open_order roster buy endorse",
        ["recovery"],
        on_trial=lambda history, _: history.trial.procedure is ProcedureName.HOLD,
    )

    assert fingerprints(result) == {"recovery:database:work_stopped"}
    assert result.findings[0].requests == ("GET /roster",)
    assert len(result.restarts) == 2  # One follows the trial, and one its repetition.


async def test_a_dependency_that_only_a_stopped_worker_calls_is_not_charged_to_a_step(shop: SimulatedShop) -> None:
    def stop_worker(history: History, run: FlowRun) -> None:
        if history.trial.procedure is ProcedureName.HOLD and history.trial.dependency == "database":
            shop.service.stop_worker()

    result = await shop.scan("open_order members remind remind_again", ["recovery"], on_trial=stop_worker)

    origins = {call.origin for restart in result.restarts for call in restart.deviations.missing_calls}
    assert origins == {CallOrigin.LATER_WORK}


@pytest.mark.parametrize(("is_stop_slow", "verdict"), [(False, Verdict.PASSED), (True, Verdict.INCONCLUSIVE)])
async def test_the_calls_leave_time_for_the_stop_without_which_a_scan_does_not_pass(
    service: BusyService, dependencies: Dependencies, is_stop_slow: bool, verdict: Verdict
) -> None:
    async def read() -> int:
        await asyncio.sleep(0.3)
        return 200 if await dependencies.call("a") else 503

    service.remaining_polls = 0
    if is_stop_slow:
        service.signal = lambda number: asyncio.sleep(SETTINGS.budget_seconds)
    reads = [Endpoint(f"GET /{name}", read) for name in "abcdefghijklmnop"]

    result = await service.scan("wrong_status", "shutdown", budget_seconds=60.0, other_requests=reads)

    assert result.stopped_by is Gap.OUT_OF_TIME
    assert obstacles(result) == ({Gap.OUT_OF_TIME} if is_stop_slow else set())
    assert 0 < result.coverage[SiteKind.CALL].complete < len(reads)
    assert result.coverage[SiteKind.EVENT].complete == (0 if is_stop_slow else 1)
    assert build_scan_report(result, min_coverage=0).verdict is verdict
