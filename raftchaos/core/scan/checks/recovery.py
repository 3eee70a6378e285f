"""The recovery check: once a fault has ended, the service must work again.

A service may need a moment, because of a reconnect backoff or an open circuit breaker. Such a service recovers with
time, whereas a pool of broken connections recovers only by failing one request for each of them. The reproduction tells
the two apart: it waits for longer than the recovery took, and only then sends the next request.
"""

from __future__ import annotations

from typing import Final

from raftchaos.core.scan import faults
from raftchaos.core.scan.checks.base import Check, Plan, Weakness
from raftchaos.core.scan.knowledge import Knowledge
from raftchaos.core.scan.learning import RequestProfile
from raftchaos.core.scan.trials import Observation, Procedure
from raftchaos.model.scan.calls import CallKind, CallOutcome
from raftchaos.model.scan.outcomes import OutcomeKind
from raftchaos.model.scan.results import (
    CheckName,
    LaterRequestsFailed,
    NeverRecovered,
    NotReachedReason,
    ServiceExited,
    Severity,
)

_MIN_FAILED_REQUESTS: Final = 3
"""The number of later failures that make a finding. Most clients notice a broken connection only by failing once."""
_GRACE_FACTOR: Final = 1.5
_GRACE_MARGIN_SECONDS: Final = 0.5
"""These two allow for a backoff that has jitter, or that grows from one failure to the next."""


def plan(profile: RequestProfile, dependency: str, knowledge: Knowledge) -> Plan:
    if not profile.is_concurrent:
        yield NotReachedReason.NOT_CONCURRENT
        return
    for call in faults.targets(profile, dependency):
        yield faults.single_failure(profile, call, "reset_peer", {})
        if call.count > 1:
            # Calls of one name, such as GET in Redis, often come from different places in the code.
            yield faults.single_failure(profile, call, "reset_peer", {}, number=call.count)
    yield faults.outage(profile, [dependency])
    if _first_to_keep_silent_connection(dependency, knowledge) == profile.name:
        yield faults.half_open(profile, dependency)


def _first_to_keep_silent_connection(dependency: str, knowledge: Knowledge) -> str | None:
    """Return the first request that failed on a held call, but left its connection open and may use it again."""
    for past in knowledge.history.values():
        has_failed = not past.outcome.is_good and past.outcome.kind is not OutcomeKind.NO_RESPONSE
        if past.trial.dependency == dependency and has_failed and past.has_pending_call:
            return past.trial.request
    return None


def judge(observation: Observation, profile: RequestProfile, knowledge: Knowledge) -> Weakness | None:
    recovery = observation.recovery
    if recovery.exit_code is not None:
        return Weakness(Severity.HIGH, ServiceExited(recovery.exit_code), "exited")
    # A command that fails after a fault has probably left data behind. That says nothing about the service.
    if not profile.is_concurrent:
        return None
    if not recovery.is_complete:
        if recovery.seconds < knowledge.settings.recovery_seconds:
            return None
        if recovery.succeeds or recovery.last_failure is None:
            evidence = NeverRecovered(0, recovery.seconds, profile.outcome)
            return Weakness(Severity.MEDIUM, evidence, "never_reconnected")
        evidence = NeverRecovered(recovery.failed_requests, recovery.seconds, recovery.last_failure)
        return Weakness(Severity.HIGH, evidence, "never_recovered")
    if observation.trial.procedure is Procedure.KEEP_SENDING and not observation.outcome.is_good:
        # A service that closes or opens connections is working its way through a pool of silent ones.
        calls = [call for call in observation.calls if call.proxy == observation.trial.dependency]
        if not any(call.kind is CallKind.CONNECT or call.outcome is CallOutcome.CLIENT_CLOSED for call in calls):
            evidence = NeverRecovered(observation.failed_sends, observation.seconds, observation.outcome)
            return Weakness(Severity.HIGH, evidence, "half_open")
    if recovery.last_failure is not None and recovery.failed_requests >= _MIN_FAILED_REQUESTS:
        return Weakness(
            Severity.LOW,
            LaterRequestsFailed(recovery.failed_requests, recovery.seconds, recovery.last_failure),
            "later_requests_failed",
            grace_seconds=_GRACE_FACTOR * recovery.seconds + _GRACE_MARGIN_SECONDS,
        )
    return None


CHECK = Check(CheckName.RECOVERY, plan, judge)
