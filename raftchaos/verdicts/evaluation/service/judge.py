"""The judgment of one instance of a service, as a pure function of its records and the periods of the faults.

The judgment has three steps:

1. The records of the baseline show the usual routes, processes and kinds of message.
2. The service must *recover* from the latest fault in all three respects. A task does not go on to its next fault
   before that, so earlier recoveries need no second look.
3. What happened *under the faults* decides between survived, degraded and resumed. A crash that cuts off clients, a
   hang, and bad answers that had to stay good are failures at once. Those of a route that does not call the
   dependency always have to. Once a step has restarted the service, only its recovery counts.

The function reads no clock: the present is the end of the last record. So a new leader, or a test with a recording,
reaches the same judgment.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from msgspec import structs

from raftchaos.cluster.state.damage import Defect, StoppedWork
from raftchaos.common.records.record import MAX_INT64
from raftchaos.common.text import clip
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.experiments.reasons.service import (
    MAX_NAME_BYTES,
    ServiceCause,
    ServiceFinding,
    ServiceResult,
    Suspect,
)
from raftchaos.probes.results.service_activity import LinkRole
from raftchaos.verdicts.evaluation.service import answers, processes, suspects, work
from raftchaos.verdicts.evaluation.service.baseline import (
    Baseline,
    connects_for_each_call,
    learn_baseline,
    object_to_baseline,
    object_to_damage,
)
from raftchaos.verdicts.evaluation.service.records import (
    SECOND_MS,
    Evidence,
    Expectations,
    FaultPeriod,
    PeriodKind,
    Recovery,
    Second,
    between,
    is_observed,
)

_MIN_RECOVERY_MS: Final = 3000
"""The time after a fault in which even a service without traffic may still exit."""
GRACE_MS: Final = 3000
"""The time after a limit in which the evidence of a recovery just before the limit arrives."""
_BRIEF_FAULT_MS: Final = 5000
"""Sparse requests may miss a fault this short, so it is enough that they meet one of its repetitions."""
_DISCARD_MS: Final = 5000
"""For how long requests may fail on read-only connections before the service has to close one."""
_RECENT_MS: Final = 30_000
"""The time at the end of the records that shows how the service and its servers are doing now."""

_PROOFS_OF_NO_RECOVERY: Final = (
    ServiceCause.EXITED,
    ServiceCause.KEPT_DEAD_CONNECTIONS,
    ServiceCause.KEPT_READ_ONLY_CONNECTIONS,
    ServiceCause.NOT_RECONNECTED,
    ServiceCause.STILL_FAILING,
    ServiceCause.WORK_STOPPED,
)
"""The most specific cause comes first."""
_RESULTS: Final = {
    ServiceCause.REQUESTS_WELL: ServiceResult.SURVIVED,
    ServiceCause.WORK_RESUMED: ServiceResult.RESUMED,
    ServiceCause.ANSWERS_FAILED: ServiceResult.DEGRADED,
    ServiceCause.ANSWERS_LATE: ServiceResult.DEGRADED,
    ServiceCause.REQUESTS_HUNG: ServiceResult.DEGRADED,
    ServiceCause.UNRELATED_ROUTE_SUFFERED: ServiceResult.DEGRADED,
    ServiceCause.DEPENDENCY_AVOIDED: ServiceResult.DEGRADED,
    ServiceCause.RESTARTED: ServiceResult.DEGRADED,
    ServiceCause.CRASHED: ServiceResult.DEGRADED,
    ServiceCause.RECOVERED_LATE: ServiceResult.DEGRADED,
    **dict.fromkeys(_PROOFS_OF_NO_RECOVERY, ServiceResult.NOT_RECOVERED),
}
"""All other causes leave the result unknown."""


class Judgment(NamedTuple):
    """The state of a service at the end of its records."""

    finding: ServiceFinding
    """What there is to say if the observation ends now."""
    objection: ServiceFinding | None
    """Why no further fault may begin, or None if the baseline is complete or the service has recovered."""
    well_since_ms: int = 0
    """The time from which the service was well again after the latest fault, or 0 if it was not seen to be unwell."""
    failure: ServiceFinding | None = None
    """A failure under the faults, which no recovery can undo."""
    failed_at_ms: int = 0
    damage: tuple[Defect, ...] = ()
    """What the service still lacks, once its time to recover is over."""
    requests: RequestCounts = RequestCounts()
    """The requests since the first fault. They decide nothing."""
    suspect: Suspect | None = None
    longest_wait_ms: int | None = None
    """The longest time for which one of the `requests` has waited."""
    connects_for_each_call: bool = False


def judge_service(seconds: Sequence[Second], faults: Sequence[FaultPeriod], expectations: Expectations) -> Judgment:
    """Return what has happened to an instance of a service so far.

    Args:
        seconds: The instance's records in order. Some may be missing.
        faults: The periods of the faults that have begun, in order.
        expectations: What the experiment asks of the service.
    """
    # The log learns of a fault's start with a delay, so the second before it may already show its effects. Until there
    # is a fault, the baseline is what it would be if one began now.
    first_fault_ms = faults[0].onset_ms if faults else max((second.end_ms for second in seconds[-1:]), default=0)
    seconds_before = between(seconds, 0, first_fault_ms - SECOND_MS // 2)
    own_seconds_before = [second for second in seconds_before if not second.activity.is_from_earlier_task]
    if not own_seconds_before:
        finding = _finding(
            Evidence(ServiceCause.NOT_OBSERVED if faults else ServiceCause.STILL_OBSERVING), expectations
        )
        return Judgment(finding, finding)
    baseline = _choose_baseline(own_seconds_before, seconds_before, first_fault_ms, expectations)
    if not faults:
        return _judge_baseline(seconds, baseline, expectations)

    steps = [fault for fault in faults if fault.kind is not PeriodKind.SWITCH]
    disturbed = _before_restart(between(seconds, first_fault_ms - SECOND_MS), steps)
    restarts = processes.count_restarts(disturbed)
    has_unchecked_work = baseline.work.has_work and any(
        second.activity.background_calls or not baseline.calling_routes for second in baseline.seconds
    )

    def to_finding(evidence: Evidence, step: str | None, *, is_failure: bool = False) -> ServiceFinding:
        return structs.replace(
            _finding(evidence, expectations, step, is_failure),
            restarts=restarts,
            has_unchecked_work=has_unchecked_work,
            only_listens=baseline.work.only_listens,
        )

    latest = _latest_fault(seconds, baseline, faults, expectations)
    recovery = _judge_recovery(seconds, baseline, latest, expectations)
    objection = None if recovery.objection is None else to_finding(recovery.objection, latest.step)
    exposed = _exposed_seconds(seconds, faults)
    failure_evidence = _find_failure(_before_restart(exposed, steps), steps, baseline, expectations)
    failure = None
    if failure_evidence is not None:
        failure = to_finding(failure_evidence, _step_at(steps, failure_evidence.at_ms), is_failure=True)
    switch_crash = _find_switch_crash(disturbed, steps, baseline) if len(steps) < len(faults) else None

    suspect = None
    if proof := _find_missed_limit(seconds, baseline, steps, latest, expectations, recovery):
        evidence, fault = proof
        finding = to_finding(evidence, fault.step, is_failure=True)
        until_limit = between(seconds, 0, fault.end_ms + (0 if fault.is_until_recovered else expectations.recovery_ms))
        suspect = suspects.find_suspect(finding.cause, until_limit, baseline.seconds, fault)
        if objection is not None and fault is latest:
            objection = finding
    elif failure is not None:
        finding = failure
    elif switch_crash is not None:
        finding = to_finding(switch_crash, None, is_failure=True)
        failure_evidence = switch_crash
    elif objection is not None:
        finding = objection
    elif expectations.dependency is not None and any(_has_start_missed_fault(seconds, fault) for fault in steps):
        finding = to_finding(Evidence(ServiceCause.START_MISSED_FAULT), None)
    elif missed := _find_missed_failover(seconds, steps, baseline):
        finding = to_finding(Evidence(ServiceCause.NO_TRAFFIC), missed.step)
    else:
        finding = to_finding(_describe_exposure(seconds, exposed, steps, baseline, expectations), None)
    failed_at_ms = 0 if failure_evidence is None else failure_evidence.at_ms
    requests = answers.count_requests(exposed, baseline.seconds, baseline.routes)
    suspect = suspect or _explain_missing_evidence(finding, seconds, exposed, steps, baseline)
    return Judgment(
        finding=finding,
        objection=objection,
        well_since_ms=recovery.well_since_ms,
        failure=failure,
        failed_at_ms=failed_at_ms,
        damage=recovery.damage,
        requests=requests,
        suspect=suspect,
        longest_wait_ms=answers.longest_wait_ms(exposed, baseline.routes),
        connects_for_each_call=connects_for_each_call(baseline.seconds),
    )


def _finding(
    evidence: Evidence, expectations: Expectations, step: str | None = None, is_failure: bool = False
) -> ServiceFinding:
    result = _RESULTS.get(evidence.cause, ServiceResult.UNKNOWN)
    return ServiceFinding(
        probe=expectations.probe,
        result=result,
        cause=evidence.cause,
        is_failure=is_failure or result is ServiceResult.NOT_RECOVERED,
        step=_clipped(step),
        subject=_clipped(evidence.subject),
        count=evidence.count,
        total=evidence.total,
        duration_ms=evidence.duration_ms,
        exit_status=evidence.exit_status,
        dependency=_clipped(expectations.dependency),
    )


def _clipped(name: str | None) -> str | None:
    return None if name is None else clip(name, MAX_NAME_BYTES)


# ---- The baseline


def _choose_baseline(
    own_seconds: Sequence[Second], all_seconds: Sequence[Second], first_fault_ms: int, expectations: Expectations
) -> Baseline:
    """Return the task's own baseline or, until that is complete, that of the task before it with the new records."""
    own_baseline = learn_baseline(own_seconds, first_fault_ms, expectations)
    objection = object_to_baseline(own_baseline)
    if objection is None or objection.cause is not ServiceCause.STILL_OBSERVING or len(own_seconds) == len(all_seconds):
        return own_baseline
    return learn_baseline(all_seconds, first_fault_ms, expectations)


