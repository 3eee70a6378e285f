"""The order of trials, and the trials that need not run. Neither may cost a finding."""

import asyncio
from collections import defaultdict
from dataclasses import replace

import pytest

from raftchaos.scan.checks import recovery, wrong_status
from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.model.cases import AnyHistory, Gap
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.recording.entries import Occasion
from raftchaos.scan.results.progress import FindingConfirmed, ScanEvent, TrialStarted
from tests.support.scanned_services import SETTINGS, BreakableService, Dependencies, Endpoint, engine_for, fingerprints
from tests.support.simulated_shop.scans import SimulatedShop
from tests.support.virtual_time import VirtualClock


@pytest.mark.parametrize("is_retried", [False, True])
async def test_a_lasting_failure_runs_only_if_its_call_is_retried(dependencies: Dependencies, is_retried: bool) -> None:
    selectors = []

    async def cart() -> int:
        selectors.extend(fault.parameters.get("call") for fault in dependencies.faults if fault.type == "reset_peer")
        return 200 if await dependencies.call("a") or (is_retried and await dependencies.call("a")) else 503

    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], checks=[wrong_status.CHECK]).run()

    lasting = [each for each in selectors if each and "POST /items" in each["name"] and each.get("count") is None]
    assert bool(lasting) is is_retried
    assert "POST /items" in {case.site.call for case in result.passed}


async def test_a_scan_that_stops_at_its_first_finding_has_tried_the_write_of_its_last_request(
    dependencies: Dependencies,
) -> None:
    async def read() -> int:
        return 200 if await dependencies.call("a") else 404

    async def write() -> int:
        return 200 if await dependencies.call("b") or await dependencies.call("b") else 503

    def stop_at_finding(event: ScanEvent) -> None:
        if isinstance(event, FindingConfirmed):
            announced.append(event.finding)
            engine.cancel()
        elif isinstance(event, TrialStarted):
            checks_by_request[event.site.request].update(event.checks)

    announced = []
    checks_by_request: defaultdict[str, set[str]] = defaultdict(set)
    endpoints = [Endpoint("GET /cart", read), Endpoint("POST /orders", write, writes=True)]
    engine = engine_for(dependencies, endpoints, BreakableService(), on_event=stop_at_finding)

    result = await engine.run()

    assert [finding.check for finding in result.findings] == ["wrong_status"]
    assert checks_by_request["POST /orders"] >= {"race_condition", "unsafe_retry"}
    assert announced[0].details.timeline


@pytest.mark.parametrize("can_restart", [False, True])
async def test_an_early_outage_does_not_excuse_a_slow_recovery_from_a_single_failure(
    dependencies: Dependencies, virtual_clock: VirtualClock, can_restart: bool
) -> None:
    service = BreakableService()
    recovers_at = 0.0

    async def cart() -> int:
        nonlocal recovers_at
        if service.is_broken and virtual_clock.boot() < recovers_at:
            return 503
        service.is_broken = not await dependencies.call("a")
        recovers_at = virtual_clock.boot() + 2 * SETTINGS.recovery_seconds
        return 503 if service.is_broken else 200

    async def sound() -> int:
        return 200 if await dependencies.call("a") else 503

    endpoints = [Endpoint("GET /sound", sound), Endpoint("GET /cart", cart)]
    checks = select_checks(Check, only=["recovery"]).checks
    target = service if can_restart else None
    result = await engine_for(dependencies, endpoints, target, checks=checks).run()

    assert fingerprints(result) == {"recovery:a:never_recovered"}


async def test_a_write_for_which_the_request_does_not_wait_is_held_only_once(dependencies: Dependencies) -> None:
    async def order() -> int:
        is_stored = await dependencies.call("a", timeout=None)
        workers.create_task(dependencies.call("b", timeout=None))
        await asyncio.sleep(0.001)  # The worker is usually done by then.
        return 200 if is_stored else 503

    def note(history: AnyHistory, occasion: Occasion) -> None:
        if occasion is not Occasion.PRELIMINARY:
            faults.extend((fault.proxy, fault.type) for fault in history.trial.faults)

    faults: list[tuple[str, str]] = []
    checks = select_checks(Check, only=["race_condition", "unsafe_retry"]).checks
    endpoints = [Endpoint("POST /orders", order, writes=True)]
    async with asyncio.TaskGroup() as workers:
        result = await engine_for(dependencies, endpoints, checks=checks, on_history=note).run()

    assert [fault_type for dependency, fault_type in faults if dependency == "b"] == ["reset_peer", "latency"]
    assert sum(dependency == "a" for dependency, _ in faults) > 1
    assert {case.reason for case in result.not_tested if case.site.dependency == "b"} == {"later_work"}


