"""The retry storm check: a failing call must not be repeated many times without a pause, or against `Retry-After`.

It is a weakness if a request tries a call eight times with a median pause below 25 ms, or repeats it well before
`Retry-After` has passed.

Not a finding: a pool that discards its idle connections one after the other, and many different calls that each fail
once.
"""

import statistics
from collections import Counter
from collections.abc import Sequence
from http import HTTPStatus
from itertools import pairwise
from typing import Final

from raftchaos.common.records.record import Count, Finite
from raftchaos.proxy.results.calls import CONNECT_CALL, Call, CallKind, CallOutcome, CallProtocol
from raftchaos.reports import fixes
from raftchaos.reports.text import format_duration
from raftchaos.scan.checks.framework.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.later_work import LaterWork
from raftchaos.scan.history.requests import History
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import Gap, GapKind, NotTested
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.trials import Impact
from raftchaos.scan.planning import faults
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import precise_duration, request_label

_MIN_ATTEMPTS: Final = 8
"""The number of attempts that make a storm. Common clients try up to five times, and two layers of three make nine."""
_MIN_PAUSE_SECONDS: Final = 0.025
"""The median pause that counts as backing off. A busy machine lengthens pauses, so it cannot cause a finding."""
_RETRY_AFTER_SECONDS: Final = 2
_RETRY_AFTER_TOLERANCE: Final = 0.6
"""The share of the requested delay that a client must wait. It exceeds the common first backoff of 0 to 1 s."""
_AWS_LIBRARY_PREFIXES: Final = ("boto", "aws-", "aiobotocore")
"""The services of AWS ask for a pause by an error code rather than by the header, so their clients may ignore it."""
_CONNECTIONS_PER_CALL: Final = 2
"""The connections that one call may cause during an outage: its own, and one to write a fallback value to a cache."""
_MAY_BE_SEPARATE_CALLS: Final = NotTested(
    "may_be_separate_calls",
    "the request connected many times without a pause, but perhaps for different calls",
    GapKind.NOTE,
)


class RapidRetries(Evidence, frozen=True, tag="rapid_retries"):
    """A single request tried a failing call many times without a pause."""

    attempts: Count
    duration_seconds: Finite


class RetryAfterIgnored(Evidence, frozen=True, tag="retry_after_ignored"):
    """A call was repeated earlier than the `Retry-After` header of its response allowed."""

    retry_after_seconds: Finite
    waited_seconds: Finite


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    failures = faults.lasting_failures(profile, call)
    # Logging in again looks like a pause on a busy machine, so the finding from an error reply replays more reliably.
    yield from reversed(failures) if traits_of(call.protocol).is_database else failures
    is_aws = knowledge.client_libraries.get(call.dependency, "").lower().startswith(_AWS_LIBRARY_PREFIXES)
    # A relay that polls an outbox repeats a call at its own steady pace, whatever the reply was.
    is_later_work = call.key in LaterWork.of(profile).writes
    if call.protocol is CallProtocol.HTTP and call.is_regular and not is_aws and not is_later_work:
        parameters = {"statusCode": 429, "headers": {"Retry-After": str(_RETRY_AFTER_SECONDS)}}
        yield faults.single_failure(profile, call, "http_error", parameters)


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    trial = history.trial
    if trial.impact is Impact.SINGLE_FAILURE and trial.has_fault("http_error"):
        return _judge_retry_after(history, profile)
    calls = [call for call in history.calls if call.proxy == trial.dependency]
    if trial.impact not in (Impact.LASTING_FAILURE, Impact.OUTAGE):
        return None
    failing_call = profile.all_calls.get((trial.dependency, trial.call))
    is_connecting = failing_call is None or failing_call.is_setup
    connects = [call for call in calls if call.kind is CallKind.CONNECT]
    attempts = connects if is_connecting else _repeated_calls(calls, profile)
    if len(attempts) < _MIN_ATTEMPTS or statistics.median(_pauses(attempts, calls)) >= _MIN_PAUSE_SECONDS:
        return None
    if is_connecting and knowledge.background.uses(trial.dependency):
        return Gap.UNATTRIBUTED_CALL
    usual_connections = _CONNECTIONS_PER_CALL * sum(call.max_count for call in profile.calls_to(trial.dependency))
    if is_connecting and (not usual_connections or len(attempts) < _MIN_ATTEMPTS * usual_connections):
        return _MAY_BE_SEPARATE_CALLS
    duration = attempts[-1].started_at - attempts[0].started_at
    return Weakness(harms.FAULT_AMPLIFIED, RapidRetries(len(attempts), duration), "rapid_retries")


