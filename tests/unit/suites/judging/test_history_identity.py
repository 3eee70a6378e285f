"""Tests that a cell has one history, whether a suite or a single file has started its task."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.cells import cell_key
from raftchaos.cluster.state.suite_runs import SuiteRun
from raftchaos.experiments.cells import CellFigures
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.experiments.validation.loader import parse_submission
from raftchaos.experiments.version import experiment_version
from raftchaos.suites.planning.suite_cells import cell_document, resolve_cell
from raftchaos.suites.runs.entries import cells_of_suite, with_all_entries
from raftchaos.suites.runs.standing import standing_counts
from tests.support.core.cell_histories import figures
from tests.support.core.suite_cluster import (
    PASSES,
    SuiteCluster,
    cell_experiment,
    planned_suite,
    save,
    suite_of,
    system_of,
)

CELL = "shop-db-slow"
USUAL = figures()
WEAK = figures(failed=293, requests=450, seconds=45)


@pytest.fixture
def cluster() -> SuiteCluster:
    return SuiteCluster()


def run_file(cluster: SuiteCluster, experiment: ResolvedOrchestration, measured: CellFigures) -> None:
    task = f"file-{len(cluster.started)}"
    cluster.script[CELL] = [PASSES._replace(figures=measured)]
    cluster.accept(task, replace(experiment, cell=replace(experiment.cell, source_digest=None)))
    cluster.finish(task)
    cluster.record_cells()


def is_weaker(cluster: SuiteCluster) -> bool:
    [cell] = cluster.state.cells.values()
    return cell.history.weaker_since_ms is not None


def looks_edited(cluster: SuiteCluster, suite: ResolvedSuite) -> bool:
    [entry] = with_all_entries(cluster.state, SuiteRun("next", suite.name, cluster.now_ms, suite, ())).entries
    return entry.history.is_changed


@pytest.mark.parametrize(
    ("changes", "is_edit"),
    [({"seconds": 3}, True), ({"acceptance": "Known.", "description": "New words.", "seed": 7}, False)],
)
def test_only_an_edit_of_what_a_file_does_starts_a_new_history(
    cluster: SuiteCluster, changes: dict[str, object], is_edit: bool
) -> None:
    run_file(cluster, cell_experiment(CELL), USUAL)
    for _ in range(2):
        run_file(cluster, cell_experiment(CELL, **changes), WEAK)
    assert is_weaker(cluster) != is_edit


def test_a_file_continues_the_history_of_its_suite_and_does_not_look_edited(cluster: SuiteCluster) -> None:
    save(cluster, suite_of(CELL))
    cluster.script[CELL] = [PASSES._replace(figures=USUAL)]
    cluster.complete(suite_of(CELL))
    for _ in range(2):
        run_file(cluster, cell_experiment(CELL), WEAK)
    assert is_weaker(cluster)
    assert not looks_edited(cluster, suite_of(CELL))


def test_a_single_task_does_not_hide_that_the_suite_was_edited(cluster: SuiteCluster) -> None:
    cluster.complete(suite_of(CELL))
    run_file(cluster, cell_experiment(CELL), USUAL)
    assert looks_edited(cluster, suite_of(cell_experiment(CELL, seconds=3, digest="2")))


def test_the_printed_experiment_of_a_planned_cell_is_that_cell(cluster: SuiteCluster) -> None:
    cluster.service_map = system_of({"shop": ["db"]})
    suite = planned_suite({"shop": ["db"]}, allow=["restartService"])
    cluster.complete(suite)
    cells = cells_of_suite(cluster.state, suite).values()
    assert len(cells) > 1
    for cell in cells:
        planned = resolve_cell(suite, cell)
        printed = parse_submission(cell_document(cell), "printed.yaml")
        assert experiment_version(printed) == experiment_version(planned)
        assert cell_key(printed.name, printed.environment, printed.namespace, printed.cell) in cluster.state.cells


def test_the_standing_counts_keep_a_cell_that_an_earlier_run_has_found_weaker(cluster: SuiteCluster) -> None:
    save(cluster, suite_of(CELL))
    counts = []
    for number, measured in enumerate((USUAL, WEAK, WEAK, USUAL)):
        cluster.script[CELL] = [PASSES._replace(figures=measured)] * 2
        of_run = cluster.complete(suite_of(CELL), f"run-{number}").counts
        counts.append((of_run.weaker, standing_counts(cluster.state, "weekly", cluster.now_ms).weaker))
    assert counts == [(0, 0), (1, 1), (0, 1), (0, 0)]
