"""A scan counts commit points, dependencies and calls, and its verdict follows from them."""

from __future__ import annotations

import asyncio

import pytest

from raftchaos.experiments.results.scan_report import AcceptedFinding
from raftchaos.experiments.state.statuses import Verdict
from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.engine.loop import Engine
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.cases import Gap, Site
from raftchaos.scan.results.places import Place, PlaceKind
from raftchaos.scan.wording.summary import build_scan_report
from raftchaos.scan.workloads.requests import RequestWorkload, Service
from tests.support.scanned_services import SETTINGS, Dependencies, Endpoint
from tests.support.simulated_shop.scans import SimulatedShop


@pytest.mark.simulation
async def test_a_sound_flow_passes_with_all_checks(shop: SimulatedShop) -> None:
    await shop.repair()

    result = await shop.scan("open_order pay")

    assert list(result.coverage) == [PlaceKind.COMMIT_POINT, PlaceKind.DEPENDENCY, PlaceKind.CALL]
    assert not [place for place in result.places if place.reason]
    # Even the repaired shop keeps its connection to a demoted database.
    report = build_scan_report(result, accepted=[AcceptedFinding("failover:database")], min_coverage=100)
    assert report.verdict is Verdict.PASSED
    assert report.not_tested[-1].startswith("Limits")


async def test_all_races_in_a_transaction_count_for_its_commit_point(shop: SimulatedShop) -> None:
    await shop.repair()

    result = await shop.scan("deposit", ["race_condition"])

    assert set(result.places) == {
        Place(PlaceKind.COMMIT_POINT, Site("POST /deposit", "database", write))
        for write in ("INSERT accounts", "UPDATE accounts")
    }


@pytest.mark.parametrize(
    ("checks", "verifies", "verdict"),
    [
        (["wrong_status", "invariant"], False, Verdict.INCONCLUSIVE),
        (["wrong_status"], True, Verdict.INCONCLUSIVE),
        (["invariant"], True, Verdict.PASSED),
    ],
)
async def test_an_unknown_write_needs_a_verification(
    shop: SimulatedShop, checks: list[str], verifies: bool, verdict: Verdict
) -> None:
    report = build_scan_report(await shop.scan("rewrite", ["duplicate_write", *checks], verifies=verifies))

    assert report.verdict is verdict
    assert ("--verify" in report.summary) is (verdict is Verdict.INCONCLUSIVE)


async def test_a_scan_that_runs_out_of_time_in_the_first_phase_never_passes(shop: SimulatedShop) -> None:
    await shop.repair()
    checks = ["race_condition", "unsafe_retry"]
    whole = await shop.scan("deposit", checks)

    result = await shop.scan("deposit", checks, budget_seconds=0.5 * whole.duration_seconds)

    assert result.passed
    assert Gap.OUT_OF_TIME in {place.reason for place in result.places}
    report = build_scan_report(result, min_coverage=0)
    assert report.verdict is Verdict.INCONCLUSIVE
    assert "--max-duration=" in report.summary


@pytest.mark.parametrize("is_control_slow", [True, False])
async def test_a_weakness_whose_confirmation_lacks_time_prevents_a_pass(
    dependencies: Dependencies, is_control_slow: bool
) -> None:
    async def cart() -> int:
        return 200 if await dependencies.call("a") else 404

    async def slow_exchange() -> None:
        del workload.tracer.verify
        await asyncio.sleep(2 * SETTINGS.budget_seconds)

    async def endless_control(history: History) -> bool:
        if is_control_slow:
            await asyncio.sleep(2 * SETTINGS.budget_seconds)
        workload.tracer.verify = slow_exchange
        return False

    workload = RequestWorkload(dependencies, Service([Endpoint("GET /cart", cart)]), SETTINGS)
    workload.passes_control = endless_control
    result = await Engine(workload, select_checks(Check, only=["wrong_status"]).checks, SETTINGS.budget_seconds).run()

    assert result.stopped_by is Gap.NOT_REPRODUCED
    assert not result.lacks_only_time


async def test_a_commit_point_whose_trials_have_lost_calls_is_not_tested(dependencies: Dependencies) -> None:
    async def order() -> int:
        workload.tracer.dropped_calls += bool(dependencies.faults)
        return 200 if await dependencies.call("a") else 503

    workload = RequestWorkload(dependencies, Service([Endpoint("POST /order", order, writes=True)]), SETTINGS)
    result = await Engine(workload, select_checks(Check, only=["wrong_status"]).checks, SETTINGS.budget_seconds).run()

    assert {place.reason for place in result.places if place.kind is PlaceKind.COMMIT_POINT} == {Gap.CALLS_DROPPED}
