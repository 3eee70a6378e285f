"""The trials that concern a whole dependency run once, and only if a selected check needs them."""

import pytest

from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.engine.engine import Engine
from raftchaos.scan.model.cases import Gap, Site
from raftchaos.scan.model.profiles import RequestKind
from raftchaos.scan.planning.faults import MIN_REFUSALS
from raftchaos.scan.procedures.learn import Period, WarmUp
from raftchaos.scan.proxies import tracer
from raftchaos.scan.results.progress import ScanEvent, TrialStarted
from raftchaos.scan.wording.coverage import dependency_matrix
from raftchaos.scan.workloads.requests import RequestWorkload, Service
from tests.support.scanned_services import SETTINGS, BreakableService, Dependencies, Endpoint, obstacles
from tests.support.simulated_shop.scans import SimulatedShop

FLOW = "open_order start_shift end_shift"


@pytest.mark.parametrize(("check", "is_explored"), [("race_condition", False), ("wrong_status", True)])
async def test_the_cold_start_and_the_matrix_are_left_out_unless_a_check_needs_them(
    dependencies: Dependencies, check: str, is_explored: bool
) -> None:
    service = BreakableService()
    loads = 0
    has_met_outage = False

    async def order() -> int:
        nonlocal loads, has_met_outage
        has_met_outage |= any(
            fault.type == "reset_peer" and not fault.parameters.get("call") for fault in dependencies.faults
        )
        if not service.is_broken:  # The flag stands for a cache, which a restart empties.
            service.is_broken = await dependencies.call("b")
            loads += 1
        return 200 if service.is_broken and await dependencies.call("a") else 503

    started_at = tracer.now()
    await order()
    warm_up = WarmUp(first_sends={"POST /orders": Period(started_at, tracer.now())})
    scanned = Service([Endpoint("POST /orders", order, writes=True)], service, warm_up)
    selection = select_checks(Check, only=[check])
    workload = RequestWorkload(dependencies, scanned, SETTINGS)

    result = await Engine(workload, (*selection.checks, *selection.observers), SETTINGS.budget_seconds).run()

    assert result.trials
    assert (loads > 1) is has_met_outage is bool(dependency_matrix(result).rows) is is_explored


@pytest.mark.simulation
async def test_a_flow_fails_over_once_and_each_writing_step_meets_the_timeout_once(shop: SimulatedShop) -> None:
    result = await shop.scan(FLOW, ["timeout", "failover"])

    tried = [(case.check, case.site.request) for case in result.cases if case.trials]
    timeouts = [("timeout", f"POST /{step}") for step in ("end_shift", "open_order", "start_shift")]
    assert sorted(tried) == [("failover", "POST /open_order"), *timeouts]
    (finding,) = result.findings
    assert finding.fingerprint == "failover:database"
    assert MIN_REFUSALS <= finding.evidence.failed_requests <= 2 * MIN_REFUSALS


@pytest.mark.simulation
async def test_a_statement_without_the_timeout_of_its_client_is_found_and_replays(shop: SimulatedShop) -> None:
    (finding,) = (await shop.scan("report members", ["timeout"])).findings

    assert (finding.fingerprint, finding.calls) == ("timeout:database", ("SELECT entries",))
    assert (await shop.scan("report members", replay=finding)).has_replayed_finding


@pytest.mark.simulation
async def test_steps_take_turns_at_further_held_calls_and_a_scan_passes_without_the_rest(shop: SimulatedShop) -> None:
    await shop.repair()

    result = await shop.scan("review quote members", ["timeout", "wrong_status"], budget_seconds=24.0)

    cases = [case for case in result.cases if case.check == "timeout"]
    held = {case.site for case in cases if case.trials}
    assert {
        Site("POST /review", "database", "SELECT accounts"),
        Site("POST /quote", "database", "SELECT entries"),
    } < held
    assert any(case.reason == Gap.POSTPONED for case in cases)
    assert result.is_complete
    assert not any(counted.reason for counted in result.sites)


@pytest.mark.simulation
async def test_a_replay_finds_its_trial_in_a_step_that_a_scan_does_not_choose(shop: SimulatedShop) -> None:
    (finding,) = (await shop.scan("start_shift end_shift", ["failover"])).findings
    assert finding.site.request == "POST /start_shift"
    assert (await shop.scan(FLOW, replay=finding)).has_replayed_finding


async def test_a_hang_that_misses_its_call_moves_to_another_request_before_the_calls(
    dependencies: Dependencies,
) -> None:
    rounds = []

    async def cached() -> int:
        is_hit = any(fault.type == "blackhole" for fault in dependencies.faults)
        return 200 if is_hit or await dependencies.call("a") else 503

    async def uncached() -> int:
        return 200 if await dependencies.call("a") else 503

    def note_round(event: ScanEvent) -> None:
        if isinstance(event, TrialStarted):
            rounds.append(event.round_number)

    requests = [
        Endpoint("first", cached, kind=RequestKind.BATCH_JOB),
        Endpoint("second", uncached, kind=RequestKind.BATCH_JOB),
    ]
    workload = RequestWorkload(dependencies, Service(requests), SETTINGS)
    checks = select_checks(Check, only=["timeout"]).checks

    result = await Engine(workload, checks, SETTINGS.budget_seconds, note_round).run()

    assert [case.site.request for case in result.passed] == ["second"]
    assert not obstacles(result)
    assert rounds[-1] == 4
    assert rounds == sorted(rounds)
