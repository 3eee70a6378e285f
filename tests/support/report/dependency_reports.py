"""Reports of an experiment as `init` writes it: one HTTP probe of a service, and a fault at its database."""

from typing import NamedTuple

from msgspec.structs import replace

from raftchaos.cluster.state.dependency_calls import DependencyUse, StoredDependencyCalls
from raftchaos.cluster.state.evaluation import BreachLocation, Evaluation
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.runs import Run
from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.observations import FailedChecks, OutageTooLong
from raftchaos.experiments.reasons.steady_state import NotRecovered
from raftchaos.experiments.statuses import ReasonCategory, TaskStatus
from raftchaos.faults.spec.resolved import ResolvedFault, ResolvedStep
from raftchaos.measurements.call_units import CallUnit
from raftchaos.measurements.probe_failures import ProbeFailure
from raftchaos.node.fanout import FanoutResult
from raftchaos.node.observation.report_collector import merge_report
from raftchaos.probes.spec.resolved import ProbePhase, ResolvedProbe
from raftchaos.verdicts.assembly.summarizing import full_summary
from raftchaos.verdicts.evaluation.samples import ProbeSample, ProbeSource, TaskSample
from raftchaos.verdicts.evaluation.verdict import conclude
from raftchaos.verdicts.results.report import TASK_PERIODS, TaskReport
from raftchaos.verdicts.task_records.task_history import RecordedOperation, TaskWithRuns, build_record
from tests.support.report.experiment_reports import START_MS, task

CHECKS_PER_PHASE = 10
RECOVERY_SECONDS = 5.0
_PHASE_MS = 1000 * CHECKS_PER_PHASE
_PROBE = ResolvedProbe("issues", "http", {"url": "http://127.0.0.1:3000/issues?token=secret"}, {"maxLatencyMs": 1000.0})


class Check(NamedTuple):
    """The result of every check in one phase."""

    failure: ProbeFailure | None = None
    duration_ms: int = 50


class Queries(NamedTuple):
    """The queries to the database in one phase."""

    requests: int = 450
    failed: int = 0
    latency_ms: float = 1.0
    undelayed: int = 0
    """The number of the queries that took a millisecond instead of `latency_ms`."""
    held: int = 0
    """The number of the queries that were answered only when the fault ended."""


_HEALTHY_CHECK = Check()
_HEALTHY_QUERIES = Queries()


def database_report(
    under_faults: Check,
    afterward: Check = _HEALTHY_CHECK,
    *,
    queries_under_faults: Queries = _HEALTHY_QUERIES,
    queries_afterward: Queries = _HEALTHY_QUERIES,
    calls_per_request: float | None = None,
    use: DependencyUse = DependencyUse.USED,
    proxy_address: str = "127.0.0.1:15432",
    is_node_missing: bool = False,
    outcome: Evaluation | None = None,
) -> TaskReport:
    """Return the report of a failed task. The service has not recovered if `afterward` is a failure.

    With an `outcome`, the task runs to its end with that evaluation, and the probe may fail during the fault.
    """
    step = ResolvedStep("slow", "latency", (ResolvedFault("latency", {"proxy": ["db"], "latencyMs": 200.0}),), 30.0)
    outage = OutageTooLong(FailedChecks(_PROBE.name, 6, 6, under_faults.failure), 6000)
    calls = StoredDependencyCalls(_PROBE.name, False, "db", use, calls_per_request, 2.0, True)
    evaluation = Evaluation(
        breach=BreachLocation(0, START_MS, 0),
        recovery_failure=NotRecovered(60.0, outage) if afterward.failure else None,
        dependency_calls=(calls,) if calls_per_request or use is not DependencyUse.USED else (),
    )
    template = task("database", (_PROBE,))
    failed_task = replace(
        template,
        orchestration=replace(template.orchestration, steps=(step,), description=""),
        final_status=TaskStatus.ABORTED,
        explanation=Explanation.of(ReasonCategory.STEADY_STATE, outage),
        evaluation=evaluation,
    )
    if outcome is not None:
        evaluation = outcome
        probe = replace(_PROBE, during=(ProbePhase.BEFORE, ProbePhase.AFTER))
        experiment = replace(
            failed_task.orchestration, steady_state=(probe,), recovery_timeout_seconds=RECOVERY_SECONDS
        )
        failed_task = replace(template, orchestration=experiment, evaluation=outcome)
    status = RunStatus.INTERRUPTED if outcome is None else RunStatus.SUCCEEDED
    run_id = RunId(failed_task.id, 1, 0, "node-1", 1)
    run = Run(run_id, status, "node-1", granted_ms=START_MS, active_ms=START_MS, ended_ms=START_MS + _PHASE_MS)
    ended_ms = START_MS + 2 * _PHASE_MS
    samples = [
        TaskSample(failed_task.id, ProbeSource(0), _sample(at_ms, check))
        for phase, check in enumerate((_HEALTHY_CHECK, under_faults, afterward), start=-1)
        for at_ms in range(START_MS + phase * _PHASE_MS, START_MS + (phase + 1) * _PHASE_MS, 1000)
    ]
    record = build_record(
        "node-1", "1", TaskWithRuns(failed_task, (run,)), ended_ms, samples, {}, listen_addresses={"db": proxy_address}
    )
    all_queries = (_HEALTHY_QUERIES, queries_under_faults, queries_afterward)
    proxy_calls = tuple(
        RecordedOperation(period, "db", CallUnit.QUERIES, queries.requests, queries.failed, _latencies(queries))
        for period, queries in zip(TASK_PERIODS, all_queries, strict=True)
        if queries.requests
    )
    progress = Progress(failed_task, [run])
    summary = full_summary(progress, conclude(progress, evaluation), evaluation, ended_ms)
    responses = FanoutResult({}, {"node-2": "it did not answer"} if is_node_missing else {})
    return merge_report("node-1", replace(record, proxy_calls=proxy_calls), responses, summary, ended_ms)


def _sample(at_ms: int, check: Check) -> ProbeSample:
    return ProbeSample(at_ms, ((1, 1 if check.failure else 0),), check.failure, duration_ms=check.duration_ms)


def _latencies(queries: Queries) -> tuple[int, ...]:
    latencies = LogHistogram()
    for index in range(queries.requests - queries.failed - queries.held):
        latencies.add(1.0 if index < queries.undelayed else queries.latency_ms)
    for _ in range(queries.held):
        latencies.add(_PHASE_MS)
    return tuple(latencies.pack())
