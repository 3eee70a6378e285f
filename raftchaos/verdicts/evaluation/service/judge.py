"""The judgment of one instance of a service, as a pure function of its records and the periods of the faults.

The judgment has three steps:

1. The records of the baseline show the usual routes, processes and kinds of message.
2. The service must *recover* from the latest fault in all three respects. A task does not go on to its next fault
   before that, so earlier recoveries need no second look.
3. What happened *under the faults* decides between survived, degraded and resumed. A crash that cuts off clients, a
   hang, and bad answers that had to stay good are failures at once. Those of a route that does not call the
   dependency always have to. Once a step has restarted the service, only its recovery counts.

A *watcher* observes a service that gets no fault, such as a caller. The same rules apply, but it need not meet a fault.

The function reads no clock: the present is the end of the last record. So a new leader, or a test with a recording,
reaches the same judgment.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from msgspec import structs

from raftchaos.cluster.state.damage import Defect
from raftchaos.common.text import clip
from raftchaos.experiments.probe_summaries import RequestCounts
from raftchaos.experiments.reasons.service import (
    MAX_NAME_BYTES,
    MAX_WATCHER_NAME_BYTES,
    ServiceCause,
    ServiceFinding,
    ServiceResult,
    Suspect,
    WatcherFinding,
)
from raftchaos.probes.results.service_activity import LinkRole
from raftchaos.verdicts.evaluation.service import (
    answers,
    content,
    exposure,
    leaks,
    processes,
    recovery,
    suspects,
    unread_clients,
    work,
)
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
    Second,
    between,
)

_RESULTS: Final = {
    ServiceCause.REQUESTS_WELL: ServiceResult.SURVIVED,
    ServiceCause.WORK_RESUMED: ServiceResult.RESUMED,
    ServiceCause.ANSWERS_FAILED: ServiceResult.DEGRADED,
    ServiceCause.ANSWERS_LATE: ServiceResult.DEGRADED,
    ServiceCause.CONTENT_LOST: ServiceResult.DEGRADED,
    ServiceCause.REQUESTS_HUNG: ServiceResult.DEGRADED,
    ServiceCause.UNRELATED_ROUTE_SUFFERED: ServiceResult.DEGRADED,
    ServiceCause.DEPENDENCY_AVOIDED: ServiceResult.DEGRADED,
    ServiceCause.RESTARTED: ServiceResult.DEGRADED,
    ServiceCause.CRASHED: ServiceResult.DEGRADED,
    ServiceCause.RECOVERED_LATE: ServiceResult.DEGRADED,
    **dict.fromkeys(leaks.CAUSES, ServiceResult.DEGRADED),
    **dict.fromkeys(recovery.PROOFS_OF_NO_RECOVERY, ServiceResult.NOT_RECOVERED),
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
    without_witness: ServiceFinding | None = None
    """The finding that replaces a pass unless a caller speaks for the clients that cannot be read, if there are any."""
    unread_messages: int = 0
    """The number of messages with those clients since the first fault."""
    dependency_messages: int = 0
    """The number of messages with the dependency since then, which is how much of its traffic a caller speaks for."""
    serves_requests: bool = False
    """Whether requests could be read, other than health checks."""


@dataclass(slots=True)
class BaselineMemo:
    """The latest baseline of an instance, and what it was learned from. Learning it is a third of a judgment."""

    key: object = None
    baseline: Baseline | None = None


def judge_service(  # noqa: C901 - one flat case for each finding
    seconds: Sequence[Second],
    faults: Sequence[FaultPeriod],
    expectations: Expectations,
    memo: BaselineMemo | None = None,
) -> Judgment:
    """Return what has happened to an instance of a service so far.

    Args:
        seconds: The instance's records in order. Some may be missing.
        faults: The periods of the faults that have begun, in order.
        expectations: What the experiment asks of the service.
        memo: The baseline of an earlier call for the same instance. It only saves time.
    """
    baseline = choose_baseline(seconds, faults, expectations, memo)
    if baseline is None:
        finding = _finding(
            Evidence(ServiceCause.NOT_OBSERVED if faults else ServiceCause.STILL_OBSERVING), expectations
        )
        return Judgment(finding, finding)
    if not faults:
        return _judge_baseline(seconds, baseline, expectations)

    steps = [fault for fault in faults if fault.kind is not PeriodKind.SWITCH]
    disturbed = exposure.before_restart(between(seconds, faults[0].onset_ms - SECOND_MS), steps)
    restarts = processes.count_restarts(disturbed)
    unread_ports = unread_clients.find_ports(seconds, baseline)
    has_unchecked_work = _has_work_outside_requests(baseline, unread_ports)

    def to_finding(evidence: Evidence, step: str | None, *, is_failure: bool = False) -> ServiceFinding:
        return structs.replace(
            _finding(evidence, expectations, step, is_failure),
            restarts=restarts,
            has_unchecked_work=has_unchecked_work,
            only_listens=baseline.work.only_listens,
        )

    latest = recovery.latest_fault(seconds, baseline, faults, expectations)
    recovered = recovery.judge_recovery(seconds, baseline, latest, expectations)
    objection = None if recovered.objection is None else to_finding(recovered.objection, latest.step)
    exposed = exposure.exposed_seconds(seconds, faults)
    failure_evidence = exposure.find_failure(exposure.before_restart(exposed, steps), steps, baseline, expectations)
    failure = None
    if failure_evidence is not None:
        failure = to_finding(failure_evidence, exposure.step_at(steps, failure_evidence.at_ms), is_failure=True)
    switch_crash = exposure.find_switch_crash(disturbed, steps, baseline) if len(steps) < len(faults) else None

    suspect = None
    if proof := recovery.find_missed_limit(seconds, baseline, steps, latest, expectations, recovered):
        evidence, fault = proof
        finding = to_finding(evidence, fault.step, is_failure=True)
        until_limit = between(seconds, 0, fault.end_ms + (0 if fault.is_until_recovered else expectations.recovery_ms))
        suspect = suspects.find_suspect(finding.cause, until_limit, baseline.seconds, fault)
        if objection is not None and fault is latest:
            objection = finding
        elif objection is None and fault.is_until_recovered:
            failure = finding  # This ends the task, so that no later step replaces it.
            failure_evidence = replace(evidence, at_ms=fault.end_ms)
    elif failure is not None:
        finding = failure
    elif switch_crash is not None:
        finding = to_finding(switch_crash, None, is_failure=True)
        failure_evidence = switch_crash
    elif objection is not None:
        finding = objection
    elif leak := leaks.find_leak(seconds, steps, expectations):
        finding = to_finding(leak, None, is_failure=leak.cause in leaks.CAUSES)
        objection = None if finding.is_failure else finding
    else:
        finding = to_finding(*exposure.describe(seconds, exposed, steps, baseline, expectations))
    failed_at_ms = 0 if failure_evidence is None else failure_evidence.at_ms
    requests = answers.count_requests(
        exposed, baseline.seconds, baseline.routes, content.count_by_second(baseline.losses)
    )
    suspect = suspect or exposure.explain_missing_evidence(finding, seconds, exposed, steps, baseline)
    without_witness = None
    if unread := exposure.judge_unread_clients(seconds, exposed, steps, baseline, expectations):
        without_witness = to_finding(unread, None, is_failure=unread.cause is ServiceCause.REQUESTS_HUNG)
    return Judgment(
        finding=finding,
        objection=objection,
        well_since_ms=recovered.well_since_ms,
        failure=failure,
        failed_at_ms=failed_at_ms,
        damage=recovered.damage,
        requests=requests,
        suspect=suspect,
        longest_wait_ms=answers.longest_wait_ms(exposed, baseline.routes),
        connects_for_each_call=connects_for_each_call(baseline.seconds),
        without_witness=without_witness,
        unread_messages=unread_clients.count_messages(exposed, LinkRole.CLIENTS, unread_ports),
        dependency_messages=unread_clients.count_messages(exposed, LinkRole.DEPENDENCY),
        serves_requests=answers.serves_requests(baseline.routes, exposed),
    )


def _has_work_outside_requests(baseline: Baseline, unread_ports: set[int]) -> bool:
    """Return whether a service was seen to do work that no request accounts for, and that may thus be jobs."""
    if baseline.calling_routes and not any(second.activity.background_calls for second in baseline.seconds):
        return False
    # Beside readable requests, a busy port is more likely that of workers or peers than that of the users.
    user_ports = () if baseline.calling_routes else unread_ports
    return work.has_work_apart_from(user_ports, baseline.seconds, baseline.work)


def _finding(
    evidence: Evidence, expectations: Expectations, step: str | None = None, is_failure: bool = False
) -> ServiceFinding:
    result = _RESULTS.get(evidence.cause, ServiceResult.UNKNOWN)
    watcher = expectations.watcher
    max_bytes = MAX_NAME_BYTES if watcher is None else MAX_WATCHER_NAME_BYTES
    finding = ServiceFinding(
        probe=expectations.probe,
        result=result,
        cause=evidence.cause,
        is_failure=is_failure or result is ServiceResult.NOT_RECOVERED,
        step=step and clip(step, max_bytes),
        subject=evidence.subject and clip(evidence.subject, max_bytes),
        count=evidence.count,
        total=evidence.total,
        duration_ms=evidence.duration_ms,
        exit_status=evidence.exit_status,
        dependency=expectations.dependency and clip(expectations.dependency, max_bytes),
    )
    if watcher is None:
        return finding
    return WatcherFinding(**structs.asdict(finding), service=clip(watcher.name, max_bytes), is_caller=watcher.is_caller)


# ---- The baseline


def choose_baseline(
    seconds: Sequence[Second],
    faults: Sequence[FaultPeriod],
    expectations: Expectations,
    memo: BaselineMemo | None = None,
) -> Baseline | None:
    """Return the task's own baseline or, until that is complete, that of the task before it with the new records.

    It is None if the task has no record from before its first fault.
    """
    # The log learns of a fault's start with a delay, so the second before it may already show its effects. Until there
    # is a fault, the baseline is what it would be if one began now.
    first_fault_ms = faults[0].onset_ms if faults else max((second.end_ms for second in seconds[-1:]), default=0)
    all_seconds = between(seconds, 0, first_fault_ms - SECOND_MS // 2)
    if all(second.activity.is_from_earlier_task for second in all_seconds):
        return None
    memo = memo or BaselineMemo()
    key = all_seconds[0].end_ms, all_seconds[-1].end_ms, expectations.lasting_part()
    if memo.baseline is None or memo.key != key:
        memo.key = key
        memo.baseline = _learn_best_baseline(all_seconds, expectations)
    return memo.baseline._replace(losses=content.find_losses(seconds, faults, memo.baseline.routes, expectations))


def _learn_best_baseline(all_seconds: Sequence[Second], expectations: Expectations) -> Baseline:
    own_seconds = [second for second in all_seconds if not second.activity.is_from_earlier_task]
    baseline = learn_baseline(own_seconds, expectations)
    objection = object_to_baseline(baseline)
    is_incomplete = objection is not None and objection.cause is ServiceCause.STILL_OBSERVING
    # The first fault does not wait for a watcher, whose own records may thus be too few to show its rarer work.
    if len(own_seconds) < len(all_seconds) and (is_incomplete or baseline.is_of_watcher):
        longer = learn_baseline(all_seconds, expectations)
        if is_incomplete or not _differs_from_earlier_task(all_seconds, longer, expectations):
            baseline = longer
    return baseline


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
    earlier = learn_baseline(earlier_seconds, expectations)
    return (
        seconds[-1].activity.lasting_processes != earlier.processes.lasting
        or processes.judge_recovery(seconds, earlier.processes, pause_ms).objection is not None
        or answers.judge_recovery(seconds, earlier.routes, pause_ms, pause_ms, is_interim=True).objection is not None
        or not work.has_gone_on(seconds, earlier.work, pause_ms)
    )
