"""A scan counts commit points, dependencies and calls, and its verdict follows from them."""

import asyncio
import itertools

import pytest

from raftchaos.common.verdict import Verdict
from raftchaos.scan.checks import wrong_status
from raftchaos.scan.checks.duplicate_write import MAY_BE_REPEATABLE
from raftchaos.scan.checks.framework.check import Check
from raftchaos.scan.checks.framework.registry import select_checks
from raftchaos.scan.engine.engine import Engine
from raftchaos.scan.history.requests import History
from raftchaos.scan.model.accepted_entries import AcceptedEntry
from raftchaos.scan.model.cases import Gap, Site
from raftchaos.scan.model.harms import Severity
from raftchaos.scan.procedures.events import Control
from raftchaos.scan.results.scan_result import SkippedRequest
from raftchaos.scan.results.sites import CountedSite, SiteKind
from raftchaos.scan.wording.summary import build_scan_report
from raftchaos.scan.workloads.requests import RequestWorkload, Service
from tests.support.scanned_services import SETTINGS, Dependencies, Endpoint, engine_for, obstacles
from tests.support.simulated_shop.scans import SimulatedShop


@pytest.mark.simulation
async def test_a_sound_flow_passes_with_all_checks(shop: SimulatedShop) -> None:
    await shop.repair()

    result = await shop.scan("open_order pay")

    assert list(result.coverage) == [SiteKind.COMMIT_POINT, SiteKind.DEPENDENCY, SiteKind.CALL, SiteKind.EVENT]
    assert not [counted for counted in result.sites if counted.reason]
    # Even the repaired shop keeps its connection to a demoted database.
    entry = AcceptedEntry("failover:database", requests=("POST /open_order",))
    report = build_scan_report(result, accepted=[entry], min_coverage=100)
    assert report.verdict is Verdict.PASSED
    assert report.not_tested[-1].startswith("Limits")


async def test_all_races_in_a_transaction_count_for_its_commit_point(shop: SimulatedShop) -> None:
    await shop.repair()

    result = await shop.scan("deposit", ["race_condition"])

    assert set(result.sites) == {
        CountedSite(SiteKind.COMMIT_POINT, Site("POST /deposit", "database", write))
        for write in ("INSERT accounts", "UPDATE accounts")
    }


@pytest.mark.parametrize(("verifies", "verdict"), [(False, Verdict.INCONCLUSIVE), (True, Verdict.PASSED)])
async def test_a_write_that_cannot_be_compared_is_untested_unless_it_is_verified(
    shop: SimulatedShop, verifies: bool, verdict: Verdict
) -> None:
    checks = ["duplicate_write", "race_condition", "unsafe_retry", "wrong_status", "invariant"]
    result = await shop.scan("rewrite", checks, verifies=verifies)

    assert build_scan_report(result, min_coverage=0).verdict is verdict
    assert result.coverage[SiteKind.COMMIT_POINT].complete == verifies
    assert build_scan_report(result, accepts_all=True).verdict is Verdict.PASSED


@pytest.mark.parametrize(
    ("checks", "verifies", "reason"),
    [
        (["wrong_status", "invariant"], False, MAY_BE_REPEATABLE.code),
        (["wrong_status"], True, MAY_BE_REPEATABLE.code),
        (["invariant"], True, None),
    ],
)
async def test_such_a_write_needs_a_verification_once_the_service_has_repeated_it(
    shop: SimulatedShop, checks: list[str], verifies: bool, reason: str | None
) -> None:
    result = await shop.scan("rewrite_again", ["duplicate_write", *checks], verifies=verifies)

    (counted,) = (counted for counted in result.sites if counted.kind is SiteKind.COMMIT_POINT)
    assert reason in ([gap.code for gap in counted.gaps] or [None])
    assert build_scan_report(result).verdict is (Verdict.INCONCLUSIVE if reason else Verdict.PASSED)


