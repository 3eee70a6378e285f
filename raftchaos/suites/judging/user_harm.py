"""Reads from a task's timeline the harm that the users met: the requests of one watcher, never a sum over hops.

The users are nearest to the outermost service whose requests could be read. If a caller in front of it could not be
read, the experiment's own requests stand for them. Those also count if they show harm that the service did not see.
"""

from collections.abc import Iterable, Sequence
from functools import reduce
from typing import NamedTuple

from msgspec.structs import replace

from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.experiments.reasons.redirect import RedirectErrorsIgnored
from raftchaos.experiments.reasons.service import LOSS_CAUSES, ServiceCause, ServiceFinding
from raftchaos.probes.spec.resolved import SourcePolicy
from raftchaos.verdicts.results.report import TaskReport
from raftchaos.verdicts.results.timeline import WatcherRole, WatcherSeries


class UserHarm(NamedTuple):
    """The requests since the first fault, and where they were counted."""

    requests: RequestCounts | None = None
    longest_wait_ms: int | None = None
    service: str | None = None
    """The service that got the requests, or None if the experiment has counted its own."""
    are_own_requests: bool = False


def measure_harm(tested_service: str, summary: FinishedTask, report: TaskReport) -> UserHarm:
    """Return what the faults of a finished task have cost the users."""
    finding = summary.evaluation.service_finding
    if finding is not None and finding.cause in LOSS_CAUSES:
        return _of_replacement(tested_service, finding)
    watchers = report.timeline.watchers if report.timeline else ()
    callers = [series for series in watchers if series.role is WatcherRole.CALLER]
    seen = [_add_up([series], series.service) for series in callers]
    seen.append(_at_tested_service(tested_service, watchers, summary, report))
    readable = [harm for harm in seen if harm.requests is not None]
    readable_services = {harm.service for harm in readable}
    outermost = [harm for harm in readable if readable_services.isdisjoint(_callers_of(harm.service, callers))]
    front = max(outermost or readable, key=_severity, default=None)
    own = _of_own_requests(watchers, report, may_ask_instances=front is None or front.service == tested_service)
    if front is None:
        return own
    is_behind_unread_caller = bool(outermost and _callers_of(front.service, callers))
    if own.requests is not None and (is_behind_unread_caller or _severity(own).bad > _severity(front).bad):
        return own
    return front._replace(longest_wait_ms=_longest([front.longest_wait_ms, own.longest_wait_ms]))


def _of_replacement(tested_service: str, finding: ServiceFinding) -> UserHarm:
    """Return the requests that an eviction or a rollout has cost. No timeline has the calls that reached no pod."""
    requests = RequestCounts(finding.total, finding.count)
    if finding.cause is ServiceCause.CHECKS_LOST:
        return UserHarm(requests, are_own_requests=True)
    return UserHarm(requests, service=tested_service if finding.cause is ServiceCause.CALLS_LOST else finding.subject)


def user_watchers(report: TaskReport, counted_at: str | None) -> list[WatcherSeries]:
    """Return the watchers whose requests `measure_harm` has counted at a service, or else the experiment's own."""
    watchers = report.timeline.watchers if report.timeline else ()
    if counted_at is None:
        return _own_senders(watchers, report, may_ask_instances=True)
    if callers := [series for series in watchers if series.role is WatcherRole.CALLER and series.service == counted_at]:
        return callers[:1]
    tested = [series for series in watchers if series.role is WatcherRole.TESTED]
    tested.sort(key=lambda series: _severity(_add_up([series], counted_at)))
    return [*tested[-1:], *(series for series in watchers if series.role is WatcherRole.OTHER_INSTANCES)]


def job_watchers(report: TaskReport) -> list[WatcherSeries]:
    """Return the audits that have followed their jobs. Without a `service` probe, an audit only reads at the end."""
    watchers = report.timeline.watchers if report.timeline else ()
    follows_jobs = any(series.service is not None for series in watchers)
    return [series for series in watchers if series.role is WatcherRole.AUDIT and follows_jobs]


class _Severity(NamedTuple):
    bad: int
    total: int


def _severity(harm: UserHarm) -> _Severity:
    requests = harm.requests or RequestCounts()
    return _Severity(requests.bad, requests.total)


def _callers_of(service: str | None, callers: Sequence[WatcherSeries]) -> set[str | None]:
    """Return the other watched services from which calls lead to a service, directly or not."""
    reached = {service}
    while new := {series.service for series in callers if series.dependency in reached} - reached:
        reached |= new
    return reached - {service}


def _at_tested_service(
    name: str, watchers: Sequence[WatcherSeries], summary: FinishedTask, report: TaskReport
) -> UserHarm:
    """Return the requests to all instances. The leader's totals stand in for the records of nodes that were lost."""
    tested = [series for series in watchers if series.role is WatcherRole.TESTED]
    harm = max((_add_up([series], name) for series in tested), key=_severity, default=UserHarm())
    observed = report.task.service.observed if report.task.service else None
    if observed and observed.requests and observed.requests.total > _severity(harm).total:
        harm = UserHarm(observed.requests, summary.evaluation.service_wait_ms, name)
    others = _add_up([series for series in watchers if series.role is WatcherRole.OTHER_INSTANCES], name)
    return _sum([harm, others], name)


def _own_senders(
    watchers: Sequence[WatcherSeries], report: TaskReport, *, may_ask_instances: bool
) -> list[WatcherSeries]:
    """Return the checks and loads. Those that ask the affected instance itself are the last resort."""
    probes = report.experiment.steady_state if report.experiment else ()
    instance_checks = {probe.name for probe in probes if probe.source_nodes is SourcePolicy.TARGETS}
    senders = [series for series in watchers if series.request is not None]
    outside = [
        series for series in senders if series.role is not WatcherRole.CHECK or series.name not in instance_checks
    ]
    return outside or (senders if may_ask_instances else [])


def _of_own_requests(watchers: Sequence[WatcherSeries], report: TaskReport, *, may_ask_instances: bool) -> UserHarm:
    harm = _add_up(_own_senders(watchers, report, may_ask_instances=may_ask_instances), None)
    if harm.requests is None:
        return UserHarm()
    ignored = sum(reason.facts["atEnd"] for reason in report.task.reasons if reason.is_of(RedirectErrorsIgnored))
    requests = replace(harm.requests, failed=max(0, harm.requests.failed - ignored))
    return harm._replace(requests=requests, are_own_requests=True)


def _add_up(watchers: Iterable[WatcherSeries], service: str | None) -> UserHarm:
    parts = [UserHarm(series.requests_since_fault, series.longest_wait_since_fault_ms) for series in watchers]
    return _sum(parts, service)


def _sum(parts: Sequence[UserHarm], service: str | None) -> UserHarm:
    requests = reduce(RequestCounts.plus, (part.requests for part in parts if part.requests), RequestCounts())
    return UserHarm(requests if requests.total else None, _longest(part.longest_wait_ms for part in parts), service)


def _longest(waits_ms: Iterable[int | None]) -> int | None:
    return max((wait_ms for wait_ms in waits_ms if wait_ms is not None), default=None)
