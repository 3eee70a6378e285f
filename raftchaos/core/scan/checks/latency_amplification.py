"""The latency amplification check: a request must not make so many calls in sequence that a small delay adds up.

The usual cause is the N+1 query problem. Calls that are pipelined or concurrent share their delay, and pass.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import Final

from raftchaos.core.scan.checks.base import Check, Plan, Weakness
from raftchaos.core.scan.knowledge import Knowledge
from raftchaos.core.scan.learning import RequestProfile
from raftchaos.core.scan.trials import Observation, Stage, Trial
from raftchaos.model.scan.calls import Call
from raftchaos.model.scan.results import (
    CheckName,
    NotReachedReason,
    SequentialCalls,
    Severity,
)
from raftchaos.model.scan.trials import TrialFault

_MIN_SEQUENTIAL_CALLS: Final = 20
"""The length of a sequence that makes a finding. Ordinary requests that use an ORM make up to about 15 calls."""
_ADDED_LATENCY_SECONDS: Final = 0.02
"""The round-trip time to a database in a neighboring region, or to a busy one."""


def plan(profile: RequestProfile, dependency: str, knowledge: Knowledge) -> Plan:
    # A command stands for an unknown number of requests, so the number of its calls means nothing.
    if not profile.is_concurrent:
        yield NotReachedReason.NOT_CONCURRENT
    elif sum(call.count for call in profile.calls_to(dependency)) >= _MIN_SEQUENTIAL_CALLS:
        fault = TrialFault("latency", dependency, "latency", {"latencyMs": 1000 * _ADDED_LATENCY_SECONDS})
        yield Trial(profile.name, dependency, (fault,), Stage.SLOW)


def judge(observation: Observation, profile: RequestProfile, knowledge: Knowledge) -> Weakness | None:
    trial = observation.trial
    if not trial.has_fault("latency"):
        return None
    calls = [call for call in observation.calls if call.proxy == trial.dependency and profile.distinct_call(call)]
    # Calls after the response do not delay it.
    responded_at = observation.sent_at + observation.seconds
    length = _longest_sequence(call for call in calls if call.started_at < responded_at)
    if length < _MIN_SEQUENTIAL_CALLS:
        return None
    # The learned time can be much too long, because it was measured while the service was still warming up.
    seconds_without_delay = max(observation.seconds - length * _ADDED_LATENCY_SECONDS, 0.0)
    normal_seconds = min(profile.seconds, seconds_without_delay)
    evidence = SequentialCalls(length, _ADDED_LATENCY_SECONDS, normal_seconds, observation.seconds)
    return Weakness(Severity.LOW, evidence, profile.name)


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


CHECK = Check(CheckName.LATENCY_AMPLIFICATION, plan, judge)
