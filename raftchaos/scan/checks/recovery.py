"""The recovery check: once a fault has ended, the service or the worker must work again.

It is a weakness if a service exits, keeps failing, keeps skipping its work, never reconnects, or keeps using silent
connections. So is a job, or other work after a response, that does not run again until the service is restarted. For a
worker, it is one if the process exits, or keeps running without taking new jobs.

A service may need a moment, because of a reconnect backoff or an open circuit breaker. Such a service recovers with
time, whereas a pool of broken connections recovers only by failing one request for each of them. The reproduction tells
the two apart: it waits for longer than the recovery took, and only then sends the next request.

Not a finding: a backoff or a circuit breaker that ends by itself, one or two later failures, and work after a
response that a restart does not bring back either.
"""

from typing import Final

from raftchaos.common.records.record import Count, Finite, Integer, Text
from raftchaos.proxy.results.calls import CallKind, CallOutcome
from raftchaos.reports import fixes
from raftchaos.reports.text import count_of, format_duration
from raftchaos.scan.checks.framework.check import Check, Evidence, JobCheck, Judgment, Plan, Weakness
from raftchaos.scan.checks.framework.lasting_change import (
    LastingChange,
    describe_lasting_change,
    describe_past_fault,
    judge_deviations,
    past_fault_type,
)
from raftchaos.scan.history.deviations import CallOrigin, Deviations, WrongResponse
from raftchaos.scan.history.jobs import WorkerFault, WorkerState, WorkerTrialResult
from raftchaos.scan.history.requests import History
from raftchaos.scan.model import check_names, harms
from raftchaos.scan.model.cases import Gap, GapKind, NotTested
from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile
from raftchaos.scan.model.settings import WorkerSettings
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import describe_exit, describe_outcome, precise_duration, request_label
from raftchaos.scan.wording.workers import describe_trials, job_fix, queue_label, share_of_jobs

_MIN_FAILED_REQUESTS: Final = 3
"""The number of later failures that make a finding. Most clients notice a broken connection only by failing once."""
_GRACE_FACTOR: Final = 1.5
"""The multiple of the observed recovery time for which a reproduction leaves the service alone."""
_GRACE_MARGIN_SECONDS: Final = 0.5
"""The time that is added to that wait. Factor and margin allow for a backoff that has jitter, or that grows."""
_NOT_CALLED_AGAIN: Final = NotTested(
    "not_called_again",
    "the request succeeded after the fault, but without calling the dependency",
    GapKind.UNTESTED,
    remedy="Raise `--timeout`",
)
STILL_RECONNECTING: Final = NotTested(
    "still_reconnecting",
    "requests were still failing when the time was up, while the service replaced its silent connections",
    GapKind.UNTESTED,
)

_FLAG_FIX: Final = (
    "Look for a lock or a flag that the failure has left set. Reset it on every path, and retry that if it fails."
)
_CAUSES: Final = {
    "never_reconnected": "no new connection",
    "never_recovered": "requests keep failing",
    "work_skipped": "requests skip their work",
    "work_stopped": "background work never runs again",
    "half_open": "silent connections stay in use",
    "later_requests_failed": "later requests fail",
}


class LaterRequestsFailed(Evidence, frozen=True, tag="later_requests_failed"):
    """Requests that were sent after the fault had ended failed, before the service recovered by itself."""

    failed_requests: Count
    recovery_seconds: Finite
    outcome: Outcome
    fault_type: Text = "reset_peer"


class ServiceExited(Evidence, frozen=True, tag="service_exited"):
    """The service's process ended."""

    exit_code: Integer
    """The exit code, or the negated number of the signal that ended the process."""
    fault_type: Text = "reset_peer"


# ---- Services


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    yield from faults.resets(profile, call)
    if call.is_regular and profile.is_first_call(call):
        yield faults.outage(profile, [call.dependency])
        if _first_to_keep_silent_connection(call.dependency, knowledge) == profile.name:
            yield faults.half_open(profile, call.dependency)
    # A held call shows whether the client keeps a silent connection, even if no other check holds one.
    user = knowledge.first_user(call.dependency) if call.is_regular and call.kind is not CallKind.BLOCKING else None
    if user is not None and (not user.is_concurrent or (user is profile and profile.is_first_call(call))):
        yield faults.held_calls(profile, call)[0]


