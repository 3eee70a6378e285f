"""The wording of a scan's findings. The evidence states only what was measured, and likely causes belong in the fix."""

from __future__ import annotations

import re
from http import HTTPStatus
from typing import Final, assert_never

from raftchaos.model.api.scan_report import AcceptedFinding, ReportedFinding
from raftchaos.model.scan import results
from raftchaos.model.scan.outcomes import Outcome, OutcomeKind
from raftchaos.model.scan.results import CheckName, Dependency, Finding
from raftchaos.report import fixes
from raftchaos.report.scan.libraries import client_advice
from raftchaos.report.scan.workers import worker_finding_title
from raftchaos.report.text import count_of, format_duration, format_latency, format_names

_TITLES: Final = {
    CheckName.TIMEOUT: "Missing or long timeout for {}",
    CheckName.RECOVERY: "Poor recovery from a fault at {}",
    CheckName.DUPLICATE_WRITE: "Duplicate write to {}",
    CheckName.SWALLOWED_ERROR: "Swallowed error from {}",
    CheckName.WRONG_STATUS: "Wrong status when {} fails",
    CheckName.RETRY_STORM: "Retry storm against {}",
    CheckName.ISOLATION: "No isolation from {}",
    CheckName.LATENCY_AMPLIFICATION: "Amplified latency of {}",
}
_CAUSES: Final = {
    "never_reconnected": "no new connection",
    "never_recovered": "requests keep failing",
    "half_open": "silent connections stay in use",
    "later_requests_failed": "later requests fail",
    "rapid_retries": "no pauses",
    "retry_after_ignored": "Retry-After is ignored",
}
"""The wording of the causes with which fingerprints end. Any other cause is the name of a request or a call."""
_PAST_FAULTS: Final = {
    "reset_peer": "a connection to {} was reset",
    "lose_reply": "a reply from {} was lost",
    "half_open": "the open connections to {} went silent",
    "blackhole": "{} hung for a while",
}
"""For each type of fault, a clause that says what happened to a dependency."""
_METHOD_AND_PATH: Final = re.compile("[A-Z]+ /")
_CALL_UNITS: Final = {"postgresql": "queries", "mysql": "queries", "mongodb": "commands", "redis": "commands"}
"""The word for the calls of each protocol that has one of its own."""


def check_label(check: CheckName) -> str:
    """Return the name of a check in words, such as "duplicate write"."""
    return check.replace("_", " ")


def finding_title(finding: Finding) -> str:
    """Return a few words that name a finding's check, its dependency and its cause, which no other finding shares."""
    if isinstance(finding.evidence, results.FailedTrials):
        return worker_finding_title(finding.check, finding.evidence.trials[0].trial)
    if isinstance(finding.evidence, results.ServiceExited):
        return f"The service exits after a fault at {finding.dependency}"
    if isinstance(finding.evidence, results.MisleadingStatus):
        return f"Wrong status {finding.evidence.status} when {finding.dependency} fails"
    title = _TITLES[finding.check].format(finding.dependency)
    cause = finding.fingerprint.partition(f"{finding.check}:{finding.dependency}:")[2]
    return f"{title}: {without_backticks(_CAUSES.get(cause, cause))}" if cause else title


def request_label(name: str) -> str:
    """Return a request's name for use in a sentence. Unless it is a method and a path, it is quoted."""
    return name if _METHOD_AND_PATH.match(name) else f'"{name}"'


def without_backticks(name: str) -> str:
    """Return an untrusted name in a form that is safe within a text whose backticks enclose code."""
    return name.replace("`", "'")


def describe_finding(finding: Finding, dependency: Dependency, accepted: AcceptedFinding | None) -> ReportedFinding:
    """Return a finding about requests together with its evidence and its fix in full sentences."""
    sentences = [_evidence(finding, dependency)]
    if other_requests := [request_label(name) for name in finding.requests[1:]]:
        sentences.append(f"This also affects {format_names(other_requests)}.")
    return ReportedFinding(
        fingerprint=finding.fingerprint,
        check=finding.check,
        severity=finding.severity,
        title=finding_title(finding),
        text=" ".join(sentences),
        fix=" ".join(sentence for sentence in _fix(finding, dependency) if sentence),
        accepted=accepted,
    )


def describe_outcome(outcome: Outcome) -> str:
    """Return how a request ended, as a phrase that follows the request's name, such as "got 503"."""
    match outcome.kind:
        case OutcomeKind.GOOD:
            return f"got {outcome.status}" if outcome.status else "succeeded"
        case OutcomeKind.BAD_STATUS:
            return f"got {outcome.status}"
        case OutcomeKind.BAD_CONTENT:
            return f"got a wrong response ({outcome.detail})" if outcome.detail else "got a wrong response"
        case OutcomeKind.NO_RESPONSE:
            return "did not finish in time"
        case OutcomeKind.NO_CONNECTION:
            return "got no response"
        case OutcomeKind.EXIT_CODE:
            return f"exited with code {outcome.exit_code}"
        case OutcomeKind.EXCEPTION:
            return f"raised {outcome.detail or 'an exception'}"
        case _:
            assert_never(outcome.kind)


