"""The latency amplification check: a request must not repeat a call in sequence so often that a small delay adds up.

This is the N+1 query problem. It is a weakness if at least 20 calls are made in sequence before the response, and ten
of them are the same statement.

Not a finding: calls that are pipelined or concurrent, since they share their delay. Many different calls have no simple
fix, so the matrix only shows their number.
"""

import math
from collections import defaultdict
from collections.abc import Iterable
from typing import Final

from raftchaos.common.records.record import Count, Finite, Text
from raftchaos.proxy.results.calls import Call, CallKind
from raftchaos.reports import fixes
from raftchaos.scan.checks.framework.check import Check, Evidence, Judgment, Plan, Weakness
from raftchaos.scan.history.requests import History
from raftchaos.scan.model import harms
from raftchaos.scan.model.cases import WHOLE_DEPENDENCY, Gap, GapKind, NotApplicable, NotTested
from raftchaos.scan.model.profiles import DistinctCall, RequestProfile
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.trace import TrialFault
from raftchaos.scan.model.trials import Impact, Trial
from raftchaos.scan.planning.knowledge import Knowledge
from raftchaos.scan.results.scan_result import Dependency, Description, Finding
from raftchaos.scan.wording.sentences import precise_duration, request_label

_MIN_SEQUENTIAL_CALLS: Final = 20
"""The length of a sequence that makes a finding. Ordinary requests that use an ORM make up to about 15 calls."""
_MIN_REPETITIONS: Final = 10
"""How many calls of that sequence must be the same statement. That is a loop over a small page of results."""
_ADDED_LATENCY_SECONDS: Final = 0.02
"""The round-trip time to a database in a neighboring region, or to a busy one."""
_ENDED_EARLY: Final = NotTested(
    "ended_early", "the added latency made the request fail before its last call", GapKind.NOTE
)


class SequentialCalls(Evidence, frozen=True, tag="sequential_calls"):
    """The request makes many calls in sequence, so their delays add up."""

    calls: Count
    added_latency_seconds: Finite
    """The delay that was added to each call."""
    repeated_call: Text
    repetitions: Count


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    calls = [each for each in profile.all_calls.values() if each.dependency == call.dependency and not each.is_setup]
    if not profile.is_first_call(call):
        yield WHOLE_DEPENDENCY
    elif all(other.max_count < _MIN_REPETITIONS for other in calls):
        yield NotApplicable("no_repetition", f"the request makes no call {_MIN_REPETITIONS} times")
    elif gap := traits_of(call.protocol).unreadable:
        yield gap
    elif sum(other.count for other in calls if other.is_regular) >= _MIN_SEQUENTIAL_CALLS:
        fault = TrialFault("latency", call.dependency, "latency", {"latencyMs": 1000 * _ADDED_LATENCY_SECONDS})
        yield Trial(profile.name, call.dependency, (fault,), Impact.SLOW)
    elif sum(other.max_count for other in calls) >= _MIN_SEQUENTIAL_CALLS:
        yield Gap.COLD_CALL
    else:
        yield NotApplicable("few_calls", f"the request makes fewer than {_MIN_SEQUENTIAL_CALLS} calls")


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    trial = history.trial
    if not trial.has_fault("latency") or trial.call:
        return None
    calls = [call for call in history.calls if call.proxy == trial.dependency and profile.distinct_call(call)]
    # Calls that start after the response do not delay it.
    calls = [call for call in calls if call.started_at < history.responded_at]
    length = _longest_sequence(calls)
    repeated = _most_repeated(calls)
    if length < _MIN_SEQUENTIAL_CALLS or _longest_sequence(repeated) < _MIN_REPETITIONS:
        return None if history.outcome.is_good else _ENDED_EARLY
    typical = repeated[len(repeated) // 2]  # The first and the last of these calls may be outside of the loop.
    evidence = SequentialCalls(length, _ADDED_LATENCY_SECONDS, repeated_call=typical.name, repetitions=len(repeated))
    return Weakness(harms.SLOW, evidence, profile.name, call=typical)


def _most_repeated(calls: Iterable[Call]) -> list[Call]:
    """Return the calls of the statement that occurs most often in sequence."""
    by_statement = defaultdict(list)
    for call in calls:
        if call.kind in (CallKind.READ, CallKind.WRITE, CallKind.UNKNOWN):
            by_statement[call.statement or call.name].append(call)
    return max(by_statement.values(), key=_longest_sequence, default=[])


def _longest_sequence(calls: Iterable[Call]) -> int:
    """Return the largest number of calls of which each started after the previous one had ended.

    This is interval scheduling: always take the call that ends first. Every call lasts at least the added latency.
    """
    intervals = sorted(
        (max(call.ended_at, call.started_at + _ADDED_LATENCY_SECONDS / 2), call.started_at)
        for call in calls
        if call.ended_at is not None
    )
    length = 0
    previous_end = -math.inf
    for end, start in intervals:
        if start >= previous_end:
            length += 1
            previous_end = end
    return length


def describe(finding: Finding, dependency: Dependency) -> Description:
    request = request_label(finding.site.request)
    name = dependency.name
    evidence: SequentialCalls = finding.evidence
    unit = traits_of(dependency.protocol).call_unit
    return Description(
        title=f"Amplified latency of {name}: {finding.cause}",
        text=f"{request} makes {evidence.calls} {unit} to {name} in sequence, which turn a delay of "
        f"{precise_duration(evidence.added_latency_seconds)} into "
        f"{precise_duration(evidence.calls * evidence.added_latency_seconds)}. "
        f"{evidence.repetitions} of them are {evidence.repeated_call}.",
        fix=fixes.make_fewer_calls(name, unit),
    )


CHECK = Check(
    name="latency_amplification",
    summary="A request does not repeat a call in sequence so often that a small delay adds up.",
    plan=plan,
    judge=judge,
    describe=describe,
    needs_exploration=False,
    needs_service=True,
)