def _first_to_keep_silent_connection(dependency: str, knowledge: Knowledge) -> str | None:
    """Return the first request that failed on a held call, but left its connection open and may use it again."""
    for past in knowledge.held_call_trials:
        has_failed = past.outcome.kind not in (OutcomeKind.GOOD, OutcomeKind.NO_RESPONSE)
        if has_failed and past.has_pending_call and past.trial.dependency == dependency:
            return past.trial.request
    return None


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    recovery = history.recovery
    fault_type = past_fault_type(history)
    if recovery.exit_code is not None:
        return Weakness(harms.STAYS_DOWN, ServiceExited(recovery.exit_code, fault_type), "exited")
    if recovery.is_rate_limited:
        return Gap.REQUEST_REJECTED
    if not recovery.is_complete:
        if recovery.seconds < knowledge.settings.recovery_seconds:
            return Gap.SIMILAR_FINDING  # The scan waits less once it knows that the service does not recover.
        if not recovery.succeeds:
            return Weakness(harms.STAYS_DOWN, LastingChange.of(history), "never_recovered")
        # Stored damage cannot be reproduced, so it must at least be new. The scan may have emptied a queue earlier.
        statuses = [response.outcome.status for response in recovery.deviations.wrong_responses]
        if recovery.survives_restart and history.outcome.status in statuses:
            return Gap.STORED_DAMAGE
        cause = "work_skipped" if statuses else "never_reconnected"
        return Weakness(harms.STAYS_DEGRADED, LastingChange.of(history), cause)
    if recovery.deviations.lacks(CallOrigin.LATER_WORK):
        return judge_deviations(history, knowledge.settings, "work_stopped")
    judgment: Judgment = _NOT_CALLED_AGAIN if recovery.skips_dependency else None
    if history.trial.has_fault("half_open") and not history.outcome.is_good:
        # A service that closes or opens connections is working its way through a pool of silent ones.
        calls = [call for call in history.calls if call.proxy == history.trial.dependency]
        if not any(call.kind is CallKind.CONNECT or call.outcome is CallOutcome.CLIENT_CLOSED for call in calls):
            deviations = Deviations(history.seconds, wrong_responses=(WrongResponse(profile.name, history.outcome),))
            return Weakness(harms.STAYS_DOWN, LastingChange(deviations, fault_type), "half_open")
        judgment = STILL_RECONNECTING
    if recovery.last_failure is not None and recovery.failed_requests >= _MIN_FAILED_REQUESTS:
        failures = LaterRequestsFailed(recovery.failed_requests, recovery.seconds, recovery.last_failure, fault_type)
        grace_seconds = _GRACE_FACTOR * recovery.seconds + _GRACE_MARGIN_SECONDS
        return Weakness(harms.PASSING_ERROR, failures, "later_requests_failed", grace_seconds, may_end_with_time=True)
    return judgment


def describe(finding: Finding, dependency: Dependency) -> Description:
    name = dependency.name
    evidence: LaterRequestsFailed | LastingChange | ServiceExited = finding.evidence
    fault = describe_past_fault(evidence.fault_type, finding.site)
    if isinstance(evidence, ServiceExited):
        title = f"The service exits after a fault at {name}"
        text = f"After {fault}, the service {describe_exit(evidence.exit_code)}."
        if finding.details.has_unhandled_error_event:
            fix = "Add a listener for the `error` event that ended the process."
            return Description(title, text, fix, Problem.UNHANDLED_ERROR_EVENT)
        return Description(title, text, fixes.keep_running(name))
    title = f"Poor recovery from a fault at {name}: {_CAUSES[finding.cause]}"
    if isinstance(evidence, LastingChange):
        return Description(title, describe_lasting_change(finding), _fix(evidence, name))
    text = (
        f"After {fault}, {count_of(evidence.failed_requests, 'later request')} failed: "
        f"{request_label(finding.site.request)} {describe_outcome(evidence.outcome)}. "
        f"It worked again after {precise_duration(evidence.recovery_seconds)}."
    )
    return Description(title, text, fixes.reconnect(name))