@pytest.mark.parametrize(
    ("skipped", "verdict"),
    [
        (SkippedRequest(Gap.IRREGULAR_STEP, "POST /export"), Verdict.INCONCLUSIVE),
        pytest.param(SkippedRequest(Gap.IRREGULAR_STEP, "POST /order"), Verdict.PASSED, id="a further copy of a step"),
        (SkippedRequest(Gap.WRITES_NOT_ALLOWED, "POST /export"), Verdict.PASSED),
    ],
)
async def test_a_writing_step_that_is_left_out_is_an_untested_commit_point(
    dependencies: Dependencies, skipped: SkippedRequest, verdict: Verdict
) -> None:
    async def order() -> int:
        return 200 if await dependencies.call("a") else 503

    service = Service([Endpoint("POST /order", order, writes=True)], skipped_requests=[skipped])
    checks = select_checks(Check, only=["wrong_status"]).checks
    result = await Engine(RequestWorkload(dependencies, service, SETTINGS), checks, SETTINGS.budget_seconds).run()

    report = build_scan_report(result, min_coverage=0)
    assert report.verdict is verdict
    assert report.not_tested[0].startswith("1 commit point not tested, namely POST /export") is (
        verdict is Verdict.INCONCLUSIVE
    )


@pytest.mark.simulation
async def test_a_scan_that_runs_out_of_time_in_the_first_phase_never_passes(shop: SimulatedShop) -> None:
    await shop.repair()
    checks = ["race_condition", "unsafe_retry"]
    whole = await shop.scan("deposit", checks)

    result = await shop.scan("deposit", checks, budget_seconds=0.5 * whole.duration_seconds)

    assert result.passed
    assert Gap.OUT_OF_TIME in {counted.reason for counted in result.sites}
    report = build_scan_report(result, min_coverage=0)
    assert report.verdict is Verdict.INCONCLUSIVE
    assert "--max-duration=" in report.summary
    assert result.coverage[SiteKind.COMMIT_POINT].complete == 0 < result.coverage[SiteKind.COMMIT_POINT].partial


async def test_a_weakness_at_a_call_that_does_not_show_again_prevents_a_pass(dependencies: Dependencies) -> None:
    statuses = itertools.chain([404], itertools.repeat(503))

    async def cart() -> int:
        if await dependencies.call("a"):
            return 200
        return next(statuses) if any(fault.type == "http_error" for fault in dependencies.faults) else 503

    result = await engine_for(dependencies, [Endpoint("GET /cart", cart)], checks=[wrong_status.CHECK]).run()

    assert not result.findings
    assert obstacles(result) == {Gap.NOT_REPRODUCED}
    report = build_scan_report(result, min_coverage=0)
    assert report.verdict is Verdict.INCONCLUSIVE
    assert "Wrong status 404" in report.summary
    entry = AcceptedEntry("wrong_status:a:404", requests=("GET /cart",))
    accepting = build_scan_report(result, accepted=[entry], min_coverage=100)
    assert accepting.verdict is Verdict.PASSED


@pytest.mark.parametrize("is_control_slow", [True, False])
async def test_a_weakness_whose_confirmation_lacks_time_prevents_a_pass(
    dependencies: Dependencies, is_control_slow: bool
) -> None:
    async def cart() -> int:
        return 200 if await dependencies.call("a") else 404

    async def slow_exchange() -> None:
        del workload.tracer.verify
        await asyncio.sleep(2 * SETTINGS.budget_seconds)

    async def endless_control(history: History) -> Control:
        if is_control_slow:
            await asyncio.sleep(2 * SETTINGS.budget_seconds)
        workload.tracer.verify = slow_exchange
        return Control(has_passed=False)

    workload = RequestWorkload(dependencies, Service([Endpoint("GET /cart", cart)]), SETTINGS)
    workload.run_control = endless_control
    result = await Engine(workload, select_checks(Check, only=["wrong_status"]).checks, SETTINGS.budget_seconds).run()

    assert result.stopped_by is Gap.OUT_OF_TIME
    assert [(each.subject, each.severity, each.code) for each in result.suspicions] == [
        ("wrong_status:a:404", Severity.MEDIUM, Gap.OUT_OF_TIME)
    ]


async def test_a_commit_point_whose_trials_have_lost_calls_is_not_tested(dependencies: Dependencies) -> None:
    async def order() -> int:
        workload.tracer.dropped_calls += bool(dependencies.faults)
        return 200 if await dependencies.call("a") else 503

    workload = RequestWorkload(dependencies, Service([Endpoint("POST /order", order, writes=True)]), SETTINGS)
    result = await Engine(workload, select_checks(Check, only=["wrong_status"]).checks, SETTINGS.budget_seconds).run()

    assert {counted.reason for counted in result.sites if counted.kind is SiteKind.COMMIT_POINT} == {Gap.CALLS_DROPPED}
