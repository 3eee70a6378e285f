"""Tests of the series that follow from the standing result matrix."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state_machine import commands as c
from raftchaos.common.errors import Refused
from raftchaos.experiments.cells import CellStatus
from raftchaos.experiments.suite_plan import DEFAULT_MAX_RESULT_AGE_DAYS
from raftchaos.experiments.suites import SavedSuite
from raftchaos.monitoring.metrics import matrix_series
from raftchaos.monitoring.metrics.catalog.orchestration import CELL_RESULTS
from raftchaos.monitoring.metrics.families import render
from raftchaos.monitoring.metrics.matrix_series import MatrixSeries
from tests.support.core.suite_cluster import FAILS, NOT_APPLICABLE, SuiteCluster, cell_experiment, suite_of

SLOW = "shop-db-slow"
DOWN = "shop-db-down"
SHARE = "raftchaos_suite_passed_ratio"
FAILING = "raftchaos_cell_failing_since_timestamp_seconds"
LAST_TESTED = "raftchaos_suite_last_tested_timestamp_seconds"

Scrape = Callable[..., dict[tuple[str, ...], float]]


@pytest.fixture
def cluster() -> SuiteCluster:
    return SuiteCluster()


@pytest.fixture
def scrape(cluster: SuiteCluster) -> Scrape:
    """Return a function that gives the series of a family. All its calls share one cache."""
    series = MatrixSeries()

    def values_of(name: str, state: ClusterState | None = None) -> dict[tuple[str, ...], float]:
        families = series.families(state or cluster.state, cluster.now_ms, is_leader=True)
        [found] = [family for family in families if family.name == name]
        render(found)
        return {tuple(labels): value for labels, value in found.samples}

    return values_of


def test_the_share_is_that_of_the_standing_matrix(cluster: SuiteCluster, scrape: Scrape) -> None:
    suite = suite_of(SLOW, DOWN, "shop-db-failover")
    cluster.complete(suite, "first")
    assert scrape(SHARE) == {("weekly",): 1}
    cluster.script |= {DOWN: [FAILS], "shop-db-failover": [NOT_APPLICABLE]}
    cluster.complete(suite, "second")
    cluster.begin(suite, "third")
    cluster.must(c.CancelSuiteRun("third"))
    cluster.wait("third")
    assert scrape(SHARE) == {("weekly",): 0.5}
    cluster.complete(suite_of(DOWN, name="other"), "other")
    assert scrape(SHARE) == {("weekly",): 1, ("other",): 1}
    assert not any(family.samples for family in MatrixSeries().families(cluster.state, cluster.now_ms, is_leader=False))


def test_a_suite_that_tests_nothing_loses_its_share_with_time(cluster: SuiteCluster, scrape: Scrape) -> None:
    cluster.must(c.SaveSuite(SavedSuite(suite_of(SLOW))))
    assert (scrape(SHARE), scrape(LAST_TESTED)) == ({}, {})
    assert scrape("raftchaos_suite_cells")["weekly", "not_run"] == 1
    ended_ms = cluster.complete(suite_of(SLOW), "first").ended_ms
    cluster.lookup_errors[SLOW] = [Refused("n1 has a warning")] * 2
    cluster.complete(suite_of(SLOW), "second")
    assert (scrape(SHARE), scrape(LAST_TESTED)) == ({("weekly",): 1}, {("weekly",): pytest.approx(ended_ms / 1000)})
    cluster.now_ms += DEFAULT_MAX_RESULT_AGE_DAYS * 86_400_000
    assert scrape(SHARE) == {}
    assert scrape("raftchaos_suite_cells")["weekly", "outdated"] == 1


def test_a_cell_alerts_until_the_saved_suite_accepts_it(cluster: SuiteCluster, scrape: Scrape) -> None:
    cluster.script[DOWN] = [FAILS]
    cluster.complete(suite_of(SLOW, DOWN))
    [failing] = [cell for cell in cluster.state.cells.values() if cell.experiment == DOWN]
    assert scrape(FAILING) == {(DOWN, "shop", "db", "down", ""): failing.history.failing_since_ms / 1000}
    cluster.must(c.SaveSuite(SavedSuite(suite_of(SLOW, cell_experiment(DOWN, acceptance="known")))))
    assert scrape(FAILING) == {}


def test_each_cell_of_a_suite_has_its_result(cluster: SuiteCluster, scrape: Scrape) -> None:
    cluster.script[DOWN] = [FAILS]
    cluster.complete(suite_of(SLOW, DOWN))
    cluster.must(c.SaveSuite(SavedSuite(suite_of(SLOW, DOWN, "shop-db-failover"))))
    results = {labels: CELL_RESULTS[int(code)] for labels, code in scrape("raftchaos_suite_cell_result").items()}
    assert results == {
        ("weekly", "shop", "db", "slow"): "passed",
        ("weekly", "shop", "db", "down"): "failed",
        ("weekly", "shop", "db", "failover"): "notRun",
    }
    assert set(CELL_RESULTS) == {*CellStatus, "weaker"}


def test_a_weaker_cell_has_a_series(cluster: SuiteCluster, scrape: Scrape) -> None:
    cluster.complete(suite_of(SLOW))
    [cell] = cluster.state.cells.values()
    weaker = replace(cell, history=replace(cell.history, weaker_since_ms=120_000))
    state = replace(cluster.state, cells={cell.key: weaker})
    assert scrape("raftchaos_cell_weaker_since_timestamp_seconds", state) == {(SLOW, "shop", "db", "slow", ""): 120}
    assert scrape(FAILING, state) == {}


def test_a_run_costs_only_the_matrix_of_its_own_suite(
    cluster: SuiteCluster, scrape: Scrape, monkeypatch: pytest.MonkeyPatch
) -> None:
    def counting(state: ClusterState, name: str, now_ms: int) -> object:
        built.append(name)
        return build(state, name, now_ms)

    built: list[str] = []
    build = matrix_series.standing_matrix
    monkeypatch.setattr(matrix_series, "standing_matrix", counting)
    cluster.complete(suite_of(SLOW))
    scrape(SHARE)
    cluster.complete(suite_of(DOWN, name="other"), "other")
    scrape(SHARE)
    scrape(SHARE)
    assert built == ["weekly", "other"]
