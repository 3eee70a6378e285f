"""Tests of the summary of a finished task, which always fits into its space in the replicated state."""

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from raftchaos.cluster.state import task_summary
from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.tasks import Task
from raftchaos.cluster.state_machine import commands as c
from raftchaos.common import limits
from raftchaos.common.records.record import pack
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.reasons.execution import (
    NoNodeMatched,
)
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.verdicts.assembly.summarizing import fit_summary, full_summary
from raftchaos.verdicts.assembly.task_views import find_task
from raftchaos.verdicts.evaluation.verdict import Conclusion
from tests.support.core.state_machine_driver import START_MS, StateMachineDriver, orchestration, step


def _summarize_task(
    nodes: int, steps: int, reason: str = "", name: int = 8, services: int = 0, faults: int = 1
) -> task_summary.FinishedTask:
    names = tuple(f"n{index:0{name - 1}}" for index in range(nodes))
    step_faults = tuple(ResolvedFault("latency", {"latencyMs": 1.0}) for _ in range(faults))
    document = orchestration("parallel", *(step(f"step {index}", 5, faults=step_faults) for index in range(steps)))
    proxies = tuple(f"{index:0{limits.MAX_PROXY_NAME_LENGTH}}" for index in range(services))
    task = Task(
        "task-1", document, names, limits.MAX_NODES, START_MS, START_MS + 1, started_ms=START_MS, services=proxies
    )
    runs = [
        Run(
            RunId("task-1", 1, index, node, 1),
            RunStatus.FAILED if node == names[-1] else RunStatus.SUCCEEDED,
            node,
            reason=reason,
            effects=({"affected": 3, "bytes": 1000},) * faults,
        )
        for index in range(steps)
        for node in names
    ]
    end = Conclusion(TaskStatus.FAILED, Verdict.FAILED, Explanation.of(None, NoNodeMatched()))
    data = pack(fit_summary(full_summary(Progress(task, runs), end, Evaluation(), START_MS + 9)))
    assert len(data) <= limits.MAX_FINISHED_TASK_BYTES
    return task_summary.decode_summary(data)


def test_the_summary_of_a_small_task_is_complete() -> None:
    summary = _summarize_task(2, 2)
    assert summary.omitted_details == ()
    both = {"bytes": 2000, "affected": 6}
    assert summary.steps[0] == task_summary.FinishedStep(
        0, "step 0", "failed", ("latency",), 5, (both,), ({"latencyMs": 1.0},)
    )
    assert list(summary.nodes) == ["n0000000", "n0000001"]
    assert summary.nodes["n0000001"] == task_summary.FinishedNode("failed", "", 2, 6, both)
    run = summary.runs[0]
    assert str(summary.expand_run(run).id) == "task-1/1/0/n0000000/1"
    assert (run.node, run.status, run.effects) == ("n0000000", "succeeded", ({"bytes": 1000, "affected": 3},))
    assert summary.outcomes == {"succeeded": 1, "failed": 1}


def test_a_finished_task_keeps_its_description_and_parameters() -> None:
    driver = StateMachineDriver(1)
    fault = ResolvedFault("http_error", {"proxy": ["web"], "statusCode": 503, "body": "down " * 100})
    driver.accept("t", orchestration("parallel", step("one", 10, faults=(fault,)), description="Do clients cope?"))
    driver.finish("t")
    view = find_task(driver.state, "t", driver.now_ms)
    assert view.description == "Do clients cope?"
    (fault_view,) = view.steps[0].faults
    assert fault_view.parameters["statusCode"] == 503
    assert fault_view.parameters["body"].startswith("down down ")
    assert len(fault_view.parameters["body"].encode()) <= 128


def test_a_large_summary_omits_details_in_order_and_lists_them() -> None:
    assert _summarize_task(10, 10).omitted_details == ("runs",)
    assert _summarize_task(60, 2).omitted_details == ("runs", "dependency calls", "probes", "node effects")
    many = _summarize_task(120, 2, reason="it broke")
    details = ("step details", "node details")
    assert many.omitted_details == (
        "runs",
        "dependency calls",
        "probes",
        "node effects",
        "parameters",
        "pods",
        "assertions",
        *details,
    )
    assert len(many.nodes) == 120
    assert many.nodes["n0000119"] == task_summary.FinishedNode("failed")


def test_the_largest_task_keeps_the_outcomes_and_the_nodes_that_failed() -> None:
    summary = _summarize_task(limits.MAX_NODES, 20, name=limits.MAX_NAME_LENGTH, services=limits.MAX_TASK_SERVICES)
    assert len(summary.services) == limits.MAX_TASK_SERVICES
    assert summary.outcomes == {"succeeded": 499, "failed": 1}
    assert summary.nodes_omitted == limits.MAX_NODES - len(summary.nodes)
    assert max(summary.nodes) == "n" + str(limits.MAX_NODES - 1).rjust(limits.MAX_NAME_LENGTH - 1, "0")


@settings(max_examples=20, deadline=None)
@given(
    st.integers(1, 80),
    st.integers(1, 200),
    st.text(max_size=100),
    st.integers(5, limits.MAX_NAME_LENGTH),
    st.integers(1, 16),
)
@example(nodes=1, steps=20, reason="", name=5, faults=16)
def test_a_summary_always_fits_and_always_loads(nodes: int, steps: int, reason: str, name: int, faults: int) -> None:
    summary = _summarize_task(nodes, steps, reason, name, limits.MAX_TASK_SERVICES, faults)
    assert sum(summary.outcomes.values()) == nodes
    assert summary.nodes


@pytest.mark.parametrize("data", [b"", b"\x80", b"\x01", b"\xc1", b"\x81\xa7version\x01"])
def test_bytes_that_are_no_summary_are_refused(data: bytes) -> None:
    with pytest.raises(ValueError):
        task_summary.decode_summary(data)


def test_a_paused_attempt_does_not_make_its_node_look_interrupted() -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration("parallel", step("one", 10)))
    driver.pass_time(4)
    driver.must(c.PauseTask("t"))
    driver.settle()
    driver.must(c.ResumeTask("t"))
    result = driver.finish("t")
    assert result.nodes["n1"].outcome == "succeeded"
    assert result.nodes["n1"].affected_count == 10
    assert [run.status for run in result.runs] == ["interrupted", "succeeded"]
