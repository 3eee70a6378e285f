"""Tests of the report of a suite run over HTTP."""

import asyncio
import json

import aiohttp
import msgspec
import pytest

from raftchaos.api.handlers import suite_reports
from raftchaos.cluster.state.cells import CellHistory, CellResult
from raftchaos.cluster.state.suite_runs import Attempt, Comparison, EntryHistory, EntryResult
from raftchaos.cluster.state_machine import commands
from raftchaos.common.errors import NotFound, UsageError
from raftchaos.experiments.suites import SuiteCounts, SuiteOutcome
from raftchaos.node.observation.report_collector import ReportCollector
from raftchaos.reports.formats import FORMATS
from tests.support.fakes.fake_peer import TERM, ServedPeers, TaskDriver
from tests.support.report.suite_runs import failed

CELL = failed("shop-payments-slow", 77)


async def _finish_a_run(served: ServedPeers, document: dict[str, object]) -> str:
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


async def _tasks_with_details(served: ServedPeers) -> list[str]:
    data = json.loads(await served.client.suite_run_report("run", "json"))
    assert data["suiteRun"]["summary"]["failures"][0]["requests"]["failed"] == 77
    return [report["task"]["id"] for report in data["reports"]]


async def test_each_format_is_a_download(
    served: ServedPeers, http: aiohttp.ClientSession, document: dict[str, object]
) -> None:
    task = await _finish_a_run(served, document)
    for form, extension in FORMATS.items():
        async with http.get("/api/v1/suite-runs/run/report", params={"format": form}) as response:
            assert response.headers["Content-Disposition"] == f'attachment; filename="run{extension}"'
            assert "77 failed" in await response.text()
    assert await _tasks_with_details(served) == [task]
    with pytest.raises(UsageError, match="html, json, junit, markdown"):
        await served.client.suite_run_report("run", "pdf")
    with pytest.raises(NotFound):
        await served.client.suite_run_report("other")


async def test_the_report_outlives_the_tasks(served: ServedPeers, document: dict[str, object]) -> None:
    task = await _finish_a_run(served, document)
    for peer in served.peers:
        peer.state.finished_tasks.pop(task, None)
    assert await _tasks_with_details(served) == []
    assert "The details of 1 of the tasks are left out" in await served.client.suite_run_report("run")


async def test_a_silent_node_costs_only_the_details(
    served: ServedPeers, document: dict[str, object], monkeypatch: pytest.MonkeyPatch
) -> None:
    await _finish_a_run(served, document)
    monkeypatch.setattr(suite_reports, "DETAILS_SECONDS", 0.05)
    monkeypatch.setattr(ReportCollector, "collect", lambda *_: asyncio.Event().wait())
    assert await _tasks_with_details(served) == []
