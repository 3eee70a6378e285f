"""Tests of the time that a suite's plan expects, before its first run and afterwards."""

import pytest

from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.suites.planning.discovery_memory import remember
from raftchaos.suites.report.plan_view import plan_view
from tests.support.core.suite_cluster import BREAKS, DISTURBED, SuiteCluster, planned_suite, system_of

SHOP = {"shop": ["db"]}


def estimate(cluster: SuiteCluster, suite: ResolvedSuite) -> float:
    state = cluster.state
    return plan_view(suite, state.seen_services, {}, cluster.now_ms, stored_cells=state.cells).estimated_seconds


def test_the_estimate_is_what_the_last_run_took_with_its_restarts_and_repetitions() -> None:
    cluster = SuiteCluster()
    cluster.service_map = system_of(SHOP)
    cluster.planned_seconds = 10
    suite = planned_suite(SHOP, allow=["restartService"])
    first_estimate = estimate(cluster, suite)
    for run_id in ("first", "second"):
        cluster.script |= {"shop-db-slow": [DISTURBED, DISTURBED], "shop-db-down": [BREAKS]}
        cluster.complete(suite, run_id)
        assert cluster.started.count("shop-db-slow") == 2
        assert "restart-shop" in cluster.started
        summaries = map(decode_summary, list(cluster.state.finished_tasks.values())[-len(cluster.started) :])
        task_seconds = sum(summary.ended_ms - summary.submitted_ms for summary in summaries) / 1000
        assert estimate(cluster, suite) == pytest.approx(task_seconds, abs=1)
    assert first_estimate > 2 * task_seconds
    longer_outage = planned_suite(SHOP, allow=["restartService"], outageSeconds=600)
    assert estimate(cluster, longer_outage) > 600, "the history of an edited cell is no guide"


def test_a_run_that_has_waited_for_another_with_the_same_cells_does_not_add_to_their_times() -> None:
    cluster = SuiteCluster()
    cluster.service_map = system_of(SHOP)
    cluster.planned_seconds = 10
    suite = planned_suite(SHOP)
    cluster.begin(suite, "first")
    cluster.begin(suite, "second")
    cluster.wait("first")
    one_run_seconds = estimate(cluster, suite)
    cluster.wait("second")
    assert estimate(cluster, suite) == pytest.approx(one_run_seconds, abs=3)


@pytest.mark.parametrize(
    ("has_audit", "measured_seconds"),
    [
        (False, {"short-outage": 68, "slow": 27, "down": 146}),
        (True, {"short-outage": 103, "slow": 39, "down": 183, "errors": 107}),
    ],
    ids=["a shop", "Buildbot"],
)
def test_the_first_estimate_is_within_a_quarter_of_what_passing_cells_have_taken(
    has_audit: bool, measured_seconds: dict[str, int]
) -> None:
    audit = {"method": "POST", "url": "http://shop.example/jobs", "body": "{record}", "read": "/jobs/{record}"}
    suite = planned_suite({"shop": {"dependencies": ["db"], "http": ["db"]}}, checks=[audit] if has_audit else [])
    cells = plan_view(suite, remember({}, system_of(SHOP), 0), {}, 0).cells
    estimates = {cell.experiment.removeprefix("shop-db-"): cell.estimated_seconds for cell in cells}
    assert {name: estimates[name] for name in measured_seconds} == pytest.approx(measured_seconds, rel=0.25)