def _judge_baseline(seconds: Sequence[Second], baseline: Baseline, expectations: Expectations) -> Judgment:
    """Return whether the first fault may begin."""
    reason_to_wait = object_to_baseline(baseline) or object_to_damage(baseline, expectations.earlier_damage)
    if _differs_from_earlier_task(seconds, baseline, expectations):
        reason_to_wait = Evidence(ServiceCause.STILL_OBSERVING)
    finding = _finding(reason_to_wait or Evidence(ServiceCause.STILL_OBSERVING), expectations)
    return Judgment(finding, finding if reason_to_wait else None)


def _differs_from_earlier_task(seconds: Sequence[Second], baseline: Baseline, expectations: Expectations) -> bool:
    """Return whether a baseline rests on an earlier task's records, and the service has not yet behaved as in those.

    That task has judged the recovery from its own faults. So each route, kind of message and process only has to show
    that it is still there.
    """
    if not baseline.seconds[0].activity.is_from_earlier_task:
        return False
    earlier_seconds = [second for second in seconds if second.activity.is_from_earlier_task]
    pause_ms = earlier_seconds[-1].end_ms
    earlier = learn_baseline(earlier_seconds, pause_ms, expectations)
    return (
        seconds[-1].activity.lasting_processes != earlier.processes.lasting
        or processes.judge_recovery(seconds, earlier.processes, pause_ms).objection is not None
        or answers.judge_recovery(seconds, earlier.routes, pause_ms, pause_ms, is_interim=True).objection is not None
        or not work.has_gone_on(seconds, earlier.work, pause_ms)
    )


