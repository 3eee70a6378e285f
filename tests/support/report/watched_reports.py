"""Reports of a task whose service, callers, checks and audits a test describes second by second."""

from collections.abc import Callable, Mapping, Sequence

from msgspec.structs import replace

from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.common.records.record import pack
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.measurements.probe_failures import ProbeFailure
from raftchaos.node.fanout import FanoutResult
from raftchaos.node.observation.report_collector import merge_report
from raftchaos.probes.results.service_activity import RouteActivity, ServiceActivity
from raftchaos.probes.spec.resolved import ResolvedProbe
from raftchaos.verdicts.assembly.summarizing import full_summary
from raftchaos.verdicts.evaluation.samples import ProbeSample, ProbeSource, TaskSample
from raftchaos.verdicts.evaluation.verdict import conclude
from raftchaos.verdicts.results.report import TaskReport
from raftchaos.verdicts.task_records.task_history import TaskRecord, TaskWithRuns, build_record
from tests.support.report.experiment_reports import START_MS, task

FAULT_SECONDS = 10
Script = Callable[[int], ProbeSample]
"""Returns the sample of the second that begins so many seconds after the start of the fault."""
CHECK = ResolvedProbe("check", "http", {"url": "https://shop.example/"}, {})


def service_probe(service: str, dependency: str, role: str | None = None) -> ResolvedProbe:
    parameters = {"service": service, "dependency": dependency} | ({"role": role} if role else {})
    return ResolvedProbe(f"{role or 'service'} {service}", "service", parameters, {})


def serves(usual: int = 10, **under_fault: int) -> Script:
    """Return the script of a service with `usual` good requests a second. With 0, its requests cannot be read."""

    def sample(second: int) -> ProbeSample:
        fields = under_fault if under_fault and 0 <= second < FAULT_SECONDS else {"good": usual, "slowest_ms": 5}
        routes = (RouteActivity("GET /", **fields),) if usual else ()  # type: ignore[arg-type]
        activity = ServiceActivity(processes=1, lasting_processes=1, routes=routes)
        return ProbeSample(START_MS + 1000 * (second + 1), ((0, 0),), service_activity=activity)

    return sample


def checks(under_fault: ProbeFailure | None = None) -> Script:
    """Return the script of a check."""

    def sample(second: int) -> ProbeSample:
        failure = under_fault if 0 <= second < FAULT_SECONDS else None
        return ProbeSample(START_MS + 1000 * second, ((1, int(failure is not None)),), failure, duration_ms=20)

    return sample


def watched_task(probes: Sequence[ResolvedProbe]) -> TaskWithRuns:
    """Return a task with one fault of `FAULT_SECONDS`."""
    watched = task("watched", tuple(probes))
    times_ms = {"granted_ms": START_MS, "active_ms": START_MS, "ended_ms": START_MS + 1000 * FAULT_SECONDS}
    run = Run(RunId(watched.id, 1, 0, "node-1", 1), RunStatus.SUCCEEDED, "node-1", **times_ms)  # type: ignore[arg-type]
    return TaskWithRuns(watched, (replace(run, duration_seconds=FAULT_SECONDS),))


def samples_of(watched: TaskWithRuns, scripts: Mapping[int, Script], seconds: int = 20) -> list[TaskSample]:
    """Return the samples of the probes with these indexes, from 30 s before the fault on."""
    return [
        TaskSample(watched.task.id, ProbeSource(index), script(second))
        for index, script in scripts.items()
        for second in range(-30, seconds)
    ]


def merged(watched: TaskWithRuns, records: Sequence[TaskRecord], seconds: int = 20) -> tuple[FinishedTask, TaskReport]:
    """Return the summary and the report of a task that ends so many seconds after the start of its fault."""
    ended_ms = START_MS + 1000 * seconds
    progress = Progress(watched.task, list(watched.runs))
    summary = full_summary(progress, conclude(progress, Evaluation()), Evaluation(), ended_ms)
    responses = FanoutResult({record.node: pack(record) for record in records[1:]}, {})
    return summary, merge_report(records[0].node, records[0], responses, summary, ended_ms)


def watched_report(*watchers: tuple[ResolvedProbe, Script], seconds: int = 20) -> tuple[FinishedTask, TaskReport]:
    """Return the summary and the report of a task on one node."""
    watched = watched_task([probe for probe, _ in watchers])
    samples = samples_of(watched, dict(enumerate(script for _, script in watchers)), seconds)
    return merged(watched, [build_record("node-1", "1", watched, START_MS + 1000 * seconds, samples, {})], seconds)
