"""Sample reports of experiments on a shop, assembled from the records of three nodes as a peer does."""

import random
from collections.abc import Iterable
from functools import cache

import msgspec
from msgspec.structs import replace

from raftchaos.analytics.results.views import Anomaly, AnomalyType
from raftchaos.cluster.state import run_reasons, task_summary
from raftchaos.cluster.state.evaluation import BreachLocation, Evaluation, StoredAssertionResult
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.tasks import Task
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.common.node_selection import TargetRule
from raftchaos.common.records.record import pack
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.experiments.reasons.assertions import SuccessRate
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.observations import FailedChecks, FailedRequests, ProbeCouldNotRun, TooManyErrors
from raftchaos.experiments.reasons.steady_state import ClientRequestCount
from raftchaos.experiments.resolved import AssertionKind, ResolvedOrchestration, SafetyLimits
from raftchaos.experiments.statuses import CoordinationMode, ReasonCategory, TaskStatus
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep
from raftchaos.leader.planning.ending import summarize
from raftchaos.measurements.probe_failures import UnexpectedStatus
from raftchaos.node.fanout import FanoutResult
from raftchaos.node.observation.report_collector import merge_report
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.evaluation.samples import ProbeSample, ProbeSource, TaskSample
from raftchaos.verdicts.results.report import TaskReport
from raftchaos.verdicts.task_records.client_traffic import TrafficSecond, TrafficSelector
from raftchaos.verdicts.task_records.task_history import TaskRecord, TaskWithRuns, build_record
from tests.support.probe_results import RESOLVER_DOWN, STATUS_503

START_MS = 1_789_000_000_000
"""The time at which the first fault was injected."""
FAULTS = (
    ResolvedFault("latency", {"proxy": ["payments"], "latencyMs": 300.0, "jitterMs": 50.0}),
    ResolvedFault("http_error", {"proxy": ["payments"], "statusCode": 503, "probability": 0.3}),
)
STEADY_STATE = (
    ResolvedProbe("few requests fail", "traffic", {}, {"maxErrorRate": 0.01}),
    ResolvedProbe(
        "checkout answers", "http", {"url": "http://127.0.0.1:8080/"}, {"status": [200], "maxLatencyMs": 800.0}
    ),
)


@cache
def passed_report(name: str = "checkout-bears-slow-payments") -> TaskReport:
    """Return a report in which the shop tolerated both faults."""
    return _report(name)


def passed_report_with(probe: ResolvedProbe) -> TaskReport:
    """Return a passed report whose steady state has only the given probe."""
    return _report("other", probes=(probe,))


@cache
def failed_report(name: str = "checkout-bears-failing-payments") -> TaskReport:
    """Return a report of a task that was aborted by errors in its second step. One node is unreachable."""
    return _report(name, breached=True)


def report_with_assertions(**held: bool | None) -> TaskReport:
    """Return a report with a healthy steady state, the given assertion results, and an anomaly on node-2."""
    outcomes = tuple(
        StoredAssertionResult(name, AssertionKind.MIN_SUCCESS_RATE, SuccessRate(name, 60, 0.5, 0.9), result)
        for name, result in held.items()
    )
    metric = 'error_ratio{endpoint="GET /cart"}'
    at = START_MS / 1000
    anomaly = Anomaly("id", AnomalyType.HIGH_ERROR_RATE, metric, at, at, 0.5, expected=False, nodes=("node-2",))
    return replace(_report("asserted", evaluation=Evaluation(assertions=outcomes)), anomalies=(anomaly,))


def inconclusive_report() -> TaskReport:
    """Return a report in which the service's health is unknown because a probe could not run."""
    return _report(
        "no-answer", evaluation=Evaluation(inconclusive_reason=ProbeCouldNotRun("checkout answers", "node-3", 1))
    )


def report_without_records() -> TaskReport:
    """Return the report of a task of which no node has a record anymore."""
    ended_ms, summary = _finish_task(task("long-ago"), 30, Evaluation())
    return merge_report("node-1", None, FanoutResult({"node-2": b""}, {}), summary, ended_ms)


def unhealthy_baseline_report() -> TaskReport:
    """Return a report in which the service was unhealthy before the first fault."""
    errors = TooManyErrors(FailedChecks("checkout answers", 3, 3, STATUS_503), 0.05)
    explanation = Explanation.of(ReasonCategory.UNHEALTHY_BASELINE, errors)
    aborted_task = replace(task("not-well"), started_ms=0, final_status=TaskStatus.ABORTED, explanation=explanation)
    ended_ms, summary = _finish_task(aborted_task, 30, Evaluation())
    local_record = _node_record("node-1", TaskWithRuns(aborted_task, ()), ended_ms, breached=False)
    return merge_report("node-1", local_record, FanoutResult({}, {}), summary, ended_ms)


def task(name: str, probes: tuple[ResolvedProbe, ...] = STEADY_STATE) -> Task:
    """Return a task with two steps of 30 seconds on two nodes."""
    experiment = ResolvedOrchestration(
        name=name,
        mode=CoordinationMode.PARALLEL,
        targets=TargetRule(names=("node-1", "node-2")),
        steps=(
            ResolvedStep("slow payments", "latency", FAULTS[:1], 30.0),
            ResolvedStep("failing payments", "http_error", FAULTS[1:], 30.0),
        ),
        limits=SafetyLimits(),
        deadline_seconds=600.0,
        seed=17,
        description="Do customers get through the checkout when the payment service is slow, or fails?",
        steady_state=probes,
    )
    return Task(
        id=f"{name}-1a2b3c4d",
        orchestration=experiment,
        targets=("node-1", "node-2"),
        max_nodes=2,
        submitted_ms=START_MS - 4000,
        deadline_ms=START_MS + 600_000,
        status=TaskStatus.RECOVERING,
        started_ms=START_MS,
    )