# ---- The recovery


def _latest_fault(
    seconds: Sequence[Second], baseline: Baseline, faults: Sequence[FaultPeriod], expectations: Expectations
) -> FaultPeriod:
    """Return the period from which the service has to recover now.

    A redirect ends even if the service has not recovered. Its end then continues the period before it, since work that
    had already stopped would not be expected again.
    """
    *earlier, latest = sorted(faults, key=lambda fault: fault.end_ms)
    if latest.kind is PeriodKind.SWITCH and earlier:
        seconds_before = between(seconds, 0, latest.start_ms)
        if _judge_recovery(seconds_before, baseline, earlier[-1], expectations).damage:
            return latest._replace(start_ms=earlier[-1].onset_ms)
    return latest


def _judge_recovery(
    seconds: Sequence[Second], baseline: Baseline, fault: FaultPeriod, expectations: Expectations
) -> Recovery:
    """Return whether the service is well after a fault or, if the records end before that fault does, under it."""
    now_ms = seconds[-1].end_ms
    is_under_fault = fault.is_until_recovered and now_ms <= fault.end_ms
    since_ms = fault.start_ms if is_under_fault else fault.end_ms
    if now_ms - since_ms < _MIN_RECOVERY_MS:
        return Recovery(Evidence(ServiceCause.STILL_OBSERVING))
    limit_ms = expectations.until_recovered_ms if is_under_fault else expectations.recovery_ms
    # A step with `until` may end at its limit, so its last record comes before that.
    deadline_ms = limit_ms - GRACE_MS if is_under_fault else limit_ms + GRACE_MS
    is_time_over = now_ms - since_ms >= deadline_ms - SECOND_MS
    is_after_step = not is_under_fault and fault.kind is not PeriodKind.SWITCH
    is_interim = is_after_step and not expectations.is_last_recovery
    answers_part = answers.judge_recovery(seconds, baseline.routes, fault.onset_ms, since_ms, is_interim=is_interim)
    if is_after_step and expectations.is_last_recovery and not answers_part.damage:
        errors = answers.judge_remaining_errors(
            seconds, baseline.routes, fault.onset_ms, since_ms, is_time_over=is_time_over
        )
        if errors.damage or (errors.objection and not answers_part.objection):
            answers_part = errors
    parts = [
        processes.judge_recovery(
            seconds, baseline.processes, fault.onset_ms - SECOND_MS, was_restarted=fault.restarts_service
        ),
        answers_part,
        work.judge_recovery(
            seconds,
            baseline.work,
            fault,
            since_ms,
            min(expectations.recovery_ms, limit_ms),
            may_need_no_calls=answers.may_need_no_calls(seconds, baseline.routes),
        ),
    ]
    if is_time_over and _is_mere_avoidance(parts[-1], seconds, baseline, expectations):
        parts.pop()
    objections = [part.objection for part in parts if part.objection]
    is_read_only = is_under_fault and fault.kind is PeriodKind.OLD_CONNECTIONS_REFUSING
    if is_read_only and _keeps_refused_connections(seconds, baseline, fault):
        objections.append(Evidence(ServiceCause.KEPT_READ_ONLY_CONNECTIONS, duration_ms=now_ms - since_ms))
    if not objections:
        if is_under_fault and not _has_met_fault(seconds, fault, expectations):
            return Recovery(Evidence(ServiceCause.NO_TRAFFIC))
        return Recovery(well_since_ms=max(part.well_since_ms for part in parts))
    if not is_time_over:
        return Recovery(Evidence(ServiceCause.STILL_OBSERVING))

    reason = _explain_objection(_main_objection(objections), seconds, baseline, fault, since_ms, is_under_fault)
    if reason.cause is ServiceCause.SERVER_SLOW:
        return Recovery(reason)
    return Recovery(reason, damage=tuple(defect for part in parts for defect in part.damage))


