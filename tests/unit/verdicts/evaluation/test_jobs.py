"""Tests of tasks whose audit follows jobs, from the reports of a simulated queue to the verdict."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.cells import CellFinding, CellOutcome, CellPosition, FaultKind
from raftchaos.experiments.reasons.assertions import JobsFinishAgain, WritesVerified
from raftchaos.experiments.reasons.observations import JobsNeverSeen, JobsNotFinishing, NoWriteConfirmed
from raftchaos.experiments.reasons.steady_state import NotRecovered, NotRecoveredUnderFault, RecoveredLate
from raftchaos.experiments.resolved import AssertionKind, ResolvedAssertion
from raftchaos.experiments.statuses import ReasonCategory
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep
from raftchaos.measurements.probe_failures import ProbeFailure, SenderWithoutLease, UnexpectedStatus
from raftchaos.node.observation.report_collector import FanoutResult, merge_report
from raftchaos.probes.results.write_audit import WriteAuditFindings, WriteAuditStatus, WriteSummary
from raftchaos.probes.spec.load_parameters import LoadParameters
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedLoad, ResolvedProbe, SourcePolicy
from raftchaos.probes.spec.write_audit import WriteAuditSpec
from raftchaos.suites.judging.judge import judge_cell
from raftchaos.verdicts.evaluation.evaluator import SteadyStateEvaluator
from raftchaos.verdicts.evaluation.samples import AssertionSource, LoadSource, ProbeSample, ProbeSource, TaskSample
from raftchaos.verdicts.results.diagnosis import JobsStopped
from raftchaos.verdicts.task_records.task_history import TaskRecord, TaskWithRuns
from tests.support.core.state_machine_driver import START_MS, StateMachineDriver, orchestration, step
from tests.support.service_records import CALLS, activity, page

URL = "http://shop/jobs/{record}"
AUDIT = WriteAuditSpec(read=URL)
AROUND_FAULTS = (ProbePhase.BEFORE, ProbePhase.AFTER)
WATCHED = {"service": "shop", "dependency": "redis"}
SERVICE_PROBE = ResolvedProbe("shop", "service", WATCHED, {}, AROUND_FAULTS, SourcePolicy.TARGETS)
FAILOVER = step("failover", 240, faults=(ResolvedFault("latency", {}, until_recovered=True),))
INTACT = WriteAuditFindings(WriteSummary(), WriteSummary(), WriteSummary(), WriteSummary())
LOST = replace(INTACT, lost=WriteSummary(4, ((7, 10),)))
FORBIDDEN = UnexpectedStatus(403, ("2xx",))


class QueueDriver(StateMachineDriver):
    """A service whose traffic always looks well. It gets a job each second, and finishes as many as `speed` says."""

    def __init__(
        self, speed: Callable[[QueueDriver], int], *steps: ResolvedStep, audit: WriteAuditSpec = AUDIT, **changes: Any
    ) -> None:
        super().__init__(nodes=1, check_all=False)
        self.speed = speed
        self.audit = audit
        self.samples: list[TaskSample] = []
        self.queue: list[int] = []
        self.status = WriteAuditStatus("log", 0, 1, read_status=404, task="t")
        self.last_done_ms: int | None = None
        self.write_failure: ProbeFailure | None = None
        self.is_verified = False
        self.has_lost_jobs = False
        fields = {
            "steady_state": (SERVICE_PROBE,),
            "recovery_timeout_seconds": 90,
            "load": (ResolvedLoad("jobs", LoadParameters(url=URL, requests_per_second=1, audit=audit)),),
            "assertions": (ResolvedAssertion(AssertionKind.AUDIT, 0.0, "jobs"),),
        }
        self.accept("t", orchestration("parallel", *steps, **fields | changes))

    @property
    def fault_seconds(self) -> float | None:
        """For how long the current fault has been active, or None if there is none."""
        runs = self.state.runs_of("t")
        return next(((self.now_ms - run.active_ms) / 1000 for run in runs if run.status is RunStatus.ACTIVE), None)

    @property
    def seconds_since_fault(self) -> float:
        """The time since the end of the last fault, or 0 if none has ended."""
        ended_ms = max((run.ended_ms for run in self.state.runs_of("t")), default=0)
        return (self.now_ms - ended_ms) / 1000 if ended_ms else 0.0

    def observe(self) -> None:
        task = self.state.tasks.get("t")
        if self.now_ms % 1000 or task is None:
            return
        is_accepted = self.write_failure is None
        self.queue += [self.now_ms] * is_accepted
        done_count = min(len(self.queue), self.speed(self))
        del self.queue[:done_count]
        if done_count:
            self.last_done_ms = self.now_ms - 500
        status = self.status = replace(
            self.status,
            age_ms=self.now_ms - START_MS,
            confirmed=self.status.confirmed + is_accepted,
            failed=self.status.failed + (not is_accepted),
            failure=None if self.status.confirmed else self.write_failure,
            done=self.status.done + done_count,
            waiting=len(self.queue),
            oldest_waiting_ms=self.now_ms - self.queue[0] if self.queue else 0,
            last_done_age_ms=self.last_done_ms and self.now_ms - self.last_done_ms,
        )
        if task.recovering_since_ms and self.seconds_since_fault >= 16 and not (self.queue or self.is_verified):
            self.is_verified = True
            status = replace(status, is_final=True, findings=LOST if self.has_lost_jobs else INTACT)
        misses_jobs = self.audit.read == URL and (self.queue or self.has_lost_jobs)
        reads = page("GET /jobs/{id}", good=3, with_calls=0, declined=3 if misses_jobs else 0)
        samples = [
            TaskSample(
                "t",
                ProbeSource(0),
                ProbeSample(self.now_ms, ((0, 0),), service_activity=activity(page(), reads, CALLS)),
            ),
            TaskSample("t", LoadSource(0), ProbeSample(self.now_ms, ((5, 0 if is_accepted else 5),))),
            TaskSample("t", AssertionSource(0), ProbeSample(self.now_ms, ((0, 0),), write_audit=status)),
        ]
        self.samples += samples
        self.services.on_samples(self.now_ms, self.state, "n1", samples)

    def replace_leader(self) -> None:
        self.services = SteadyStateEvaluator()
        self.services.on_samples(self.now_ms, self.state, "n1", self.samples)


def pauses(seconds: float, then: int = 5) -> Callable[[QueueDriver], int]:
    """Return the speed of a worker that does nothing under a fault, and for some seconds after it."""

    def speed(driver: QueueDriver) -> int:
        if not driver.activated_runs:
            return 1
        return then if driver.fault_seconds is None and driver.seconds_since_fault >= seconds else 0

    return speed


def seconds_after_faults(task: FinishedTask) -> float:
    return (task.ended_ms - max(run.ended_ms for run in task.runs)) / 1000


def test_a_task_whose_jobs_go_on_ends_with_its_verification() -> None:
    task = QueueDriver(pauses(0)).finish("t")
    assert task.verdict == "passed"
    assert isinstance(task.evaluation.assertions[0].reason, WritesVerified)
    assert seconds_after_faults(task) < 18


@pytest.mark.parametrize("has_new_leader", [False, True])
@pytest.mark.parametrize("step_count", [1, 2])
def test_stopped_jobs_fail_a_task_promptly_and_prevent_its_next_fault(step_count: int, has_new_leader: bool) -> None:
    driver = QueueDriver(pauses(1000), *(step(f"outage {number}") for number in range(step_count)))
    driver.pass_time(70)
    if has_new_leader:
        driver.replace_leader()
    task = driver.finish("t")
    reason = task.explanation.reasons[0]
    assert (task.verdict, len(driver.activated_runs)) == ("failed", 1)
    assert reason == NotRecovered(90, JobsNotFinishing("jobs", pytest.approx(110, abs=3), pytest.approx(100, abs=2)))
    assert task.evaluation.time_to_recovery_ms is None
    assert seconds_after_faults(task) < 103


def test_the_cell_of_stopped_jobs_has_stayed_broken() -> None:
    driver = QueueDriver(pauses(1000))
    driver.until(lambda: driver.seconds_since_fault > 1)
    record = TaskRecord("n1", "", (), (), TaskWithRuns(driver.state.tasks["t"], tuple(driver.state.runs_of("t"))))
    task = driver.finish("t")
    report = merge_report("n1", record, FanoutResult({}, {}), task, driver.now_ms)
    cell = judge_cell(CellPosition("shop", "redis", FaultKind.DOWN), task, report).judgment
    assert (cell.verdict, cell.outcome, cell.finding) == (
        "failed",
        CellOutcome.NOT_RECOVERED,
        CellFinding.STAYED_BROKEN,
    )
    (reported,) = report.diagnoses
    assert reported.diagnosis == JobsStopped("jobs", ("web",), pytest.approx(110, abs=3), pytest.approx(100, abs=2))
    assert "the loop that takes jobs or messages start again" in reported.advice


def test_the_next_fault_waits_until_jobs_finish_again() -> None:
    task = QueueDriver(pauses(40), step("first"), step("second")).finish("t")
    first, second = task.runs
    assert task.verdict == "passed"
    assert 45_000 <= second.active_ms - first.ended_ms < 55_000
    assert task.evaluation.time_to_recovery_ms == pytest.approx(40_000, abs=1500)


def test_the_reads_of_lost_jobs_do_not_delay_the_verdict() -> None:
    driver = QueueDriver(pauses(0), step("first"), step("second"))
    driver.until(lambda: bool(driver.activated_runs))
    driver.has_lost_jobs = True
    task = driver.finish("t")
    assert (task.verdict, task.explanation.category, len(task.runs)) == ("failed", ReasonCategory.ASSERTION, 2)
    assert seconds_after_faults(task) < 18


def test_jobs_that_return_just_after_the_time_to_recover_are_late() -> None:
    task = QueueDriver(pauses(95)).finish("t")
    assert (task.verdict, type(task.explanation.reasons[0])) == ("failed", RecoveredLate)


@pytest.mark.parametrize("working_seconds", [2, 12])
def test_a_few_jobs_after_the_fault_are_no_recovery(working_seconds: int) -> None:
    def speed(driver: QueueDriver) -> int:
        return (
            pauses(0, then=1)(driver)
            if driver.seconds_since_fault < working_seconds or not driver.activated_runs
            else 0
        )

    task = QueueDriver(speed).finish("t")
    assert (task.verdict, type(task.explanation.reasons[0])) == ("failed", NotRecovered)
    assert seconds_after_faults(task) < 105


def test_a_worker_that_runs_in_batches_passes() -> None:
    task = QueueDriver(lambda driver: 0 if driver.now_ms % 30_000 else 100, step("first"), step("second")).finish("t")
    assert task.verdict == "passed"


def test_a_backlog_that_never_drains_is_no_failure() -> None:
    task = QueueDriver(pauses(0, then=1)).finish("t")
    assert (task.verdict, task.evaluation.recovery_failure) == ("inconclusive", None)


def test_jobs_that_the_node_may_not_read_prove_nothing() -> None:
    driver = QueueDriver(pauses(1000))
    driver.until(lambda: bool(driver.activated_runs))
    driver.status = replace(driver.status, read_failure=SenderWithoutLease())
    assert driver.finish("t").verdict == "inconclusive"


def test_a_list_that_stops_growing_may_be_one_page() -> None:
    assert QueueDriver(pauses(1000), audit=WriteAuditSpec(read="http://shop/")).finish("t").verdict == "inconclusive"


def test_a_failover_lasts_until_jobs_finish_under_it() -> None:
    task = QueueDriver(lambda driver: 0 if 0 < (driver.fault_seconds or 0) < 30 else 5, FAILOVER).finish("t")
    (run,) = task.runs
    assert task.verdict == "passed"
    assert 34_000 < run.ended_ms - run.active_ms < 40_000


def test_the_jobs_that_a_worker_had_at_a_failover_are_no_recovery() -> None:
    task = QueueDriver(lambda driver: 0 if (driver.fault_seconds or 0) > 3 else 5, FAILOVER).finish("t")
    reason = task.explanation.reasons[0]
    assert task.verdict == "failed"
    assert isinstance(reason, NotRecoveredUnderFault)
    assert isinstance(reason.observation, JobsNotFinishing)


@pytest.mark.parametrize(("failure", "seconds"), [(None, 45), (FORBIDDEN, 10)])
def test_an_audit_that_never_sees_a_job_gets_no_fault(failure: ProbeFailure | None, seconds: int) -> None:
    driver = QueueDriver(lambda _: 0)
    driver.status = replace(driver.status, read_failure=failure)
    task = driver.finish("t")
    unseen = JobsNeverSeen("jobs", seconds + 1, seconds, 404, failure)
    assert (task.runs, task.explanation.category, task.explanation.reasons) == ((), ReasonCategory.UNKNOWN, (unseen,))


@pytest.mark.parametrize(("write_failure", "reason_type"), [(None, JobsNotFinishing), (FORBIDDEN, NoWriteConfirmed)])
def test_an_audit_that_worked_for_an_earlier_task_shows_an_unhealthy_system(
    write_failure: ProbeFailure | None, reason_type: type
) -> None:
    driver = QueueDriver(lambda _: 0)
    driver.last_done_ms = START_MS - 100_000
    driver.queue = [driver.last_done_ms]
    driver.write_failure = write_failure
    task = driver.finish("t")
    assert (task.runs, task.explanation.category) == ((), ReasonCategory.UNHEALTHY_BASELINE)
    assert isinstance(task.explanation.reasons[0], reason_type)
    assert task.ended_ms < START_MS + 15_000


def test_a_late_report_of_the_previous_round_is_ignored() -> None:
    driver = QueueDriver(pauses(0))
    late = replace(driver.status, confirmed=9, is_final=True, findings=LOST, task="previous")
    sample = TaskSample("t", AssertionSource(0), ProbeSample(driver.now_ms, ((0, 0),), write_audit=late))
    driver.services.on_samples(driver.now_ms, driver.state, "n1", [sample])
    assert driver.finish("t").verdict == "passed"


@pytest.mark.parametrize(("speed_after", "verdict"), [(1, "passed"), (0, "failed")])
def test_a_restart_waits_for_no_job_but_passes_only_if_jobs_finish_afterward(speed_after: int, verdict: str) -> None:
    driver = QueueDriver(
        lambda driver: speed_after if driver.activated_runs else 0,
        audit=replace(AUDIT, allow=["lost"]),
        steady_state=(),
        consents=("restartService",),
    )
    driver.write_failure = FORBIDDEN
    driver.until(lambda: bool(driver.activated_runs), seconds=3)
    driver.pass_time(5)
    driver.write_failure = None
    task = driver.finish("t")
    assert task.verdict == verdict
    assert (task.evaluation.assertions[0].reason == JobsFinishAgain("jobs")) == (verdict == "passed")
