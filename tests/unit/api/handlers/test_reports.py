"""Tests of the report of a task over HTTP."""

import asyncio
from typing import Any

import aiohttp
import pytest

from raftchaos.api import finished_reports
from raftchaos.cluster.state.cells import CellHistory, CellResult
from raftchaos.cluster.state_machine.commands import NodeFailed, RecordCellResult
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common import limits
from raftchaos.common.errors import NotFound, Refused
from raftchaos.common.records.record import unpack
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.cells import CellJudgment, CellOutcome, CellPosition, FaultKind
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.node.observation.report_collector import ReportCollector
from raftchaos.suites.judging.judged_cell import Grounds, JudgedCell, encode_cell
from raftchaos.suites.report.cell_text import worded_cell
from raftchaos.verdicts.results.report import TaskReport
from raftchaos.verdicts.task_records.task_history import TaskRecord, TaskWithRuns, build_record
from tests.support.api.plain_http import insecure_client
from tests.support.fakes.fake_peer import TERM, ServedPeers, TaskDriver


async def _run_to_end(served: ServedPeers, document: dict[str, object]) -> TaskRecord:
    """Run a task to its end, and return the first peer's record of it."""
    await served.client.submit(document, task_id="t")
    driver = TaskDriver(served.log, "t")
    driver.plan("node-1")
    driver.start("node-1")
    driver.end("node-1")
    driver.finish()
    task_with_runs = _task_before_last_command(served.peers[0].machine)
    record = served.peers[0].kept["t"] = build_record("node-1", "0.1.0", task_with_runs, served.log.now_ms, (), {})
    return record


def _task_before_last_command(machine: ReplicatedState) -> TaskWithRuns:
    return TaskWithRuns(machine.previous_state.tasks["t"], tuple(machine.previous_state.runs_of("t")))


async def test_a_report_has_the_whole_task_and_names_the_missing_nodes(
    served: ServedPeers, document: dict[str, object]
) -> None:
    await _run_to_end(served, document)
    async with insecure_client(served.addresses[:1]) as client:
        report = await client.report("t")
    assert report.task.status == "completed"
    assert [run.node for run in report.task.steps[0].runs] == ["node-1"]
    assert report.experiment is not None
    assert report.experiment.name == "slow-payments"
    assert report.cell is None
    assert report.anomalies is None, "no node reported anomalies"
    assert [node.name for node in report.nodes] == ["node-1"]
    assert [(node.name, node.reason) for node in report.missing_nodes] == [
        (name, "it is a fake") for name in ("node-2", "node-3")
    ]
    assert served.peers[0].asked[-1][1]["includeTask"] == "false", (
        "this peer has the experiment, so it does not request it"
    )