def _explain_objection(
    reason: Evidence,
    seconds: Sequence[Second],
    baseline: Baseline,
    fault: FaultPeriod,
    since_ms: int,
    is_under_fault: bool,
) -> Evidence:
    """Return why a service has not recovered in time, with what its connections and its latest requests add to that."""
    now_ms = seconds[-1].end_ms
    recent = between(seconds, max(since_ms, now_ms - _RECENT_MS))
    if reason.cause is ServiceCause.STILL_FAILING:
        if is_under_fault and work.holds_old_connections(seconds[-1], fault):
            is_read_only = fault.kind is PeriodKind.OLD_CONNECTIONS_REFUSING
            cause = ServiceCause.KEPT_READ_ONLY_CONNECTIONS if is_read_only else ServiceCause.KEPT_DEAD_CONNECTIONS
            reason = Evidence(cause, duration_ms=now_ms - since_ms)
        elif wait_ms := work.find_slow_server(recent, baseline.seconds):
            return Evidence(ServiceCause.SERVER_SLOW, reason.subject, duration_ms=wait_ms)
    is_call_hanging = seconds[-1].link().unacknowledged_ms >= work.UNACKNOWLEDGED_MS
    if reason.cause is ServiceCause.KEPT_DEAD_CONNECTIONS and is_call_hanging:
        requests = answers.count_requests(recent, baseline.seconds, baseline.routes)
        return replace(reason, total=0 if requests.bad else requests.total)
    return reason