def _repeated_calls(calls: Sequence[Call], profile: RequestProfile) -> list[Call]:
    """Return the failed attempts if there are far more than the request normally makes, or else an empty list."""
    failed = [call for call in calls if call.fault_ids]
    normal = profile.all_calls.get(call_key(failed[0])) if failed else None
    if normal is None:
        return []
    # A pool that finds one idle connection broken after the other is not retrying the dependency.
    new_connections = {call.connection for call in calls if call.kind is CallKind.CONNECT}
    attempts = [
        call
        for call in failed
        if call is failed[0] or call.outcome is CallOutcome.ERROR or call.connection in new_connections
    ]
    repetitions = max(Counter(call.digest for call in attempts).values())
    is_storm = (
        repetitions >= _MIN_ATTEMPTS * normal.max_repetitions or len(attempts) >= _MIN_ATTEMPTS * normal.max_count
    )
    return attempts if is_storm else []


def _pauses(attempts: Sequence[Call], calls: Sequence[Call]) -> list[float]:
    """Return the longest silence between each two attempts. The time that reconnecting takes is not a pause."""
    attempt_ids = {call.id for call in attempts}
    pauses: list[float] = []
    for before, after in pairwise(call for call in calls if attempts[0].id <= call.id <= attempts[-1].id):
        if before.id in attempt_ids:
            pauses.append(0.0)
        pauses[-1] = max(pauses[-1], after.started_at - (before.ended_at or before.started_at))
    return pauses


def _judge_retry_after(history: History, profile: RequestProfile) -> Weakness | None:
    """Judge the time from a reply with status 429 until the last repetition of its call."""
    rejected = next((call for call in history.affected_calls if call.status == HTTPStatus.TOO_MANY_REQUESTS), None)
    normal = profile.distinct_call(rejected) if rejected else None
    if rejected is None or normal is None:
        return None
    same_name = [call for call in history.calls if call_key(call) == call_key(rejected)]
    attempts = [call for call in same_name if call.digest == rejected.digest]
    if len(attempts) <= normal.max_repetitions:
        # A retry may have new content, such as a timestamp. It then shows only in the number of calls.
        if len(same_name) <= normal.max_count:
            return None
        attempts = same_name
    waited = attempts[-1].started_at - rejected.started_at
    if waited >= _RETRY_AFTER_TOLERANCE * _RETRY_AFTER_SECONDS:
        return None
    return Weakness(harms.SLOW, RetryAfterIgnored(_RETRY_AFTER_SECONDS, waited), "retry_after_ignored")


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = dependency.name
    evidence: RapidRetries | RetryAfterIgnored = finding.evidence
    call = finding.site.call
    if isinstance(evidence, RetryAfterIgnored):
        return Description(
            title=f"Retry storm against {name}: Retry-After is ignored",
            text=f"When {name} asked for a pause of {format_duration(evidence.retry_after_seconds)} with Retry-After, "
            f"{request} repeated {call} after {precise_duration(evidence.waited_seconds)}.",
            fix="Wait as long as `Retry-After` says, or fail the request if that is too long.",
        )
    action = "tried to connect" if call in ("", CONNECT_CALL) else f"sent {call}"
    return Description(
        title=f"Retry storm against {name}: no pauses",
        text=f"While {name} was failing, a single {request} {action} {evidence.attempts} times in "
        f"{precise_duration(evidence.duration_seconds)}.",
        fix=fixes.limit_retries(),
    )


CHECK = Check(
    name="retry_storm",
    summary="A failing call is not repeated many times without a pause, or against `Retry-After`.",
    plan=plan,
    judge=judge,
    describe=describe,
)
