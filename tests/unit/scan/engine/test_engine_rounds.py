"""A scan goes wide before it goes deep, and tries each flow as soon as it has learned it."""

import asyncio
import math
from collections import Counter
from collections.abc import Sequence

import pytest

from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.engine.engine import Engine
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.cases import AnyHistory, Gap
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.settings import ScanSettings
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.procedures.request import FlowRun
from raftchaos.scan.recording.entries import Occasion
from raftchaos.scan.results.progress import DependenciesAdded, LastFlowLearned, LearningStarted, ScanEvent, TrialStarted
from raftchaos.scan.results.scan_result import ScanResult
from raftchaos.scan.results.sites import SiteKind
from raftchaos.scan.results.verdict import Policy, decide
from raftchaos.scan.targets.base import Target
from raftchaos.scan.workloads.requests import RequestWorkload, Service
from raftchaos.scan.workloads.sources import NewRequests
from tests.support.scanned_services import BreakableService, Dependencies, Endpoint, fingerprints, obstacles
from tests.support.simulated_shop.scans import SimulatedShop


@pytest.mark.simulation
async def test_the_first_round_reaches_each_writing_step_each_pair_and_the_dependency(shop: SimulatedShop) -> None:
    await shop.repair()
    trials: list[Trial] = []

    def stop_after_outage(history: History, run: FlowRun) -> bool:
        trials.append(history.trial)
        return history.trial.impact is Impact.OUTAGE

    result = await shop.scan("open_ticket approve pay_fee", on_trial=stop_after_outage)

    steps = [f"POST /{name}" for name in ("open_ticket", "approve", "pay_fee")]
    counts = Counter((trial.procedure, trial.request) for trial in trials if trial.pair is None)
    for step in steps:
        assert counts[ProcedureName.RACE, step] == counts[ProcedureName.RETRY, step] == 1
    held_in_pairs = Counter((trial.pair, trial.request) for trial in trials if trial.pair and trial.faults)
    assert set(held_in_pairs.values()) == {1}
    assert {request for _, request in held_in_pairs} >= {"POST /approve", "POST /pay_fee"}
    dependency_count = result.coverage[SiteKind.DEPENDENCY]
    assert dependency_count.complete + dependency_count.partial == 1
    assert result.coverage[SiteKind.COMMIT_POINT].complete == 0
    assert obstacles(result)


class LaterRequests:
    """A source with one set for each endpoint. It takes some time to make each."""

    def __init__(self, endpoints: Sequence[Endpoint], seconds: float) -> None:
        self._endpoints = list(endpoints)
        self._seconds = seconds

    @property
    def has_more_requests(self) -> bool:
        return bool(self._endpoints)

    async def next_requests(self) -> NewRequests | None:
        await asyncio.sleep(self._seconds)
        return NewRequests([self._endpoints.pop(0)]) if self._endpoints else None


def writer(name: str, dependencies: Dependencies, dependency: str, failure_status: int = 503) -> Endpoint:
    async def handle() -> int:
        return 200 if await dependencies.call(dependency, timeout=None) else failure_status

    return Endpoint(name, handle, writes=True)


async def scan_in_sets(
    dependencies: Dependencies,
    endpoints: Sequence[Endpoint],
    seconds_per_set: float,
    log: list[object],
    target: Target | None = None,
    budget_seconds: float = 200.0,
) -> ScanResult:
    def note_history(history: AnyHistory, occasion: Occasion) -> None:
        log.append(history.trial)

    settings = ScanSettings(
        timeout_seconds=1.0, recovery_seconds=2.0, startup_seconds=3.0, budget_seconds=budget_seconds
    )
    service = Service(endpoints[:1], target or BreakableService(), source=LaterRequests(endpoints[1:], seconds_per_set))
    workload = RequestWorkload(dependencies, service, settings, log.append)
    checks = select_checks(
        Check, only=["race_condition", "unsafe_retry", "wrong_status", "recovery", "background"]
    ).checks
    return await Engine(workload, checks, settings.budget_seconds, log.append, on_history=note_history).run()


def is_outage(entry: object) -> bool:
    return isinstance(entry, Trial) and entry.impact is Impact.OUTAGE


