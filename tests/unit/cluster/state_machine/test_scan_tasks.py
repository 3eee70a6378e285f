"""Tests of a scan as a task in the replicated state: its single run, its end and its verdict."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from raftchaos.cluster.messages.scans import ScanBody
from raftchaos.cluster.state_machine import commands
from raftchaos.common.errors import InvalidDocument
from raftchaos.common.records.record import pack
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.evaluation.causes.confounders import find_confounder
from raftchaos.experiments.evaluation.scan_verdict import ScanCounts
from raftchaos.experiments.reasons.steady_state import OtherTasksActive
from raftchaos.experiments.spec.documents import API_VERSION
from raftchaos.experiments.state.runs import Effect
from raftchaos.experiments.state.schedules import Freeze
from raftchaos.experiments.state.statuses import TaskStatus, Verdict
from raftchaos.experiments.validation.loader import parse_submission
from raftchaos.peer.api.handlers.scans import scan_experiment
from raftchaos.proxy.results.effects import AFFECTED_COUNTER, TRIAL_FAULTS_COUNTER
from raftchaos.proxy.results.scan_obstacles import ScanClientLost
from tests.support.core.assertions import assert_refused
from tests.support.core.state_machine_driver import CAPABILITIES, StateMachineDriver, orchestration

SCAN = scan_experiment(ScanBody("shop", ("web",), deadline_seconds=60), "n1")
CLEAN = ScanCounts(new_findings=0, accepted_findings=0, passed_cases=3, untested_cases=0, is_complete=True)


class ScanCluster(StateMachineDriver):
    """A cluster whose only node supports scans."""

    def __init__(self, environment: str = "") -> None:
        super().__init__(1)
        self.nodes["n1"].incarnation += 1
        self.must(self.registration("n1", capabilities=[*CAPABILITIES, "scan"], environment=environment))

    def begin_scan(self) -> ScanCluster:
        """Submit the scan "s" as the caller "ann", and let it start without any time passing."""
        assert self.do(commands.SubmitTask("s", SCAN), by="ann")["ok"]
        self.settle()
        return self

    def run_statuses(self, task: str) -> list[RunStatus]:
        return [run.status for run in self.state.runs_of(task)]

    def outcome(self) -> tuple[TaskStatus, Verdict, list[str]]:
        """Let the scan end without any time passing, and return its status, its verdict and its reasons' codes."""
        self.settle()
        summary = self.result("s")
        assert summary.is_scan
        return summary.status, summary.verdict, [reason.code for reason in summary.explanation.reasons]


@pytest.mark.parametrize(
    ("counts", "verdict", "codes"),
    [
        (CLEAN, Verdict.PASSED, ["scanPassed"]),
        (replace(CLEAN, passed_cases=0, accepted_findings=1), Verdict.PASSED, ["scanPassed"]),
        (replace(CLEAN, new_findings=1), Verdict.FAILED, ["scanFoundWeaknesses"]),
        (replace(CLEAN, new_findings=1, is_complete=False), Verdict.FAILED, ["scanFoundWeaknesses", "scanIncomplete"]),
        (replace(CLEAN, is_complete=False), Verdict.INCONCLUSIVE, ["scanIncomplete"]),
        (replace(CLEAN, passed_cases=0, untested_cases=4), Verdict.INCONCLUSIVE, ["scanTestedNothing"]),
    ],
)
def test_the_result_decides_the_verdict(counts: ScanCounts, verdict: Verdict, codes: list[str]) -> None:
    cluster = ScanCluster().begin_scan()
    assert cluster.do(commands.FinishScan("s", counts), by="ann")["ok"]
    assert cluster.outcome() == (TaskStatus.COMPLETED, verdict, codes)
    assert cluster.result("s").steps[0].status == RunStatus.SUCCEEDED


@pytest.mark.parametrize(
    ("interrupt", "status", "code"),
    [
        (lambda cluster: cluster.must(commands.Halt("h", "", "n1")), TaskStatus.HALTED, "haltRequested"),
        (lambda cluster: cluster.must(commands.CancelTask("s")), TaskStatus.CANCELLED, "cancelRequested"),
        (
            lambda cluster: cluster.must(commands.AbandonScan("s", ScanClientLost())),
            TaskStatus.FAILED,
            "scanClientLost",
        ),
        (lambda cluster: cluster.restart("n1"), TaskStatus.FAILED, "scanInterrupted"),
        (lambda cluster: cluster.fail("n1"), TaskStatus.FAILED, "scanInterrupted"),
        (lambda cluster: cluster.pass_time(60, tick=60), TaskStatus.FAILED, "deadlinePassed"),
    ],
)
def test_an_interrupted_scan_accepts_no_result_and_is_inconclusive(
    interrupt: Callable[[ScanCluster], object], status: TaskStatus, code: str
) -> None:
    cluster = ScanCluster().begin_scan()
    interrupt(cluster)
    assert not cluster.do(commands.FinishScan("s", CLEAN), by="ann")["ok"]
    final_status, verdict, codes = cluster.outcome()
    assert (final_status, verdict, codes[0]) == (status, Verdict.INCONCLUSIVE, code)