def _main_objection(objections: Sequence[Evidence]) -> Evidence:
    """Return the most specific proof, or else the first objection. The first concerns the processes, if any does."""
    proofs = [evidence for evidence in objections if evidence.cause in _PROOFS_OF_NO_RECOVERY]
    if not proofs:
        return objections[0]
    if objections[0].cause is ServiceCause.PROCESS_MISSING:
        return replace(objections[0], cause=ServiceCause.EXITED)
    return min(proofs, key=lambda evidence: _PROOFS_OF_NO_RECOVERY.index(evidence.cause))


def _is_mere_avoidance(
    work_part: Recovery, seconds: Sequence[Second], baseline: Baseline, expectations: Expectations
) -> bool:
    """Return whether all the work that has stopped is the calls of requests which do well without them."""
    if work_part.objection is None or work_part.objection.cause is ServiceCause.KEPT_DEAD_CONNECTIONS:
        return False
    roles = {defect.role for defect in work_part.damage if isinstance(defect, StoppedWork)}
    return roles == {LinkRole.DEPENDENCY} and _avoids_dependency(seconds, baseline, expectations)


def _avoids_dependency(seconds: Sequence[Second], baseline: Baseline, expectations: Expectations) -> bool:
    """Return whether only requests used to call the dependency, and are now answered well without it."""
    recent = between(seconds, seconds[-1].end_ms - min(_RECENT_MS, expectations.recovery_ms))
    return (
        bool(baseline.calling_routes)
        and work.is_dependency_unused(recent, baseline.work)
        and not answers.has_background_calls(baseline.seconds, work.min_calls_of_worker(baseline.seconds))
        and answers.are_answered_well(baseline.calling_routes, recent, baseline.routes)
    )


def _keeps_refused_connections(seconds: Sequence[Second], baseline: Baseline, fault: FaultPeriod) -> bool:
    """Return whether requests kept failing on read-only connections, and yet none of those was closed.

    Good answers do not clear such a service. Its pool has only grown, and will hand out the old connections again.
    """
    if not work.has_closed_no_connection(seconds, fault):
        return False
    return answers.find_outage(between(seconds, fault.start_ms), baseline.routes, _DISCARD_MS) is not None


def _has_met_fault(seconds: Sequence[Second], fault: FaultPeriod, expectations: Expectations) -> bool:
    """Return whether the service has come upon a fault that it has to get away from.

    A pool of dead connections looks well until one of them is used. A client that has noticed closes that one.
    """
    if expectations.dependency is None:
        return True
    if fault.kind is PeriodKind.OLD_CONNECTIONS_DEAD and work.has_closed_no_connection(seconds, fault):
        return False
    return any(second.link().messages for second in between(seconds, fault.start_ms + SECOND_MS))