@pytest.mark.simulation
async def test_a_request_is_tried_before_the_next_is_learned_and_outages_wait_for_the_last(
    dependencies: Dependencies,
) -> None:
    log: list[ScanEvent | Trial] = []
    endpoints = [writer("POST /orders", dependencies, "a"), writer("POST /refunds", dependencies, "b", 404)]

    result = await scan_in_sets(dependencies, endpoints, 0.0, log)

    second_learned_at = log.index(LearningStarted("POST /refunds"))
    earlier_trials = [entry for entry in log[:second_learned_at] if isinstance(entry, Trial)]
    assert [(trial.procedure, trial.request) for trial in earlier_trials] == [
        (ProcedureName.RACE, "POST /orders"),
        (ProcedureName.RETRY, "POST /orders"),
    ]
    assert [entry for entry in log if isinstance(entry, LastFlowLearned)] == [LastFlowLearned(len(result.requests))]
    (added,) = (entry for entry in log if isinstance(entry, DependenciesAdded))
    assert [dependency.name for dependency in added.dependencies] == ["b"]
    assert "wrong_status:b:404" in fingerprints(result)
    assert result.is_complete
    rounds = [entry.round_number for entry in log if isinstance(entry, TrialStarted)]
    assert rounds == sorted(rounds)


@pytest.mark.simulation
async def test_a_scan_whose_flows_take_all_its_time_still_gives_the_dependency_an_outage_and_does_not_pass(
    dependencies: Dependencies,
) -> None:
    log: list[object] = []
    endpoints = [writer(f"POST /{name}", dependencies, "a") for name in "abcdefghij"]

    result = await scan_in_sets(dependencies, endpoints, 30.0, log)

    assert sum(map(is_outage, log)) == 1
    assert Gap.OUT_OF_TIME in obstacles(result)


async def test_a_later_flow_is_not_learned_with_the_damage_of_earlier_trials(dependencies: Dependencies) -> None:
    service = BreakableService()

    async def order() -> int:
        has_succeeded = await dependencies.call("a", timeout=None)
        service.is_broken |= not has_succeeded  # It stands for a feature that turns itself off.
        return 200 if has_succeeded else 503

    async def prices() -> int:
        return 200 if service.is_broken or await dependencies.call("b") else 503

    endpoints = [Endpoint("POST /orders", order, writes=True), Endpoint("GET /prices", prices)]

    result = await scan_in_sets(dependencies, endpoints, 0.0, [], service)

    (learned,) = (request for request in result.requests if request.name == "GET /prices")
    assert [call.dependency for call in learned.calls] == ["b"]


@pytest.mark.simulation
async def test_a_poller_that_a_later_flow_starts_is_tested(dependencies: Dependencies) -> None:
    async def poll() -> None:
        while await dependencies.call("b"):  # noqa: ASYNC110
            await asyncio.sleep(0.5)

    class ServiceWithLazyPoller(BreakableService):
        poller: asyncio.Task[None] | None = None

        async def restart(self) -> None:
            if self.poller is not None:
                self.poller.cancel()
                self.poller = tasks.create_task(poll())

        async def subscribe(self) -> int:
            self.poller = self.poller or tasks.create_task(poll())
            return 200 if await dependencies.call("a") else 503

    service = ServiceWithLazyPoller()
    endpoints = [writer("POST /orders", dependencies, "a"), Endpoint("GET /feed", service.subscribe)]
    async with asyncio.TaskGroup() as tasks:
        result = await scan_in_sets(dependencies, endpoints, 0.0, [], service)
        service.poller.cancel()

    assert "background:b:poller" in fingerprints(result)


async def test_a_request_that_a_later_flow_breaks_without_any_fault_is_no_finding(dependencies: Dependencies) -> None:
    has_bad_record = False

    async def order() -> int:
        has_succeeded = await dependencies.call("a", timeout=None)
        return 200 if has_succeeded and not has_bad_record else 503

    async def store_bad_record() -> int:
        nonlocal has_bad_record
        has_bad_record = True
        return 200 if await dependencies.call("a", timeout=None) else 503

    endpoints = [Endpoint("POST /orders", order, writes=True), Endpoint("POST /notes", store_bad_record, writes=True)]

    result = await scan_in_sets(dependencies, endpoints, 0.0, [])

    assert "recovery" not in {finding.check for finding in result.findings}
    assert obstacles(result)


