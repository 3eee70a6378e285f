"""Decides what has happened to an instance under the faults: a failure, some harm, or nothing that proves anything."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from raftchaos.common.records.record import MAX_INT64
from raftchaos.experiments.reasons.service import ServiceCause, ServiceFinding, Suspect
from raftchaos.verdicts.evaluation.service import answers, content, processes, suspicions, unread_clients, work
from raftchaos.verdicts.evaluation.service.baseline import Baseline
from raftchaos.verdicts.evaluation.service.records import (
    SECOND_MS,
    Evidence,
    Expectations,
    FaultPeriod,
    PeriodKind,
    Second,
    between,
    is_observed,
)

_BRIEF_FAULT_MS: Final = 5000
"""Sparse requests may miss a fault this short, so it is enough that they meet one of its repetitions."""


def exposed_seconds(seconds: Sequence[Second], faults: Sequence[FaultPeriod]) -> Sequence[Second]:
    """Return the records from the first step's start on, without those of a switch after the steps."""
    start_ms = next((fault.onset_ms for fault in faults if fault.kind is not PeriodKind.SWITCH), MAX_INT64)
    ends_with_switch = faults[-1].kind is PeriodKind.SWITCH
    return between(seconds, start_ms - SECOND_MS // 2, faults[-1].start_ms if ends_with_switch else MAX_INT64)


def before_restart(seconds: Sequence[Second], steps: Sequence[FaultPeriod]) -> Sequence[Second]:
    """Return the records up to the first step that restarts the service, whose harm is not the service's doing."""
    restart_ms = min((fault.onset_ms for fault in steps if fault.restarts_service), default=MAX_INT64)
    return between(seconds, 0, restart_ms - SECOND_MS)


def step_at(steps: Sequence[FaultPeriod], at_ms: int) -> str | None:
    return next((fault.step for fault in reversed(steps) if fault.onset_ms <= at_ms), steps[0].step)


def find_failure(
    exposed: Sequence[Second], steps: Sequence[FaultPeriod], baseline: Baseline, expectations: Expectations
) -> Evidence | None:
    """Return a failure that needs no time limit: a crash that cut off clients, a hang, or a forbidden outage."""
    crash = processes.find_exit(exposed, baseline.processes)
    if crash and crash.cause is ServiceCause.CRASHED:
        return crash
    for fault, next_start_ms in _with_next_starts(steps):
        step_seconds = between(exposed, fault.start_ms, next_start_ms)
        if not _may_wait(fault, expectations) and (hang := answers.find_hang(step_seconds, baseline.routes)):
            return hang
        until_ms = next_start_ms if fault.kind is PeriodKind.ONE_SHOT else fault.end_ms + SECOND_MS
        under_fault = between(step_seconds, 0, until_ms)
        outage = None
        if expectations.dependency is not None and expectations.watcher is None and not fault.closes_other_links:
            tolerated_ms = expectations.unrelated_outage_ms
            outage = answers.find_unrelated_outage(under_fault, baseline.seconds, baseline.routes, tolerated_ms)
        if outage is None and expectations.tolerated_outage_ms is not None:
            outage = answers.find_outage(under_fault, baseline.routes, expectations.tolerated_outage_ms)
        if outage:
            return outage
    return None


def _with_next_starts(steps: Sequence[FaultPeriod]) -> Iterator[tuple[FaultPeriod, int]]:
    return zip(steps, [*(fault.start_ms for fault in steps[1:]), MAX_INT64], strict=False)


def _may_wait(fault: FaultPeriod, expectations: Expectations) -> bool:
    """Return whether a request may hang. `until` allows longer to notice, and a fault on all links holds answers."""
    return fault.is_until_recovered or expectations.dependency is None


def find_switch_crash(disturbed: Sequence[Second], steps: Sequence[FaultPeriod], baseline: Baseline) -> Evidence | None:
    """Return a crash that cut off clients when a switch closed the service's connections, as any outage would.

    It counts only once a step has begun, which shows that the service works with the proxy. It ends no task early.
    """
    crash = processes.find_exit(disturbed, baseline.processes)
    return crash if steps and crash and crash.cause is ServiceCause.CRASHED else None


def describe(
    seconds: Sequence[Second],
    exposed: Sequence[Second],
    steps: Sequence[FaultPeriod],
    baseline: Baseline,
    expectations: Expectations,
) -> tuple[Evidence, str | None]:
    """Return what to say of a service that has recovered without a failure, and the step if it concerns only one."""
    if expectations.watcher is not None:
        return _find_harm(exposed, steps, baseline) or Evidence(ServiceCause.REQUESTS_WELL), None
    if expectations.dependency is not None and any(_has_start_missed_fault(seconds, fault) for fault in steps):
        return Evidence(ServiceCause.START_MISSED_FAULT), None
    if missed := _find_missed_failover(seconds, steps, baseline):
        return Evidence(ServiceCause.NO_TRAFFIC), missed.step
    return _strongest_claim(seconds, exposed, steps, baseline, expectations), None


def _strongest_claim(
    seconds: Sequence[Second],
    exposed: Sequence[Second],
    steps: Sequence[FaultPeriod],
    baseline: Baseline,
    expectations: Expectations,
) -> Evidence:
    """Return the strongest claim that the records support."""
    if not (steps and exposed):
        return Evidence(ServiceCause.STILL_OBSERVING)
    if route := _route_that_may_need_dependency(exposed, steps, baseline, expectations):
        return Evidence(ServiceCause.TOO_FEW_REQUESTS, route)
    avoidance = (
        Evidence(ServiceCause.DEPENDENCY_AVOIDED)
        if suspicions.avoids_dependency(seconds, baseline, expectations)
        else None
    )
    if harm := _find_harm(exposed, steps, baseline, avoidance):
        return harm
    if not is_observed(seconds, steps[0].start_ms, exposed[-1].end_ms, completely=False):
        return Evidence(ServiceCause.NOT_OBSERVED)
    if requests := _requests_that_met_faults(exposed, steps, baseline, expectations):
        # After a loss of packets, the observer forgets the unanswered requests, which are the slow ones.
        if not is_observed(seconds, steps[0].start_ms, exposed[-1].end_ms, completely=True):
            return Evidence(ServiceCause.NOT_OBSERVED)
        # The readable requests may be mere health checks, and an answer whose end was not seen may have broken off.
        routes = (route for second in exposed for route in second.activity.routes if route.route in requests)
        if unread_clients.find_ports(seconds, baseline) or any(route.unverified for route in routes):
            return Evidence(ServiceCause.WORK_RESUMED)
        route, _ = requests.most_common(1)[0]
        return Evidence(ServiceCause.REQUESTS_WELL, route, requests.total())

    must_keep_answering = expectations.tolerated_outage_ms is not None
    requests = Counter()
    for second in exposed:
        requests.update({route.route: route.good for route in second.activity.routes if route.good})
    is_worker = not baseline.calling_routes and work.has_resumed(seconds, baseline.work, steps[-1])
    is_judged_by_answers = must_keep_answering and bool(requests) and not unread_clients.find_ports(seconds, baseline)
    has_answered_without_dependency = bool(requests) and expectations.dependency is None
    has_reconnected = any(_has_called_to_reconnect(seconds, fault) for fault in steps)
    if (is_worker and not is_judged_by_answers) or has_answered_without_dependency or has_reconnected:
        return Evidence(ServiceCause.WORK_RESUMED)
    if requests:
        route, _ = requests.most_common(1)[0]
        return Evidence(ServiceCause.FAULT_NOT_MET, route, total=requests.total())
    return Evidence(ServiceCause.NO_TRAFFIC)


def _has_called_to_reconnect(seconds: Sequence[Second], fault: FaultPeriod) -> bool:
    """Return whether the service called the dependency under a fault that had closed its other connections."""
    links = (second.link() for second in between(seconds, fault.onset_ms - SECOND_MS, fault.end_ms))
    return fault.closes_other_links and any(link.attempts or link.messages for link in links)


def _find_harm(
    exposed: Sequence[Second], steps: Sequence[FaultPeriod], baseline: Baseline, avoidance: Evidence | None = None
) -> Evidence | None:
    """Return the worst that has happened to a service short of a failure, or None."""
    is_permanent = baseline.processes.lasting > 0
    exit_ = processes.find_exit(before_restart(exposed, steps), baseline.processes) if is_permanent else None
    return (
        exit_ or avoidance or answers.find_bad_answers(exposed, baseline.routes) or content.find_harm(baseline.losses)
    )


def judge_unread_clients(
    seconds: Sequence[Second],
    exposed: Sequence[Second],
    steps: Sequence[FaultPeriod],
    baseline: Baseline,
    expectations: Expectations,
) -> Evidence | None:
    """Return what is known of the clients that cannot be read, or None if a check speaks for all of them.

    No check disproves a hang, since it gives up sooner than a client without a timeout.
    """
    if not steps:
        return None
    ports = unread_clients.find_ports(seconds, baseline)
    for fault, next_start_ms in _with_next_starts(steps):
        if _may_wait(fault, expectations):
            continue
        step_seconds = between(before_restart(exposed, steps), fault.start_ms, next_start_ms)
        if hang := unread_clients.find_hang(ports, step_seconds, baseline.seconds):
            return hang
    must_be_good = between(exposed, steps[-1].end_ms if expectations.tolerated_outage_ms is None else 0)
    periods = (must_be_good, between(must_be_good, 0, steps[-1].end_ms))
    if any(answers.has_hidden_statuses(period, baseline.routes) for period in periods):
        links = (link for second in exposed for link in second.activity.links)
        ports |= {link.port for link in links if link.is_http and link.is_http2}
    if not ports or unread_clients.has_check_as_witness(ports, exposed, expectations.checks):
        return None
    return Evidence(ServiceCause.ANSWERS_UNREADABLE, count=min(ports))


def explain_missing_evidence(
    finding: ServiceFinding,
    seconds: Sequence[Second],
    exposed: Sequence[Second],
    steps: Sequence[FaultPeriod],
    baseline: Baseline,
) -> Suspect | None:
    """Return why a finding lacks evidence although the service had traffic, or None."""
    match finding.cause:
        case ServiceCause.FAULT_NOT_MET if _is_link_idle(seconds, exposed, steps[0], baseline):
            return Suspect.IDLE_LINK
        case ServiceCause.NO_TRAFFIC if missed := _find_missed_failover(seconds, steps, baseline):
            under_fault = between(seconds, missed.start_ms + SECOND_MS, missed.end_ms)
            has_calls = any(second.link().messages for second in under_fault)
            return Suspect.OLD_CONNECTIONS_UNUSED if has_calls else None
        case ServiceCause.TOO_FEW_REQUESTS if answers.has_lost_clients(finding.subject, seconds, baseline.routes):
            return Suspect.REQUESTS_STOPPED
        case _:
            return None


def _is_link_idle(
    seconds: Sequence[Second], exposed: Sequence[Second], first_step: FaultPeriod, baseline: Baseline
) -> bool:
    """Return whether a service that came to no harm was seen to do its job without ever calling the dependency."""
    return (
        is_observed(seconds, first_step.start_ms, seconds[-1].end_ms, completely=True)
        and answers.serves_requests(baseline.routes, exposed)
        and work.is_link_idle(seconds, first_step)
    )


def _has_start_missed_fault(seconds: Sequence[Second], fault: FaultPeriod) -> bool:
    """Return whether a step was to restart the service under its other faults, but may have ended too early."""
    if not (fault.restarts_service and fault.kind is PeriodKind.TEMPORARY):
        return False
    return not processes.has_started_under_fault(between(seconds, fault.onset_ms - SECOND_MS, fault.end_ms))


def _find_missed_failover(
    seconds: Sequence[Second], steps: Sequence[FaultPeriod], baseline: Baseline
) -> FaultPeriod | None:
    """Return a step whose silent connections no request was seen to use, or None.

    A service whose requests make no calls is exempt, since a listener rightly notices the silence without any call.
    """
    if not baseline.calling_routes:
        return None
    for fault in steps:
        if work.has_left_old_connections_unused(seconds, fault):
            under_fault = between(seconds, fault.onset_ms, fault.end_ms)
            if answers.find_bad_answers(under_fault, baseline.routes) is None:
                return fault
    return None


def _route_that_may_need_dependency(
    exposed: Sequence[Second], steps: Sequence[FaultPeriod], baseline: Baseline, expectations: Expectations
) -> str | None:
    """Return a route that had to stay good and did not, but that was too rare to prove a failure."""
    if expectations.tolerated_outage_ms is None:
        return None
    for fault in steps:
        after_tolerance = between(exposed, fault.start_ms + expectations.tolerated_outage_ms + SECOND_MS, fault.end_ms)
        if route := answers.find_mostly_bad_route(after_tolerance, baseline.routes):
            return route
    return None


def _requests_that_met_faults(
    exposed: Sequence[Second], steps: Sequence[FaultPeriod], baseline: Baseline, expectations: Expectations
) -> Counter[str]:
    """Count by route the requests that called the dependency under a fault. It is empty if a step met none."""
    calling_routes = baseline.calling_routes | answers.find_calling_routes([*baseline.seconds, *exposed])
    requests: Counter[str] = Counter()
    for fault in (fault for fault in steps if fault.kind is not PeriodKind.LATE):
        # Only whole seconds count, because a request just outside of the fault proves nothing.
        until_ms = MAX_INT64 if fault.kind is PeriodKind.ONE_SHOT else fault.end_ms
        # On a busy node, a record covers more than a second, so the first one may reach back before the fault.
        later_seconds = between(exposed, fault.start_ms)[1:]
        step_requests: Counter[str] = Counter()
        for second in between(later_seconds, fault.start_ms + SECOND_MS, until_ms):
            for route in second.activity.routes:
                if expectations.dependency is None:
                    step_requests[route.route] += route.good
                elif route.route in calling_routes:
                    step_requests[route.route] += min(route.good, route.with_calls)
        if not step_requests.total() and fault.end_ms - fault.start_ms > _BRIEF_FAULT_MS:
            return Counter()
        requests += step_requests
    return requests