def _find_missed_limit(
    seconds: Sequence[Second],
    baseline: Baseline,
    steps: Sequence[FaultPeriod],
    latest: FaultPeriod,
    expectations: Expectations,
    recovery: Recovery,
) -> tuple[Evidence, FaultPeriod] | None:
    """Return the proof that the service was broken when its time ran out, with the fault. Later records keep it."""
    now_ms = seconds[-1].end_ms
    if steps and steps[-1].is_until_recovered and steps[-1].end_ms < now_ms:
        limit_ms = min(steps[-1].end_ms, steps[-1].start_ms + expectations.until_recovered_ms)
        if proof := _proof_at(limit_ms, seconds, baseline, steps[-1], expectations):
            return proof, steps[-1]

    if recovery.objection and recovery.objection.cause in _PROOFS_OF_NO_RECOVERY:
        return recovery.objection, latest
    limit_ms = latest.end_ms + expectations.recovery_ms + GRACE_MS
    proof = _proof_at(limit_ms, seconds, baseline, latest, expectations) if limit_ms < now_ms else None
    if proof is None:
        return None
    if recovery.objection is None:
        recovered_ms = max(recovery.well_since_ms, limit_ms - GRACE_MS)
        proof = Evidence(ServiceCause.RECOVERED_LATE, duration_ms=recovered_ms - latest.end_ms)
    return proof, latest


def _proof_at(
    at_ms: int, seconds: Sequence[Second], baseline: Baseline, fault: FaultPeriod, expectations: Expectations
) -> Evidence | None:
    objection = _judge_recovery(between(seconds, 0, at_ms), baseline, fault, expectations).objection
    return objection if objection and objection.cause in _PROOFS_OF_NO_RECOVERY else None


# ---- Under the faults


