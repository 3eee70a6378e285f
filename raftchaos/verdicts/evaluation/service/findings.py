"""The consequences of the judgments for a task. The faults get no blame if something else may explain a failure."""

from collections.abc import Collection, Iterable
from functools import reduce
from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.state.damage import MAX_DAMAGED_INSTANCES
from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.execution import ExecutionState
from raftchaos.cluster.state.tasks import Task
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.service import (
    ServiceCause,
    ServiceFinding,
    ServiceResult,
    Suspect,
    WatcherFinding,
    incident_of,
)
from raftchaos.experiments.reasons.steady_state import Confounded
from raftchaos.experiments.statuses import ReasonCategory
from raftchaos.verdicts.evaluation.causes.confounders import find_confounder
from raftchaos.verdicts.evaluation.service import pod_causes
from raftchaos.verdicts.evaluation.service.judge import Judgment
from raftchaos.verdicts.evaluation.service.series import ServiceSeries, worst_finding

_MIN_WITNESSED_SHARE: Final = 0.25
"""The share of a service's unread traffic that its callers must make. The two ends may split messages differently."""


def find_service_failure(state: ExecutionState, task: Task, all_series: Iterable[ServiceSeries]) -> Explanation | None:
    """Return why a task must end because a `service` probe has seen a failure under its faults, or None."""
    for series in all_series:
        for judgment in series.failed_judgments():
            assert judgment.failure is not None
            if confounded := _confound(state, task, judgment.failure, judgment.failed_at_ms):
                return Explanation.of(ReasonCategory.UNKNOWN, confounded)
            return Explanation.of(ReasonCategory.STEADY_STATE, judgment.failure)
    return None


def with_service_finding(
    evaluation: Evaluation, state: ExecutionState, task: Task, all_series: Collection[ServiceSeries], now_ms: int
) -> Evaluation:
    """Add the worst finding of the `service` probes. A failure that is stored already outlives its records."""
    tested = [series for series in all_series if series.probe.watch_role is None]
    if not tested:
        return evaluation
    watchers = [series for series in all_series if series.probe.watch_role is not None]
    judgments = {
        _finding_of(series, judgment, all_series): judgment
        for series in (*tested, *watchers)
        for judgment in series.judgments()
    }
    own_finding = worst_finding([finding for finding in judgments if not isinstance(finding, WatcherFinding)])
    finding = worst_finding([own_finding, *judgments])
    judgment = judgments[finding]
    if finding is not own_finding:  # These facts concern the link that got the fault.
        finding = replace(
            finding, has_unchecked_work=own_finding.has_unchecked_work, only_listens=own_finding.only_listens
        )
        finding = pod_causes.with_incident_behind(finding, incident_of(own_finding))
    damage = [instance_damage for series in (*tested, *watchers) for instance_damage in series.damage()]
    own_series = next(series for series in tested if series.probe.name == own_finding.probe)
    evaluation = replace(
        evaluation,
        damage=tuple(damage[:MAX_DAMAGED_INSTANCES]),
        service_requests=_count_requests(task, own_series),
        service_wait_ms=_longest_wait_ms(task, own_series),
        connects_for_each_call=judgments[own_finding].connects_for_each_call,
        is_dependency_failing=own_series.is_dependency_failing(),
    )
    stored = task.evaluation.service_finding
    if stored is not None and stored.is_failure and not finding.is_failure:
        return replace(evaluation, service_finding=stored, service_suspect=task.evaluation.service_suspect)
    at_ms = judgment.failed_at_ms or now_ms
    if finding.is_failure and (confounded := _confound(state, task, finding, at_ms)):
        return replace(
            evaluation,
            inconclusive_reason=evaluation.inconclusive_reason or confounded,
            service_finding=replace(finding, result=ServiceResult.UNKNOWN, is_failure=False),
        )
    suspect = judgment.suspect if finding.cause is judgment.finding.cause else None
    suspects = {each.suspect for series in tested for each in series.judgments()}
    if suspect is Suspect.IDLE_LINK and len(suspects) > 1:
        suspect = None  # The link is in use if any instance calls it.
    return replace(evaluation, service_finding=finding, service_suspect=suspect)


def with_later_exits(stored: ServiceFinding, latest: ServiceFinding | None) -> ServiceFinding:
    """Return a finding from before the end of a redirect, with the crash and the restarts that this end has caused."""
    if latest is None:
        return stored
    finding = worst_finding([stored, latest]) if latest.cause is ServiceCause.CRASHED else stored
    return replace(finding, restarts=max(stored.restarts, latest.restarts))


def _longest_wait_ms(task: Task, series: ServiceSeries) -> int | None:
    """Return the longest wait at any instance, including one that only an earlier leader has seen."""
    waits_ms = (task.evaluation.service_wait_ms, *(judgment.longest_wait_ms for judgment in series.judgments()))
    return max((wait_ms for wait_ms in waits_ms if wait_ms is not None), default=None)


def _count_requests(task: Task, series: ServiceSeries) -> RequestCounts:
    """Return the requests to all instances, or the stored counts if a new leader has fewer records."""
    requests = reduce(RequestCounts.plus, (judgment.requests for judgment in series.judgments()))
    return max(requests, task.evaluation.service_requests, key=lambda counts: counts.total)


def _finding_of(series: ServiceSeries, judgment: Judgment, all_series: Collection[ServiceSeries]) -> ServiceFinding:
    """Return an instance's finding, unless that is a pass for clients whom nobody has heard."""
    finding = judgment.finding
    doubt = judgment.without_witness
    if doubt is None or finding.is_failure or _has_callers_as_witnesses(series, all_series, frozenset()):
        return finding
    # A caller's own clients do not decide whether the tested service can be judged.
    is_pass = finding.result is not ServiceResult.UNKNOWN and series.probe.watch_role is None
    return doubt if doubt.is_failure or is_pass else finding


def _has_callers_as_witnesses(
    series: ServiceSeries, all_series: Collection[ServiceSeries], visited: frozenset[ServiceSeries]
) -> bool:
    """Return whether a fair share of a service's clients are watched callers that show how their own clients fare."""
    service = series.probe.watched_service
    witnessed_messages = 0
    for caller in all_series:
        if caller in visited or (caller.probe.watch_role, caller.probe.watched_dependency) != ("caller", service):
            continue
        has_witnesses = _has_callers_as_witnesses(caller, all_series, visited | {caller})
        for judgment in caller.judgments():
            if has_witnesses or judgment.serves_requests or judgment.without_witness is None:
                witnessed_messages += judgment.dependency_messages
    return witnessed_messages > _MIN_WITNESSED_SHARE * sum(each.unread_messages for each in series.judgments())


def _confound(state: ExecutionState, task: Task, failure: ServiceFinding, at_ms: int) -> Confounded | None:
    """Return a failure with another possible cause since the start of the last fault before `at_ms`, or None."""
    runs = [run for run in state.runs_of(task.id) if 0 < run.active_ms <= at_ms]
    since_ms = max((run.active_ms for run in runs), default=task.started_ms)
    last_runs = [run for run in runs if run.active_ms == since_ms]
    confounder = find_confounder(state, task, last_runs, since_ms, at_ms, probe_names=failure.probe_names())
    return None if confounder is None else Confounded(failure, confounder)
