"""Tests that the leader judges a cell once, and that the cell's history and its suite run take that one result."""

import pytest

from raftchaos.cluster.state.cells import CellHistory, CellResult
from raftchaos.cluster.state_machine.commands import CancelTask, RecordCellResult
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import CellFinding, CellOutcome
from tests.support.core.suite_cluster import BREAKS, RUN, SuiteCluster, cell_experiment, suite_of

DOWN = "shop-redis-down"


@pytest.mark.parametrize("changes_leader", [False, True])
def test_a_node_that_answers_only_once_gives_the_history_and_the_run_one_result(changes_leader: bool) -> None:
    cluster = SuiteCluster()
    cluster.script[DOWN] = [BREAKS]
    cluster.begin(suite_of(DOWN))
    cluster.advance_until(lambda: cluster.state.cells)
    cluster.record_cells()
    assert cluster.state.suite_runs[RUN].entries[0].result is None
    cluster.has_reports = False
    if changes_leader:
        cluster.elect()

    (cell,) = cluster.wait().cells
    (stored,) = cluster.state.cells.values()
    latest = stored.history.latest
    assert cluster.judged == [cell.task]
    assert (cell.verdict, cell.outcome, cell.finding) == (
        Verdict.FAILED,
        CellOutcome.NOT_RECOVERED,
        CellFinding.STAYED_BROKEN,
    )
    assert (latest.task, latest.verdict, latest.outcome) == (cell.task, cell.verdict, cell.outcome)


def test_a_run_waits_until_its_cell_is_judged(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = SuiteCluster()
    with monkeypatch.context() as patch:
        patch.setattr(cluster, "record_cells", lambda: None)
        cluster.begin(suite_of(DOWN))
        cluster.advance(60)
        assert cluster.state.finished_tasks
        assert cluster.state.suite_runs[RUN].entries[0].result is None
    view = cluster.wait()
    assert (view.exit_code, view.cells[0].outcome, cluster.started) == (0, CellOutcome.SURVIVED, [DOWN])


@pytest.mark.parametrize("interloper", ["an earlier release", "a later task"])
def test_a_run_gets_its_cell_although_no_history_awaits_it(interloper: str) -> None:
    cluster = SuiteCluster()
    cluster.script[DOWN] = [BREAKS]
    cluster.begin(suite_of(DOWN))
    cluster.advance_until(lambda: cluster.state.cells)
    (task,) = cluster.state.finished_tasks
    if interloper == "an earlier release":
        history = CellHistory(CellResult(task, cluster.now_ms, BREAKS.verdict, BREAKS.outcome.value))
        cluster.must(RecordCellResult(cluster.term, task, history))
    else:
        cluster.accept("later", cell_experiment(DOWN))
        cluster.must(CancelTask("later"))
        cluster.pass_time(2)
    assert not any(cell.task == task and cell.awaits_result for cell in cluster.state.cells.values())

    (cell,) = cluster.wait().cells
    assert (cell.task, cell.finding, cluster.judged.count(task)) == (task, CellFinding.STAYED_BROKEN, 1)