def _fix(evidence: LastingChange, dependency: str) -> str:
    deviations = evidence.deviations
    if deviations.lock_dependency is not None:
        return (
            f"Look for a lock in {deviations.lock_dependency} that the failed request has left "
            "behind. Release it on every path, even if the call that takes it fails, since that may have taken effect. "
            "Remove the lock before you scan again."
        )
    if deviations.is_cured_by_restart is False:
        return (
            "Look for what the failed request has stored, such as a lock or an incomplete record, and undo that on "
            "every path. Remove it before you scan again."
        )
    if evidence.fault_type == "half_open":  # Only a timeout reveals that a connection has gone silent.
        return f"Close a connection to {dependency} when a call on it times out, and open a new one."
    if deviations.lacks(CallOrigin.LATER_WORK):
        return f"Catch the error of each job, and discard the connection or session that has failed. {_FLAG_FIX}"
    if deviations.lacks(CallOrigin.REQUEST):
        return _FLAG_FIX
    if evidence.waits_in_process:
        return (
            f"The request waits without calling {dependency}, so look for a lock in the process, or a slot of a pool, "
            "that the failed request still holds. Release it on every path, as with `finally`."
        )
    return fixes.reconnect(dependency)


CHECK = Check(
    name=check_names.RECOVERY,
    summary="Once a fault has ended, the service works again.",
    plan=plan,
    judge=judge,
    describe=describe,
    judges_recovery=True,
    explains_restarts=True,
    compares_requests=True,
    needs_service=True,
    applies_to_sqlite=True,
)


# ---- Workers


def judge_worker(history: WorkerTrialResult, settings: WorkerSettings) -> Judgment:
    if history.worker is WorkerState.EXITED:
        # A supervisor notices an exit, so it does less harm than a stall.
        return Weakness(harms.FAULT_AMPLIFIED, history, "worker_exited")
    if history.worker is WorkerState.STALLED:
        # A silent connection calls for a timeout, and every other fault for the handling of an error.
        cause = "silence:worker_stalled" if history.trial.fault is WorkerFault.HALF_OPEN else "worker_stalled"
        return Weakness(harms.STAYS_DOWN, history, cause)
    return None


def describe_worker(finding: Finding, dependency: Dependency) -> Description:
    result: WorkerTrialResult = finding.evidence
    if result.worker is WorkerState.EXITED:
        return describe_trials(finding, "The worker exits", _symptom, *_exit_fix(result, dependency))
    return describe_trials(finding, "The worker takes no more jobs", _symptom, *_stall_fix(result, dependency))


def _exit_fix(result: WorkerTrialResult, dependency: Dependency) -> list[str]:
    name = queue_label(dependency)
    fix = [f"Catch errors from {name} in the loop that fetches and acknowledges jobs, and reconnect with a backoff."]
    if result.is_outside_queue:
        fix = ["Keep the error of a job from ending the worker.", *job_fix(result, dependency)]
    return [*fix, "If a supervisor restarts the worker, accept the finding."]


def _symptom(result: WorkerTrialResult) -> str:
    if result.worker is WorkerState.EXITED:
        return f"the worker {describe_exit(result.exit_code or 0)}"
    text = f"the worker kept running, but left new jobs waiting for up to {format_duration(result.waited_seconds)}"
    return f"{text}, and {share_of_jobs(result.not_done, result)} not done" if result.not_done else text


def _stall_fix(result: WorkerTrialResult, dependency: Dependency) -> list[str]:
    if result.is_outside_queue:
        return job_fix(result, dependency)
    name = queue_label(dependency)
    if result.trial.fault is WorkerFault.HALF_OPEN:
        return [f"Give every call to {name} a timeout, including the blocking fetch, and reconnect when it expires."]
    if not result.trial.dependency:
        return ["Let the locks and leases of a dead worker expire, so that its successor can take jobs."]
    return [
        f"After any error from {name}, reconnect and start consuming again, with a limited backoff. Let the "
        "process exit if its consumer has ended, so that a supervisor notices.",
    ]


WORKER_CHECK = JobCheck(
    name=CHECK.name,
    summary="The worker keeps running through a fault, and then does new jobs.",
    judge=judge_worker,
    describe=describe_worker,
    explains_restarts=True,
)
