"""The timeout check: a request must not wait without limit for a dependency that does not reply.

A call is held, and it is a weakness if the request still waits after `--timeout`. Standalone requests get that at each
call. Flows and batch jobs get it once for each client and, if that has a timeout, at the other calls, which come last.
If it has none, and the scan has `--accepted`, each step is tried for which that finding is not accepted yet.
If each call has a timeout, but the attempts may add up to more than that, the whole dependency hangs too. That trial is
slow, so it runs only then.

Not a finding: any response in time, even an error. A call that is meant to block is not tested. A new connection is
left silent, but its TCP handshake never hangs.
"""

from dataclasses import replace

from raftchaos.common.records.record import Finite
from raftchaos.proxy.results.calls import CallKind
from raftchaos.reports import fixes
from raftchaos.reports.text import format_duration
from raftchaos.scan.checks.framework.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.requests import History
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import WHOLE_DEPENDENCY, Gap, GapKind, NotTested
from raftchaos.scan.model.procedures import ProcedureName
from raftchaos.scan.model.profiles import DistinctCall, Occurrence, RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.trials import Impact
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding, Problem
from raftchaos.scan.wording.sentences import paragraph, request_label


class StillWaiting(Evidence, frozen=True, tag="still_waiting"):
    """The request was still waiting for a call that got no reply."""

    waited_seconds: Finite
    is_connecting: bool = False
    """Whether the call sets up a connection."""
    gave_up_after_seconds: Finite | None = None
    """When the request ended by itself, if that was soon after the scan's timeout."""


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    if call.kind is CallKind.BLOCKING:
        yield NotTested(
            "blocking_call",
            "the call is meant to wait, so the scan cannot tell how long is too long",
            GapKind.OUT_OF_SCOPE,
        )
    elif not (profile.is_concurrent or call.is_regular) and knowledge.first_user(call.dependency) is not None:
        yield WHOLE_DEPENDENCY
    else:
        yield from faults.held_calls(profile, call)
        is_awaited = call.occurrence is Occurrence.ALWAYS and call.example.started_at <= profile.last_responded_at
        is_client_tested = knowledge.has_timeout(call.dependency) or knowledge.lacks_timeout(call.dependency)
        if is_awaited and not profile.is_concurrent and is_client_tested:
            yield replace(faults.held_call(profile, call), is_optional=True)  # Each call may set a deadline of its own.
        if profile.is_first_call(call) and _timeouts_may_add_up(profile, call.dependency, knowledge):
            yield faults.hang(profile, call.dependency)


def _timeouts_may_add_up(profile: RequestProfile, dependency: str, knowledge: Knowledge) -> bool:
    """Return whether each call has a timeout, but the request tries so often that it may still wait too long."""
    if profile.is_batch_job:
        return False
    past_trials = knowledge.past_trials(profile.name, dependency)
    held = [past for past in past_trials if past.trial.procedure is ProcedureName.HOLD]
    # A request that needs the dependency, yet survives a held call, has tried again. It may do so without limit.
    is_required = any(past.trial.impact is Impact.OUTAGE and not past.outcome.is_good for past in past_trials)
    if is_required and any(past.outcome.is_good for past in held):
        return True
    wait = max((past.seconds for past in held), default=0.0)
    attempts = max((past.affected_calls for past in past_trials if past.trial.has_fault("reset_peer")), default=0)
    return wait < knowledge.settings.timeout_seconds <= wait * attempts


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    trial = history.trial
    if history.has_response:
        return None
    if history.seconds < knowledge.settings.timeout_seconds + profile.seconds:
        return Gap.NO_OUTCOME
    # A batch job may be slow because each of its many items fails slowly. Only a single call shows a missing timeout.
    if profile.is_batch_job and not history.has_pending_call:
        return None
    # Added latency and other sends make a trial slow even if each call has a timeout.
    if trial.has_fault("latency") or not trial.traits.shows_response_time:
        return None
    # A single error reply has asked for a pause, with `Retry-After`.
    if trial.impact is Impact.SINGLE_FAILURE and trial.has_fault("http_error"):
        return None
    call = profile.all_calls.get((trial.dependency, trial.call))
    evidence = StillWaiting(history.seconds, call is not None and call.is_setup, history.late_response_seconds)
    severity = harms.FAULT_AMPLIFIED if history.late_response_seconds is None else harms.SLOW
    return Weakness(severity, evidence, is_reproduced=history.was_repeated)


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = dependency.name
    evidence: StillWaiting = finding.evidence
    awaited = f"a new connection to {name}" if evidence.is_connecting else name
    if finding.site.call:
        awaited += f" ({finding.site.call})"
    if evidence.gave_up_after_seconds is not None and finding.severity is harms.SLOW:
        return Description(
            title=f"Long timeout for {name}",
            text=f"{request} gave up on {awaited} only after {format_duration(evidence.gave_up_after_seconds)}.",
            fix="Shorten that timeout or, if your clients wait that long, raise the scan's `--timeout`.",
            problem=Problem.TIMEOUT,
        )
    is_database = traits_of(dependency.protocol).is_database
    return Description(
        title=f"Missing or long timeout for {name}",
        text=f"{request} was still waiting for {awaited} after {format_duration(evidence.waited_seconds)}.",
        fix=paragraph(
            "Limit the time for opening a connection too, including its handshake." if evidence.is_connecting else "",
            fixes.add_timeout(name),
            "A limit that the server enforces does not help when the network hangs." if is_database else "",
        ),
        problem=Problem.TIMEOUT,
    )


CHECK = Check(
    name="timeout",
    summary="A request does not wait longer than `--timeout` for a dependency that is silent.",
    plan=plan,
    judge=judge,
    describe=describe,
)