def _exposed_seconds(seconds: Sequence[Second], faults: Sequence[FaultPeriod]) -> Sequence[Second]:
    """Return the records from the first step's start on, without those of a switch after the steps."""
    start_ms = next((fault.onset_ms for fault in faults if fault.kind is not PeriodKind.SWITCH), MAX_INT64)
    ends_with_switch = faults[-1].kind is PeriodKind.SWITCH
    return between(seconds, start_ms - SECOND_MS // 2, faults[-1].start_ms if ends_with_switch else MAX_INT64)


def _before_restart(seconds: Sequence[Second], steps: Sequence[FaultPeriod]) -> Sequence[Second]:
    """Return the records up to the first step that restarts the service, whose harm is not the service's doing."""
    restart_ms = min((fault.onset_ms for fault in steps if fault.restarts_service), default=MAX_INT64)
    return between(seconds, 0, restart_ms - SECOND_MS)


def _step_at(steps: Sequence[FaultPeriod], at_ms: int) -> str | None:
    return next((fault.step for fault in reversed(steps) if fault.onset_ms <= at_ms), steps[0].step)


def _find_failure(
    exposed: Sequence[Second], steps: Sequence[FaultPeriod], baseline: Baseline, expectations: Expectations
) -> Evidence | None:
    """Return a failure that needs no time limit: a crash that cut off clients, a hang, or a forbidden outage."""
    crash = processes.find_exit(exposed, baseline.processes)
    if crash and crash.cause is ServiceCause.CRASHED:
        return crash
    next_starts_ms = [*(fault.start_ms for fault in steps[1:]), MAX_INT64]
    for fault, next_start_ms in zip(steps, next_starts_ms, strict=False):
        # Under `until`, a client has longer to notice. Without a dependency, the fault may hold the answers back.
        may_wait = fault.is_until_recovered or expectations.dependency is None
        step_seconds = between(exposed, fault.start_ms, next_start_ms)
        if not may_wait and (hang := answers.find_hang(step_seconds, baseline.routes)):
            return hang
        until_ms = next_start_ms if fault.kind is PeriodKind.ONE_SHOT else fault.end_ms + SECOND_MS
        under_fault = between(step_seconds, 0, until_ms)
        outage = None
        if expectations.dependency is not None:
            tolerated_ms = expectations.unrelated_outage_ms
            outage = answers.find_unrelated_outage(under_fault, baseline.seconds, baseline.routes, tolerated_ms)
        if outage is None and expectations.tolerated_outage_ms is not None:
            outage = answers.find_outage(under_fault, baseline.routes, expectations.tolerated_outage_ms)
        if outage:
            return outage
    return None


def _find_switch_crash(
    disturbed: Sequence[Second], steps: Sequence[FaultPeriod], baseline: Baseline
) -> Evidence | None:
    """Return a crash that cut off clients when a switch closed the service's connections, as any outage would.

    It counts only once a step has begun, which shows that the service works with the proxy. It ends no task early.
    """
    crash = processes.find_exit(disturbed, baseline.processes)
    return crash if steps and crash and crash.cause is ServiceCause.CRASHED else None


def _describe_exposure(
    seconds: Sequence[Second],
    exposed: Sequence[Second],
    steps: Sequence[FaultPeriod],
    baseline: Baseline,
    expectations: Expectations,
) -> Evidence:
    """Return the strongest claim that the records support about a service that has recovered without a failure."""
    if not (steps and exposed):
        return Evidence(ServiceCause.STILL_OBSERVING)
    if route := _route_that_may_need_dependency(exposed, steps, baseline, expectations):
        return Evidence(ServiceCause.TOO_FEW_REQUESTS, route)
    avoidance = (
        Evidence(ServiceCause.DEPENDENCY_AVOIDED) if _avoids_dependency(seconds, baseline, expectations) else None
    )
    exit_ = processes.find_exit(_before_restart(exposed, steps), baseline.processes)
    if harm := exit_ or avoidance or answers.find_bad_answers(exposed, baseline.routes):
        return harm
    if not is_observed(seconds, steps[0].start_ms, exposed[-1].end_ms, completely=False):
        return Evidence(ServiceCause.NOT_OBSERVED)
    if requests := _requests_that_met_faults(exposed, steps, baseline, expectations):
        # After a loss of packets, the observer forgets the unanswered requests, which are the slow ones.
        if not is_observed(seconds, steps[0].start_ms, exposed[-1].end_ms, completely=True):
            return Evidence(ServiceCause.NOT_OBSERVED)
        # The readable requests may be mere health checks, and an answer whose end was not seen may have broken off.
        routes = (route for second in exposed for route in second.activity.routes if route.route in requests)
        if _has_unreadable_clients(exposed) or any(route.unverified for route in routes):
            return Evidence(ServiceCause.WORK_RESUMED)
        route, _ = requests.most_common(1)[0]
        return Evidence(ServiceCause.REQUESTS_WELL, route, requests.total())

    must_keep_answering = expectations.tolerated_outage_ms is not None
    requests = Counter()
    for second in exposed:
        requests.update({route.route: route.good for route in second.activity.routes if route.good})
    has_other_clients = _has_unreadable_clients(exposed)
    if has_other_clients and expectations.has_checks_under_faults:
        must_keep_answering = False  # The other probes judge the answers that this one cannot read.
    has_worked = baseline.work.has_work and not set(baseline.work.faulted_kinds).isdisjoint(
        work.running_kinds(seconds, baseline.work, steps[-1].onset_ms)
    )
    is_worker = has_worked and not baseline.calling_routes
    is_judged_by_answers = must_keep_answering and bool(requests or has_other_clients)
    has_answered_without_dependency = bool(requests) and expectations.dependency is None
    if (is_worker and not is_judged_by_answers) or has_answered_without_dependency:
        return Evidence(ServiceCause.WORK_RESUMED)
    if requests:
        route, _ = requests.most_common(1)[0]
        return Evidence(ServiceCause.FAULT_NOT_MET, route, total=requests.total())
    return Evidence(ServiceCause.ANSWERS_UNREADABLE if has_worked and has_other_clients else ServiceCause.NO_TRAFFIC)


def _explain_missing_evidence(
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


def _has_unreadable_clients(seconds: Sequence[Second]) -> bool:
    """Return whether the service has answered on a port that does not speak plain HTTP."""
    links = [link for second in seconds for link in second.activity.links if link.role is LinkRole.CLIENTS]
    answering_ports = {link.port for link in links if any(counts.is_sent for counts in link.messages)}
    return bool(answering_ports - {link.port for link in links if link.is_http})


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