@pytest.mark.parametrize("has_record", [True, False])
async def test_a_report_carries_its_cell_even_if_no_leader_judges_it(
    served: ServedPeers, document: dict[str, object], has_record: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(finished_reports, "JUDGMENT_WAIT_SECONDS", 0.05)
    position = CellPosition("shop", "payments", FaultKind.SLOW)
    metadata = {"name": "slow-payments", "annotations": position.to_annotations()}
    await _run_to_end(served, {**document, "metadata": metadata})
    if not has_record:
        served.peers[0].kept.clear()
    async with insecure_client(served.addresses[:1]) as client:
        report = await client.report("t")
    assert (report.experiment is not None) == has_record
    assert report.cell is not None
    assert (report.cell.position, report.cell.task) == (position, "t")


async def test_a_report_waits_for_the_cell_that_the_leader_judges(
    served: ServedPeers, document: dict[str, object], monkeypatch: pytest.MonkeyPatch
) -> None:
    position = CellPosition("shop", "payments", FaultKind.SLOW)
    metadata = {"name": "slow-payments", "annotations": position.to_annotations()}
    await _run_to_end(served, {**document, "metadata": metadata})
    judgment = CellJudgment(position=position, experiment="slow-payments", outcome=CellOutcome.RESUMED, restarts=7)
    grounds = Grounds(status=TaskStatus.COMPLETED, verdict=Verdict.PASSED, explanation=Explanation())
    history = CellHistory(CellResult("t", 1, Verdict.PASSED, judgment.outcome.value))
    command = RecordCellResult(TERM, "t", history, encode_cell(JudgedCell(judgment, grounds)))
    collect = ReportCollector.collect

    async def collect_before_the_leader(*arguments: Any) -> TaskReport:
        report = await collect(*arguments)
        asyncio.get_running_loop().call_soon(served.log.append, command)
        return report

    monkeypatch.setattr(ReportCollector, "collect", collect_before_the_leader)
    async with insecure_client(served.addresses[:1]) as client:
        report = await client.report("t")
    assert report.cell == worded_cell(JudgedCell(judgment, grounds))


async def test_a_client_waits_for_a_report_as_long_as_the_analyst_may_take(
    served: ServedPeers, document: dict[str, object], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def find_anomalies_slowly(*_: object) -> tuple[()]:
        await asyncio.sleep(0.5)
        return ()

    await _run_to_end(served, document)
    monkeypatch.setattr("raftchaos.api.handlers.reports._anomalies_during", find_anomalies_slowly)
    monkeypatch.setattr("raftchaos.client.tasks.ATTEMPT_TIMEOUT_SECONDS", 0.1)
    monkeypatch.setattr(limits, "FANOUT_TIMEOUT", 0.1)
    report = await served.client.report("t", moved_metrics=False)
    assert report.anomalies == ()


async def test_a_peer_sends_its_record_to_other_peers(served: ServedPeers, document: dict[str, object]) -> None:
    record = await _run_to_end(served, document)
    fetch = served.client.raw_analytics
    full_record = await fetch(
        "report/t", {"includeTask": "true"}, peer=served.addresses[0], max_bytes=10_000, timeout=5.0
    )
    assert unpack(full_record, TaskRecord) == record
    partial_record = await fetch("report/t", {}, peer=served.addresses[0], max_bytes=10_000, timeout=5.0)
    assert unpack(partial_record, TaskRecord).task_with_runs is None
    for task in ("t", "..%2Fidentity"):
        assert await fetch(f"report/{task}", {}, peer=served.addresses[1], max_bytes=10_000, timeout=5.0) == b""


async def test_a_browser_gets_the_report_as_an_html_page(
    served: ServedPeers, http: aiohttp.ClientSession, document: dict[str, Any]
) -> None:
    document["spec"]["description"] = "<script>alert(1)</script>"
    await _run_to_end(served, document)
    async with http.get("/api/v1/tasks/t/page") as response:
        assert response.content_type == "text/html"
        assert response.headers["Content-Security-Policy"] == "frame-ancestors 'none'"
        page = await response.text()
    assert "slow-payments" in page
    assert "&lt;script&gt;alert" in page
    assert "<script>alert" not in page
    async with http.get("/api/v1/tasks/none/page") as response:
        assert response.status == 404


async def test_a_running_task_has_a_provisional_report(served: ServedPeers, document: dict[str, object]) -> None:
    await served.client.submit(document, task_id="t")
    driver = TaskDriver(served.log, "t")
    driver.plan("node-1")
    driver.start("node-1")
    machine = served.peers[0].machine
    now_ms = served.log.now_ms
    task_with_runs = TaskWithRuns(machine.state.tasks["t"], tuple(machine.state.runs_of("t")))
    record = served.peers[0].kept["t"] = build_record("node-1", "0.1.0", task_with_runs, now_ms, (), {})
    async with insecure_client(served.addresses[:1]) as client:
        report = await client.report("t", so_far=True)
    assert report.task.status == "running"
    assert [run.status for run in report.task.steps[0].runs] == ["active"]
    assert {"before", "faults", "now"} <= set(report.traffic.phases)
    query = {"until": str(now_ms), "includeTask": "true"}
    packed_record = await served.client.raw_analytics(
        "report/t", query, peer=served.addresses[0], max_bytes=10_000, timeout=5.0
    )
    assert unpack(packed_record, TaskRecord) == record


async def test_there_is_no_report_before_the_end(served: ServedPeers, document: dict[str, object]) -> None:
    await served.client.submit(document, task_id="t")
    with pytest.raises(Refused, match="its report is available only after the task has ended"):
        await served.client.report("t")
    with pytest.raises(NotFound):
        await served.client.report("other")


async def test_a_report_misses_no_node_that_had_failed_before_the_task(
    served: ServedPeers, document: dict[str, object]
) -> None:
    served.log.append(NodeFailed(TERM, "node-3", 1))
    await _run_to_end(served, document)
    served.log.append(NodeFailed(TERM, "node-2", 1))
    assert [node.name for node in (await served.client.report("t")).missing_nodes] == ["node-2"]
