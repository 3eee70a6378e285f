"""The timeout check: a request must not wait without limit for a dependency that does not reply."""

from __future__ import annotations

from raftchaos.core.scan import faults
from raftchaos.core.scan.checks.base import Check, Plan, Weakness
from raftchaos.core.scan.knowledge import Knowledge
from raftchaos.core.scan.learning import RequestProfile
from raftchaos.core.scan.trials import Observation, Procedure, Stage
from raftchaos.model.scan.outcomes import OutcomeKind
from raftchaos.model.scan.results import (
    CheckName,
    Severity,
    StillWaiting,
)


def plan(profile: RequestProfile, dependency: str, knowledge: Knowledge) -> Plan:
    for call in faults.sample_of_targets(profile, dependency):
        yield faults.held_call(profile, call)
    if profile.is_concurrent and _timeouts_may_add_up(profile, dependency, knowledge):
        yield faults.hang(profile, dependency)


def _timeouts_may_add_up(profile: RequestProfile, dependency: str, knowledge: Knowledge) -> bool:
    """Return whether each call has a timeout, but the request tries so often that it may still wait too long."""
    past_trials = knowledge.past_trials(profile.name, dependency)
    waits = [past.seconds for past in past_trials if past.trial.procedure is Procedure.HOLD]
    attempts = [past.affected_calls for past in past_trials if past.trial.has_fault("reset_peer")]
    if not waits or not attempts:
        return False
    return max(waits) < knowledge.settings.timeout_seconds <= max(waits) * max(attempts)


def judge(observation: Observation, profile: RequestProfile, knowledge: Knowledge) -> Weakness | None:
    trial = observation.trial
    if observation.outcome.kind is not OutcomeKind.NO_RESPONSE:
        return None
    if observation.seconds < knowledge.settings.timeout_seconds + profile.seconds:
        return None
    # A command may be slow because each of its many tests fails slowly. Only a single call shows a missing timeout.
    if not profile.is_concurrent and not observation.has_pending_call:
        return None
    # Added latency and other sends make a trial slow even if each call has a timeout.
    if trial.has_fault("latency") or trial.procedure not in (Procedure.SEND, Procedure.HOLD):
        return None
    # A single error reply has asked for a pause, with `Retry-After`.
    if trial.stage is Stage.SINGLE_FAILURE and trial.has_fault("http_error"):
        return None
    return Weakness(Severity.MEDIUM, StillWaiting(observation.seconds))


CHECK = Check(CheckName.TIMEOUT, plan, judge)
