"""Decides whether an instance has recovered from a fault in time: its processes, its answers and its work."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from raftchaos.cluster.state.damage import StoppedWork
from raftchaos.experiments.reasons.service import ServiceCause
from raftchaos.probes.results.service_activity import LinkRole
from raftchaos.verdicts.evaluation.service import answers, content, processes, suspicions, work
from raftchaos.verdicts.evaluation.service.baseline import Baseline
from raftchaos.verdicts.evaluation.service.records import (
    RECENT_MS,
    SECOND_MS,
    Evidence,
    Expectations,
    FaultPeriod,
    PeriodKind,
    Recovery,
    Second,
    between,
)

_MIN_RECOVERY_MS: Final = 3000
"""The time after a fault in which even a service without traffic may still exit."""
GRACE_MS: Final = 3000
"""The time after a limit in which the evidence of a recovery just before the limit arrives."""
_DISCARD_MS: Final = 5000
"""For how long requests may fail on read-only connections before the service has to close one."""
_MIN_LOSS_OF_NAME_SERVER_MS: Final = 35_000
"""Many resolvers keep a name for 30 s, and ask no server meanwhile."""

PROOFS_OF_NO_RECOVERY: Final = (
    ServiceCause.EXITED,
    ServiceCause.KEPT_DEAD_CONNECTIONS,
    ServiceCause.KEPT_READ_ONLY_CONNECTIONS,
    ServiceCause.NOT_RECONNECTED,
    ServiceCause.STILL_FAILING,
    ServiceCause.CONTENT_STILL_LOST,
    ServiceCause.WORK_STOPPED,
)
"""The most specific cause comes first."""


def latest_fault(
    seconds: Sequence[Second], baseline: Baseline, faults: Sequence[FaultPeriod], expectations: Expectations
) -> FaultPeriod:
    """Return the period from which the service has to recover now.

    A redirect ends even if the service has not recovered. Its end then continues the period before it, since work that
    had already stopped would not be expected again.
    """
    *earlier, latest = sorted(faults, key=lambda fault: fault.end_ms)
    if latest.kind is PeriodKind.SWITCH and earlier:
        seconds_before = between(seconds, 0, latest.start_ms)
        if judge_recovery(seconds_before, baseline, earlier[-1], expectations).damage:
            return latest._replace(start_ms=earlier[-1].onset_ms)
    return latest


def judge_recovery(
    seconds: Sequence[Second], baseline: Baseline, fault: FaultPeriod, expectations: Expectations
) -> Recovery:
    """Return whether the service is well after a fault or, if the records end before that fault does, under it."""
    now_ms = seconds[-1].end_ms
    is_under_fault = fault.is_until_recovered and now_ms <= fault.end_ms
    since_ms = fault.start_ms if is_under_fault else fault.end_ms
    lacks_instance = is_under_fault and fault.kind is PeriodKind.INSTANCE_LOST
    if now_ms - since_ms < (_min_loss_ms(fault, expectations) if lacks_instance else _MIN_RECOVERY_MS):
        return Recovery(Evidence(ServiceCause.STILL_OBSERVING))
    limit_ms = expectations.until_recovered_ms if is_under_fault else expectations.recovery_ms
    # A step with `until` may end at its limit, so its last record comes before that.
    deadline_ms = limit_ms - GRACE_MS if is_under_fault else limit_ms + GRACE_MS
    is_time_over = now_ms - since_ms >= deadline_ms - SECOND_MS
    is_after_step = not is_under_fault and fault.kind is not PeriodKind.SWITCH
    is_interim = is_after_step and not expectations.is_last_recovery
    answers_part = answers.judge_recovery(seconds, baseline.routes, fault.onset_ms, since_ms, is_interim=is_interim)
    # A client that still gives a lost instance its turn has good answers in between.
    if (lacks_instance or (is_after_step and expectations.is_last_recovery)) and not answers_part.damage:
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
        content.judge_recovery(
            baseline.losses, since_ms, now_ms, since_ms + deadline_ms - SECOND_MS, is_interim=is_interim
        ),
        work.judge_recovery(
            seconds, baseline.work, fault, since_ms, min(expectations.recovery_ms, limit_ms), expectations
        ),
    ]
    is_bystander = baseline.is_of_caller and work.is_link_untouched(seconds, baseline.work, fault)
    if is_bystander or (
        is_time_over and suspicions.is_suspicion_cleared(parts[-1], seconds, baseline, fault, since_ms, expectations)
    ):
        parts.pop()
    elif is_time_over and suspicions.is_left_by_its_clients(parts[-1], seconds, baseline, expectations):
        parts[-1] = Recovery(None if baseline.is_of_watcher else Evidence(ServiceCause.NO_TRAFFIC))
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
    if reason.cause is ServiceCause.EXITED and reason.exit_status == 0 and _may_be_batch_job(baseline):
        return Recovery(replace(reason, cause=ServiceCause.PROCESS_MISSING))
    return Recovery(reason, damage=tuple(defect for part in parts for defect in part.damage))


def _may_be_batch_job(baseline: Baseline) -> bool:
    """Return whether a service may end once its work is done: it is a caller, and has no clients."""
    links = (link for second in baseline.seconds for link in second.activity.links)
    return baseline.is_of_caller and not baseline.routes and all(link.role is not LinkRole.CLIENTS for link in links)


def _min_loss_ms(fault: FaultPeriod, expectations: Expectations) -> int:
    """Return for how long one of several servers must be lost. A service looks well until it calls that one."""
    wanted_ms = _MIN_LOSS_OF_NAME_SERVER_MS if fault.breaks_lookups else answers.HANG_MS
    return min(wanted_ms, expectations.until_recovered_ms // 2)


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
    recent = between(seconds, max(since_ms, now_ms - RECENT_MS))
    is_slow_by_fault = is_under_fault and fault.kind is PeriodKind.INSTANCE_LOST
    if reason.cause in (ServiceCause.STILL_FAILING, ServiceCause.CONTENT_STILL_LOST):
        if is_under_fault and fault.spoils_old_connections and work.holds_old_connections(seconds[-1], fault):
            reason = Evidence(_cause_of_keeping(fault), duration_ms=now_ms - since_ms)
        elif not is_slow_by_fault and (wait_ms := work.find_slow_server(recent, baseline.seconds)):
            return Evidence(ServiceCause.SERVER_SLOW, reason.subject, duration_ms=wait_ms)
    is_call_hanging = seconds[-1].link().unacknowledged_ms >= work.UNACKNOWLEDGED_MS
    if reason.cause is ServiceCause.KEPT_DEAD_CONNECTIONS and is_call_hanging:
        requests = answers.count_requests(recent, baseline.seconds, baseline.routes)
        return replace(reason, total=0 if requests.bad else requests.total)
    return reason


def _main_objection(objections: Sequence[Evidence]) -> Evidence:
    """Return the most specific proof, or else the first objection. The first concerns the processes, if any does."""
    proofs = [evidence for evidence in objections if evidence.cause in PROOFS_OF_NO_RECOVERY]
    if not proofs:
        return objections[0]
    if objections[0].cause is ServiceCause.PROCESS_MISSING:
        return replace(objections[0], cause=ServiceCause.EXITED)
    return min(proofs, key=lambda evidence: PROOFS_OF_NO_RECOVERY.index(evidence.cause))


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
    if expectations.dependency is None or expectations.watcher is not None:
        return True
    if fault.kind is PeriodKind.INSTANCE_LOST:
        return True  # The service may not use this instance. The effects of all steps show whether it has met any.
    if fault.kind is PeriodKind.OLD_CONNECTIONS_DEAD and work.has_closed_no_connection(seconds, fault):
        return False
    return any(second.link().messages for second in between(seconds, fault.start_ms + SECOND_MS))


def find_missed_limit(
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
        if proof := _proof_under_fault(limit_ms, seconds, baseline, steps[-1], expectations):
            return proof, steps[-1]

    if recovery.objection and recovery.objection.cause in PROOFS_OF_NO_RECOVERY:
        return recovery.objection, latest
    limit_ms = latest.end_ms + expectations.recovery_ms + GRACE_MS
    proof = _proof_at(limit_ms, seconds, baseline, latest, expectations) if limit_ms < now_ms else None
    if proof is None:
        return None
    if recovery.objection is None:
        recovered_ms = max(recovery.well_since_ms, limit_ms - GRACE_MS)
        proof = Evidence(ServiceCause.RECOVERED_LATE, duration_ms=recovered_ms - latest.end_ms)
    return proof, latest


def _proof_under_fault(
    limit_ms: int, seconds: Sequence[Second], baseline: Baseline, fault: FaultPeriod, expectations: Expectations
) -> Evidence | None:
    """Return the proof that a service was broken under a fault that has ended. The revert tests a suspicion."""
    until_limit = between(seconds, 0, limit_ms)
    objection, _, damage = judge_recovery(until_limit, baseline, fault, expectations)
    if objection is None or objection.cause is not ServiceCause.WORK_NOT_SEEN:
        return objection if objection and objection.cause in PROOFS_OF_NO_RECOVERY else None
    after_revert = between(seconds, fault.end_ms + SECOND_MS, fault.end_ms + RECENT_MS)
    if not any(work.is_repaired(defect, after_revert) for defect in damage if isinstance(defect, StoppedWork)):
        return None
    if fault.spoils_old_connections and work.holds_old_connections(until_limit[-1], fault):
        return Evidence(_cause_of_keeping(fault), duration_ms=objection.duration_ms)
    return replace(objection, cause=ServiceCause.WORK_STOPPED)


def _cause_of_keeping(fault: FaultPeriod) -> ServiceCause:
    is_read_only = fault.kind is PeriodKind.OLD_CONNECTIONS_REFUSING
    return ServiceCause.KEPT_READ_ONLY_CONNECTIONS if is_read_only else ServiceCause.KEPT_DEAD_CONNECTIONS


def _proof_at(
    at_ms: int, seconds: Sequence[Second], baseline: Baseline, fault: FaultPeriod, expectations: Expectations
) -> Evidence | None:
    objection = judge_recovery(between(seconds, 0, at_ms), baseline, fault, expectations).objection
    return objection if objection and objection.cause in PROOFS_OF_NO_RECOVERY else None