def _runs(finished_task: Task, last_step_seconds: int) -> tuple[Run, ...]:
    if not finished_task.started_ms:
        return ()
    return tuple(
        _run(finished_task.id, step, node, last_step_seconds) for step in (0, 1) for node in finished_task.targets
    )


def _finish_task(
    finished_task: Task, last_step_seconds: int, evaluation: Evaluation
) -> tuple[int, task_summary.FinishedTask]:
    """Return the end time and the summary of a task."""
    ended_ms = START_MS + (44 + last_step_seconds) * 1000
    progress = Progress(finished_task, list(_runs(finished_task, last_step_seconds)))
    return ended_ms, task_summary.decode_summary(pack(summarize(progress, evaluation, ended_ms)))


def _report(
    name: str,
    *,
    breached: bool = False,
    probes: tuple[ResolvedProbe, ...] = STEADY_STATE,
    # The default is immutable, so it can be shared.
    evaluation: Evaluation = Evaluation(time_to_recovery_ms=1400, client_summary=ClientRequestCount(6000, 0)),  # noqa: B008
) -> TaskReport:
    finished_task = task(name, probes)
    last_step_seconds = 12 if breached else 30
    if breached:
        errors = TooManyErrors(FailedRequests("few requests fail", 1200, 144), 0.01)
        finished_task = replace(
            finished_task,
            final_status=TaskStatus.ABORTED,
            explanation=Explanation.of(ReasonCategory.STEADY_STATE, errors),
        )
        evaluation = replace(
            evaluation, client_summary=ClientRequestCount(4200, 126), breach=BreachLocation(1, START_MS + 34_700, 700)
        )
    ended_ms, summary = _finish_task(finished_task, last_step_seconds, evaluation)
    record_request = TaskWithRuns(finished_task, _runs(finished_task, last_step_seconds))
    records = {node: _node_record(node, record_request, ended_ms, breached) for node in ("node-1", "node-2", "node-3")}
    unreachable = {"node-2": "it did not answer within 8 s"} if breached else {}
    answers = {
        node: pack(node_record) for node, node_record in records.items() if node != "node-1" and node not in unreachable
    }
    return merge_report("node-1", records["node-1"], FanoutResult(answers, unreachable), summary, ended_ms)


def _run(task: str, step: int, node: str, last_step_seconds: int) -> Run:
    """Return one run. If the second step lasts less than 30 seconds, it was interrupted by a breach."""
    is_interrupted = step == 1 and last_step_seconds < 30
    start_ms = START_MS + step * 30_000
    affected = 1500 if step == 0 else 180
    return Run(
        RunId(task, 1, step, node, 1),
        RunStatus.INTERRUPTED if is_interrupted else RunStatus.SUCCEEDED,
        node,
        1,
        (f"proxy:payments@{node}",),
        start_ms,
        0,
        start_ms,
        start_ms + 20,
        start_ms + (last_step_seconds if step else 30) * 1000,
        30.0,
        run_reasons.STEADY_STATE_BREACHED if is_interrupted else "",
        ({"affected": affected, "requests": 1500},),
    )


def _node_record(node: str, record_request: TaskWithRuns, ended_ms: int, breached: bool) -> TaskRecord:
    rng = random.Random(node)
    seconds = range(START_MS - 60_000, ended_ms, 1000)
    traffic = [_traffic_second(rng, at, breached) for at in seconds if node != "node-3"]
    samples = [
        TaskSample(
            record_request.task.id,
            ProbeSource(0),
            ProbeSample(second.at_ms + 2000, ((second.requests, second.failed),)),
        )
        for second in traffic
        if record_request.task.orchestration.steady_state
    ]
    if node == "node-3" and record_request.task.orchestration.steady_state:
        samples += [
            TaskSample(record_request.task.id, ProbeSource(1), sample) for sample in _probe_samples(seconds, breached)
        ]
    return build_record(node, "0.2.0", record_request, ended_ms, samples, {TrafficSelector(): traffic})


def _traffic_second(rng: random.Random, at_ms: int, breached: bool) -> TrafficSecond:
    elapsed_seconds = (at_ms - START_MS) / 1000
    slow = 0 <= elapsed_seconds < 30
    failing = breached and 30 <= elapsed_seconds < 42
    latencies = LogHistogram()
    requests = round(rng.gauss(50, 4))
    failed = sum(rng.random() < 0.12 for _ in range(requests)) if failing else 0
    for _ in range(requests):
        latencies.add(rng.lognormvariate(3.2, 0.35) + (rng.uniform(250, 350) if slow else 0))
    return TrafficSecond(at_ms, requests, failed, msgspec.msgpack.encode(latencies.pack()))


def _probe_samples(seconds: Iterable[int], breached: bool) -> Iterable[ProbeSample]:
    for at_ms in seconds:
        elapsed_seconds = (at_ms - START_MS) / 1000
        if elapsed_seconds < -4:
            continue
        if breached and elapsed_seconds in (35, 36):
            yield ProbeSample(at_ms, ((1, 1),), UnexpectedStatus(502, ("200",)), duration_ms=4)
        elif elapsed_seconds == 50:
            yield ProbeSample(at_ms, ((0, 0),), RESOLVER_DOWN)
        else:
            yield ProbeSample(at_ms, ((1, 0),), duration_ms=25)