@pytest.mark.simulation
async def test_the_restart_before_a_later_flow_does_not_hide_a_late_exit(dependencies: Dependencies) -> None:
    loop = asyncio.get_running_loop()

    class ServiceThatExitsAfterRace:
        exits_at = math.inf
        order_count = 0

        def exit_code(self) -> int | None:
            return 1 if loop.time() >= self.exits_at else None

        async def restart(self) -> None:
            self.exits_at = math.inf

        async def order(self) -> int:
            if self.exit_code() is not None:
                return 503
            delays = [fault.parameters for fault in dependencies.faults if fault.type == "latency"]
            is_write_held = any(delay["call"]["name"] == ["POST /items"] for delay in delays)
            if self.order_count and is_write_held:
                self.exits_at = min(self.exits_at, loop.time() + 1.0)
            self.order_count += 1
            try:
                return 200 if await dependencies.call("a", timeout=None) else 503
            finally:
                self.order_count -= 1

    service = ServiceThatExitsAfterRace()
    endpoints = [Endpoint("POST /orders", service.order, writes=True), writer("POST /refunds", dependencies, "b")]

    result = await scan_in_sets(dependencies, endpoints, 0.0, [], service)

    assert "recovery:a:exited" in fingerprints(result) or Gap.UNEXPLAINED_DAMAGE in obstacles(result)


async def test_damage_that_a_retry_does_to_another_request_is_found(dependencies: Dependencies) -> None:
    service = BreakableService()

    async def order() -> int:
        has_succeeded = await dependencies.call("a", timeout=None)
        service.is_broken |= any(fault.type == "lose_reply" for fault in dependencies.faults)
        return 200 if has_succeeded else 503

    async def prices() -> int:
        return 200 if not service.is_broken and await dependencies.call("b") else 503

    endpoints = [Endpoint("POST /orders", order, writes=True), Endpoint("GET /prices", prices)]

    result = await scan_in_sets(dependencies, endpoints, 0.0, [], service)

    assert fingerprints(result) == {"recovery:a:never_recovered"}


async def test_a_scan_that_ends_while_a_request_keeps_failing_does_not_pass(dependencies: Dependencies) -> None:
    service = BreakableService()

    async def order() -> int:
        if service.is_broken:
            return 503
        has_succeeded = await dependencies.call("a")
        service.is_broken = not has_succeeded and any(fault.type == "http_error" for fault in dependencies.faults)
        return 200 if has_succeeded else 503

    endpoints = [Endpoint("POST /orders", order, writes=True)]

    result = await scan_in_sets(dependencies, endpoints, 0.0, [], service, budget_seconds=10.0)

    assert service.is_broken
    assert result.stopped_by is Gap.OUT_OF_TIME
    suspicion, untested_outage = decide(result, Policy(min_coverage=0)).obstacles
    assert (suspicion.subject, suspicion.name) == ("POST /orders", None)
    # The broken service never showed whether its response waits for the call, which may therefore be that of a job.
    assert untested_outage.subject == "POST /orders:a:long_outage"


@pytest.mark.simulation
async def test_damage_that_a_race_does_to_a_later_flow_is_not_hidden_by_the_restart(dependencies: Dependencies) -> None:
    class ServiceThatRaceBreaks(BreakableService):
        order_count = 0

        async def order(self) -> int:
            delays = [fault.parameters for fault in dependencies.faults if fault.type == "latency"]
            is_write_held = any(delay["call"]["name"] == ["POST /items"] for delay in delays)
            self.is_broken |= bool(self.order_count) and is_write_held
            self.order_count += 1
            try:
                return 200 if await dependencies.call("a", timeout=None) else 503
            finally:
                self.order_count -= 1

        async def prices(self) -> int:
            return 200 if not self.is_broken and await dependencies.call("b") else 503

    service = ServiceThatRaceBreaks()
    endpoints = [Endpoint("POST /orders", service.order, writes=True), Endpoint("GET /prices", service.prices)]

    result = await scan_in_sets(dependencies, endpoints, 0.0, [], service)

    assert fingerprints(result) == {"recovery:a:never_recovered"}
