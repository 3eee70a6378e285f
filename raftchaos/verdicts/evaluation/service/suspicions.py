"""Clears a service of the suspicion that its work has stopped, if its clients account for the missing traffic."""

from collections.abc import Sequence

from raftchaos.cluster.state.damage import StoppedWork
from raftchaos.experiments.reasons.service import ServiceCause
from raftchaos.probes.results.service_activity import LinkRole
from raftchaos.verdicts.evaluation.service import answers, unread_clients, work
from raftchaos.verdicts.evaluation.service.baseline import Baseline
from raftchaos.verdicts.evaluation.service.records import (
    RECENT_MS,
    SECOND_MS,
    Expectations,
    FaultPeriod,
    Recovery,
    Second,
    between,
)


def is_suspicion_cleared(
    work_part: Recovery,
    seconds: Sequence[Second],
    baseline: Baseline,
    fault: FaultPeriod,
    since_ms: int,
    expectations: Expectations,
) -> bool:
    """Return whether the traffic that has stopped is that of clients, and those who still come are served well."""
    if work_part.objection is None or work_part.objection.cause is not ServiceCause.WORK_NOT_SEEN:
        return False
    stopped = [defect for defect in work_part.damage if isinstance(defect, StoppedWork)]
    if ports := {defect.port for defect in stopped if defect.role is LinkRole.CLIENTS and not defect.is_sent}:
        # A check says nothing about the clients of a second port, such as the workers of a scheduler.
        is_only_port = len(ports) == 1 and ports == unread_clients.find_ports(seconds, baseline)
        serves_others = answers.serves_requests(baseline.routes, baseline.seconds)
        is_checked = ports <= expectations.checks.ports or (is_only_port and not serves_others)
        exposed = between(seconds, fault.onset_ms)
        return is_checked and unread_clients.has_check_as_witness(ports, exposed, expectations.checks)
    # A cache in front of a service may have kept its fallback, so missing requests excuse only an unharmed watcher.
    if (
        baseline.is_of_watcher
        and not baseline.losses
        and _lacks_requests(between(seconds, since_ms + SECOND_MS), baseline)
    ):
        return True
    if {defect.role for defect in stopped} != {LinkRole.DEPENDENCY}:
        return False
    has_fewer_calls = any(defect.is_sent for defect in stopped) and _has_own_work(baseline) is False
    return avoids_dependency(seconds, baseline, expectations) or (
        has_fewer_calls and _answers_well(seconds, baseline, expectations)
    )


def is_left_by_its_clients(
    work_part: Recovery, seconds: Sequence[Second], baseline: Baseline, expectations: Expectations
) -> bool:
    """Return whether one of several instances is merely idle, because its clients have closed their connections.

    Clients that keep a connection, as those of gRPC do, may stay with another instance for any time. A restart would
    bring some of them back, and so seem to have repaired it.
    """
    if work_part.objection is None or work_part.objection.cause is not ServiceCause.WORK_NOT_SEEN:
        return False
    stopped = [defect for defect in work_part.damage if isinstance(defect, StoppedWork)]
    ports = {defect.port for defect in stopped if defect.role is LinkRole.CLIENTS}
    if not (ports and expectations.has_other_instances) or baseline.is_of_caller:
        return False
    links = [second.link(LinkRole.CLIENTS, port) for second in _recent(seconds, expectations) for port in ports]
    # An attempt to connect without a message may be the probe of a supervisor.
    has_clients = any(link.messages or link.refused or link.oldest_connection_ms > SECOND_MS for link in links)
    return not has_clients and not work.has_work_apart_from(ports, baseline.seconds, baseline.work)


def _lacks_requests(seconds: Sequence[Second], baseline: Baseline) -> bool:
    """Return whether only requests used to call the dependency, and too few have come to bring that traffic back."""
    routes = baseline.calling_routes
    busy_seconds = sum(any(route.route in routes for route in second.activity.routes) for second in seconds)
    only_serves = bool(routes) and baseline.work.is_polled and _has_own_work(baseline) is False
    return only_serves and busy_seconds < work.RESUMED_SLOTS


def _has_own_work(baseline: Baseline) -> bool | None:
    """Return whether the service also calls the dependency outside of requests, or None if it is too busy to tell."""
    return answers.has_background_calls(baseline.seconds, work.min_calls_of_worker(baseline.seconds))


def _recent(seconds: Sequence[Second], expectations: Expectations) -> Sequence[Second]:
    return between(seconds, seconds[-1].end_ms - min(RECENT_MS, expectations.recovery_ms))


def _answers_well(seconds: Sequence[Second], baseline: Baseline, expectations: Expectations) -> bool:
    """Return whether requests used to call the dependency, and their routes are answered well now."""
    routes = baseline.calling_routes
    return bool(routes) and answers.are_answered_well(routes, _recent(seconds, expectations), baseline.routes)


def avoids_dependency(seconds: Sequence[Second], baseline: Baseline, expectations: Expectations) -> bool:
    """Return whether only requests used to call the dependency, and are now answered well without it."""
    is_unused = work.is_dependency_unused(_recent(seconds, expectations), baseline.work)
    return is_unused and not _has_own_work(baseline) and _answers_well(seconds, baseline, expectations)