@pytest.mark.simulation
async def test_an_outside_write_after_the_response_is_a_commit_point_in_only_one_request(
    dependencies: Dependencies,
) -> None:
    async def notify() -> None:
        await asyncio.sleep(0.02)
        await dependencies.call("b")

    async def order() -> int:
        is_stored = await dependencies.call("a")
        workers.create_task(notify())
        return 200 if is_stored else 503

    def note(event: ScanEvent) -> None:
        if isinstance(event, TrialStarted) and event.site.dependency == "b":
            requests_by_round[event.round_number].add(event.site.request)

    requests_by_round: defaultdict[int | None, set[str]] = defaultdict(set)
    endpoints = [Endpoint(name, order, writes=True) for name in ("POST /orders", "POST /refunds")]
    async with asyncio.TaskGroup() as workers:
        await engine_for(dependencies, endpoints, checks=[wrong_status.CHECK], on_event=note).run()

    assert requests_by_round[3] == {"POST /orders"}
    assert "POST /refunds" in requests_by_round[4]


@pytest.mark.simulation
async def test_the_other_writes_of_a_transaction_wait_until_its_commit_is_tested(shop: SimulatedShop) -> None:
    names: list[str] = []
    await shop.repair()

    await shop.scan(
        "order",
        ["partial_write", "transaction_conflict", "recovery"],
        on_trial=lambda history, _: names.append(history.trial.name),
    )

    def position(*words: str) -> int:
        return next(index for index, name in enumerate(names) if all(word in name for word in words))

    last_at_commit = max(position("lose_reply", "name=COMMIT"), position("conflict", "name=COMMIT"))
    assert position("reset_peer", "name=INSERT orders") < position("lose_reply", "name=COMMIT")
    assert position("send", "postgresql_error", "name=INSERT shipments") > last_at_commit


@pytest.mark.parametrize(("start_seconds", "is_postponed"), [(1.0, False), (20.0, True)])
@pytest.mark.simulation
async def test_a_further_crash_comes_last_unless_its_start_fits_into_the_time_for_crashes(
    shop: SimulatedShop, start_seconds: float, is_postponed: bool
) -> None:
    async def start_slowly() -> None:
        await asyncio.sleep(start_seconds)
        await shop.service.start()

    procedures: list[ProcedureName] = []
    shop.service.restart = start_slowly

    await shop.scan(
        "note export",
        ["unsafe_retry", "wrong_status"],
        on_trial=lambda history, _: procedures.append(history.trial.procedure),
        start_seconds=start_seconds,
    )

    assert procedures.count(ProcedureName.CRASH) > 1
    assert (procedures[-1] is ProcedureName.CRASH) is is_postponed


async def test_a_dependency_whose_fault_has_broken_the_service_is_tested_before_the_calls(
    dependencies: Dependencies,
) -> None:
    async def cart() -> int:
        service.is_broken = service.is_broken or not await dependencies.call("a")
        return 503 if service.is_broken else 200

    async def sound() -> int:
        return 200 if await dependencies.call("b") and await dependencies.call("b", query="/prices") else 503

    service = BreakableService()
    events: list[ScanEvent] = []
    endpoints = [Endpoint("GET /cart", cart), Endpoint("GET /sound", sound)]

    result = await engine_for(dependencies, endpoints, service, checks=[recovery.CHECK], on_event=events.append).run()

    trials = [event for event in events if isinstance(event, TrialStarted)]
    rounds = [event.round_number for event in trials]
    assert fingerprints(result) == {"recovery:a:never_recovered"}
    assert 4 in rounds
    assert rounds == sorted(rounds)
    counts = [event.finished_trials for event in trials]
    assert counts == sorted(counts), "a trial that runs again stays counted"


async def test_planning_lets_other_tasks_run_after_each_site(dependencies: Dependencies) -> None:
    has_other_task_run = asyncio.Event()
    has_other_task_run.set()
    observations = []

    def plan(*_: object) -> list[Gap]:
        observations.append(has_other_task_run.is_set())
        has_other_task_run.clear()
        asyncio.get_running_loop().call_soon(has_other_task_run.set)
        return [Gap.NOT_CONCURRENT]

    async def cart() -> int:
        return 200 if await dependencies.call("a") and await dependencies.call("b") else 503

    await engine_for(dependencies, [Endpoint("GET /cart", cart)], checks=[replace(wrong_status.CHECK, plan=plan)]).run()

    assert len(observations) > 1
    assert all(observations)
