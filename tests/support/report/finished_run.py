"""A finished suite run on the fake peers."""

import msgspec

from raftchaos.cluster.state.cells import CellHistory, CellResult
from raftchaos.cluster.state.suite_runs import Attempt, Comparison, EntryHistory, EntryResult
from raftchaos.cluster.state_machine import commands
from raftchaos.experiments.suites import SuiteCounts, SuiteOutcome
from tests.support.fakes.fake_peer import TERM, ServedPeers, TaskDriver
from tests.support.report.suite_runs import failed

CELL = failed("shop-payments-slow", 77)


async def finish_a_run(served: ServedPeers, document: dict[str, object]) -> str:
    """Act as the leader for a run of one cell, and return the ID of its task."""
    experiment = {**document, "metadata": {"name": CELL.experiment, "annotations": CELL.position.to_annotations()}}
    suite = {**document, "kind": "ChaosSuite", "metadata": {"name": "weekly"}, "spec": {"experiments": [experiment]}}
    await served.client.run_suite(suite, run_id="run")
    log = served.log
    log.append(commands.BeginSuiteRun(TERM, "run", (EntryHistory(),), Comparison()))
    attempt = Attempt(CELL.experiment, 1)
    log.append(commands.StartSuiteTask(TERM, "run", attempt, log.newest_state().suite_runs["run"].suite.experiments[0]))
    task = attempt.task_id("run")
    driver = TaskDriver(log, task)
    driver.plan("node-1")
    driver.start("node-1")
    driver.end("node-1")
    driver.finish()
    judged_cell = msgspec.json.encode(CELL)
    history = CellHistory(CellResult(task, log.now_ms, CELL.verdict, CELL.outcome.value))
    log.append(commands.RecordCellResult(TERM, task, history, judged_cell))
    result = EntryResult(task, log.now_ms, 1, judged_cell, is_conclusive=True)
    log.append(commands.RecordSuiteResult(TERM, "run", result))
    log.append(commands.FinishSuiteRun(TERM, "run", SuiteOutcome(SuiteCounts(failed=1), 1)))
    return task