def test_only_the_submitter_delivers_a_result_and_only_once() -> None:
    cluster = ScanCluster().begin_scan()
    assert_refused(cluster.do(commands.FinishScan("s", CLEAN), by="bob"), "refused")
    assert cluster.do(commands.FinishScan("s", replace(CLEAN, new_findings=1)), by="ann")["ok"]
    assert_refused(cluster.do(commands.FinishScan("s", CLEAN), by="ann"), "refused")
    assert cluster.must(commands.AbandonScan("s", ScanClientLost()))["existing"]
    assert cluster.outcome()[1] is Verdict.FAILED


def test_an_ordinary_experiment_cannot_be_ended_as_a_scan() -> None:
    cluster = ScanCluster()
    assert cluster.do(commands.SubmitTask("t", orchestration()), by="ann")["ok"]
    cluster.settle()
    assert_refused(cluster.do(commands.FinishScan("t", CLEAN), by="ann"), "refused")
    assert_refused(cluster.do(commands.AbandonScan("t", ScanClientLost())), "refused")


def test_a_scan_cannot_be_paused() -> None:
    assert_refused(ScanCluster().begin_scan().do(commands.PauseTask("s")), "refused")


def test_an_experiment_on_the_same_proxy_waits_for_the_scan() -> None:
    cluster = ScanCluster().begin_scan()
    cluster.accept("t", orchestration())
    cluster.pass_time(2)
    assert cluster.run_statuses("t") == [RunStatus.PLANNED]
    assert cluster.do(commands.FinishScan("s", CLEAN), by="ann")["ok"]
    cluster.pass_time(2)
    assert cluster.run_statuses("t") == [RunStatus.ACTIVE]


@pytest.mark.parametrize(
    ("ending", "is_confounder"), [(commands.FinishScan("s", CLEAN), False), (commands.CancelTask("s"), True)]
)
def test_only_an_interrupted_scan_may_explain_a_failure_just_after_it(
    ending: commands.Command, is_confounder: bool
) -> None:
    cluster = ScanCluster().begin_scan()
    assert cluster.do(ending, by="ann")["ok"]
    cluster.settle()
    cluster.must(commands.SubmitTask("t", orchestration()))
    failed_at_ms = cluster.result("s").ended_ms + 2000
    confounder = find_confounder(cluster.state, cluster.state.tasks["t"], (), failed_at_ms, failed_at_ms + 1000)
    assert isinstance(confounder, OtherTasksActive) == is_confounder


@pytest.mark.parametrize(
    ("effect", "is_confounder"),
    [({AFFECTED_COUNTER: 0}, False), ({AFFECTED_COUNTER: 0, TRIAL_FAULTS_COUNTER: 1}, True), ({}, True)],
)
def test_a_scan_that_injected_nothing_explains_no_failure(effect: Effect, is_confounder: bool) -> None:
    cluster = ScanCluster().begin_scan()
    cluster.must(commands.CancelTask("s"))
    cluster.settle()
    cluster.must(commands.SubmitTask("t", orchestration()))
    scan = cluster.result("s")
    cluster.state.finished_tasks["s"] = pack(replace(scan, steps=(replace(scan.steps[0], effects=(effect,)),)))
    confounder = find_confounder(cluster.state, cluster.state.tasks["t"], (), scan.ended_ms + 1, scan.ended_ms + 1000)
    assert isinstance(confounder, OtherTasksActive) == is_confounder


def test_a_scan_does_not_start_on_a_proxy_that_has_a_fault() -> None:
    cluster = ScanCluster()
    cluster.accept("t", orchestration())
    cluster.settle()
    assert cluster.begin_scan().run_statuses("s") == [RunStatus.PLANNED]


def test_a_scan_is_admitted_like_an_experiment() -> None:
    cluster = ScanCluster(environment="staging")
    assert_refused(cluster.submit("no-environment", SCAN), "refused", "staging")
    for_staging = replace(SCAN, environment="staging")
    cluster.accept("accepted", for_staging)
    cluster.must(commands.AddFreeze(Freeze("sale", 0, cluster.now_ms + 1000, "sale")))
    assert_refused(cluster.submit("frozen", for_staging), "refused", "sale")


@pytest.mark.parametrize("step", [{"scenario": "scan"}, {"faults": [{"type": "scan"}]}])
def test_a_document_cannot_name_the_internal_fault(step: dict[str, object]) -> None:
    spec = {"steps": [{"name": "forged", "durationSeconds": 1, **step}]}
    document = {"apiVersion": API_VERSION, "kind": "ChaosOrchestration", "metadata": {"name": "x"}, "spec": spec}
    with pytest.raises(InvalidDocument) as raised:
        parse_submission(document, "request")
    (problem,) = raised.value.details["problems"]
    assert "scan" in problem["found"]