def _evidence(finding: Finding, dependency: Dependency) -> str:  # noqa: C901 - one flat case for each kind
    request = request_label(finding.requests[0])
    name = finding.dependency
    call = finding.calls[0] if finding.calls else "a call"
    assert not isinstance(finding.evidence, results.FailedTrials), "`workers` words the findings about a worker"
    match finding.evidence:
        case results.StillWaiting(waited_seconds):
            at_call = f" ({call})" if finding.calls else ""
            return f"{request} was still waiting for {name}{at_call} after {format_duration(waited_seconds)}."
        case results.LaterRequestsFailed(failed_requests, recovery_seconds, outcome):
            return (
                f"After {_past_fault(finding)}, {count_of(failed_requests, 'later request')} failed: {request} "
                f"{describe_outcome(outcome)}. It worked again after {_precise_duration(recovery_seconds)}."
            )
        case results.NeverRecovered(_, waited_seconds, outcome) if outcome.is_good:
            return (
                f"After {_past_fault(finding)}, the service did not reconnect within "
                f"{format_duration(waited_seconds)}: {request} still succeeded, but without {name}."
            )
        case results.NeverRecovered(failed_requests, waited_seconds, outcome):
            return (
                f"After {_past_fault(finding)}, the service did not recover within {format_duration(waited_seconds)}: "
                f"{request} {describe_outcome(outcome)} ({count_of(failed_requests, 'failure')} in a row)."
            )
        case results.ServiceExited(exit_code):
            ending = f"was ended by signal {-exit_code}" if exit_code < 0 else f"exited with code {exit_code}"
            return f"After {_past_fault(finding)} during {request}, the service {ending}."
        case results.WriteRepeated(times_sent, has_changed_key):
            key = "with a different idempotency key" if has_changed_key else "without an idempotency key"
            if dependency.protocol != "http":
                key = f"and {name} accepted it each time"
            return f"After a lost reply from {name}, {request} sent {call} {_times(times_sent)}, {key}."
        case results.FailedWriteConfirmed(outcome):
            return f"When {call} never reached {name}, {request} still {describe_outcome(outcome)}."
        case results.MisleadingStatus(status, normal_status):
            cause = f"When {call} failed at {name}" if finding.calls else f"With {name} down"
            return f"{cause}, {request} got {status} (normally {normal_status})."
        case results.RapidRetries(attempts, duration_seconds):
            action = f"sent {call}" if finding.calls else "tried to connect"
            return (
                f"While {name} was failing, a single {request} {action} {attempts} times in "
                f"{_precise_duration(duration_seconds)}."
            )
        case results.RetryAfterIgnored(retry_after_seconds, waited_seconds):
            return (
                f"When {name} asked for a pause of {format_duration(retry_after_seconds)} with Retry-After, {request} "
                f"repeated {call} after {_precise_duration(waited_seconds)}."
            )
        case results.OtherRequestsBlocked(blocked_requests, concurrent_requests, waited_seconds):
            blocked = format_names([request_label(blocked_name) for blocked_name in blocked_requests])
            subject = "it does" if len(blocked_requests) == 1 else "they do"
            return (
                f"While {name} hung and {request} was sent {_times(concurrent_requests)} at once, "
                f"{blocked} did not succeed within {_precise_duration(waited_seconds)} either, "
                f"although {subject} not use {name}."
            )
        case results.SequentialCalls(calls, added_latency_seconds, normal_seconds, slowed_seconds):
            return (
                f"{request} makes {calls} {_call_unit(dependency)} to {name} in sequence, which turn a delay of "
                f"{_precise_duration(added_latency_seconds)} into {_precise_duration(slowed_seconds - normal_seconds)}."
            )
        case _:
            assert_never(finding.evidence)


def _fix(finding: Finding, dependency: Dependency) -> list[str]:
    """Return the sentences of a finding's fix, some of which may be empty."""
    name = without_backticks(finding.dependency)
    client = client_advice(dependency)
    assert not isinstance(finding.evidence, results.FailedTrials), "`workers` words the findings about a worker"
    match finding.evidence:
        case results.StillWaiting():
            return [fixes.add_timeout(name, client.timeout)]
        case results.LaterRequestsFailed() | results.NeverRecovered():
            # Only a timeout reveals that a connection has gone silent.
            if any(fault.type == "half_open" for fault in finding.faults):
                return [
                    f"Close a connection to {name} when a call on it times out, and open a new one.",
                    client.timeout,
                ]
            return [fixes.reconnect(name), client.reconnect]
        case results.ServiceExited():
            return [fixes.keep_running(name), client.exit]
        case results.WriteRepeated():
            return [fixes.make_writes_idempotent(), client.duplicate_write]
        case results.FailedWriteConfirmed():
            return [fixes.report_failure(name), "If this write may be lost, accept the finding."]
        case results.MisleadingStatus(status):
            return [fixes.correct_status(name, str(status), is_redirect=status < HTTPStatus.BAD_REQUEST)]
        case results.RapidRetries():
            return [fixes.limit_retries(), client.retries]
        case results.RetryAfterIgnored():
            return ["Wait as long as `Retry-After` says, or fail the request if that is too long.", client.retries]
        case results.OtherRequestsBlocked():
            return [
                f"Keep calls to {name} from blocking an event loop, a shared lock or all workers: limit how many may "
                "wait at once (a bulkhead), and give them a short timeout."
            ]
        case results.SequentialCalls():
            return [fixes.make_fewer_calls(name, _call_unit(dependency)), client.batching]
        case _:
            assert_never(finding.evidence)


def _past_fault(finding: Finding) -> str:
    fault_type = finding.faults[0].type if finding.faults else ""
    if fault_type == "reset_peer" and not finding.calls:
        return f"a short outage of {finding.dependency}"
    return _PAST_FAULTS.get(fault_type, "{} failed for a while").format(finding.dependency)


def _call_unit(dependency: Dependency) -> str:
    return _CALL_UNITS.get(dependency.protocol, "calls")


def _times(count: int) -> str:
    return "twice" if count == 2 else f"{count} times"


def _precise_duration(seconds: float) -> str:
    return format_latency(seconds * 1000) if seconds < 1 else format_duration(seconds)
