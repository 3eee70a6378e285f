"""Assertions are checked against the experiment's probes and steps, to reject those that could never be decided."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftchaos.model.assertions import SUBJECT_FIELDS
from raftchaos.model.checking_faults import ValidationContext
from raftchaos.model.problems import format_value
from raftchaos.model.resolved import AssertionKind, ProbePhase, ResolvedAssertion, ResolvedOrchestration
from raftchaos.model.violations import FieldConflict, UnknownReference

_PASSIVE_PROBE_TYPES: Final = ("traffic", "health")
_BREAKER_SILENCE_SECONDS: Final = 5  # An open circuit breaker is recognized after this long without a request.


def check_assertion(
    context: ValidationContext,
    assertion: ResolvedAssertion,
    experiment: ResolvedOrchestration,
    probe_names: Sequence[str],
) -> None:
    """Report an assertion that could never be decided. `probe_names` lists the probes that the document declares."""
    total_seconds = sum(step.delay_before_seconds + step.duration_seconds for step in experiment.steps)
    needed_seconds = {
        AssertionKind.DETECTS: assertion.bound,
        AssertionKind.BREAKER: assertion.bound + _BREAKER_SILENCE_SECONDS,
    }.get(assertion.claim, 0.0)
    if needed_seconds > total_seconds:
        actual = f"{assertion.bound:g}, and steps that take {total_seconds:g} s"
        context.problems.add(
            context.origin,
            (*context.path, str(assertion.claim)),
            actual,
            FieldConflict(f"steps of at least {needed_seconds:g} s"),
        )
    if SUBJECT_FIELDS[assertion.claim] != "probe":
        return
    probe = next(
        (probe for probe in experiment.steady_state if probe.name == assertion.of and probe.name in probe_names), None
    )
    field = "probe"
    actual = ""
    expected = ""
    if probe is None:
        violation = UnknownReference(tuple(probe_names), "" if probe_names else "a steadyState")
        context.problems.add(
            context.origin, (*context.path, field), format_value(assertion.of), violation, word=assertion.of
        )
        return
    if assertion.claim is AssertionKind.DETECTS and probe.type in _PASSIVE_PROBE_TYPES:
        actual = f"a probe of the type {probe.type}"
        expected = "an active probe, such as alert or http"
    elif assertion.claim is AssertionKind.DETECTS and ProbePhase.CHAOS in probe.during:
        actual = "a probe that aborts the task when it detects a fault"
        expected = "`during: [before, after]` or `during: [before]` in this probe"
    elif assertion.claim is AssertionKind.RECOVERS and ProbePhase.AFTER not in probe.during:
        actual = "a probe that need not hold after the faults"
        expected = "`after` in the `during` of this probe"
    elif assertion.claim is AssertionKind.RECOVERS and assertion.bound > experiment.recover_within_seconds:
        field = str(assertion.claim)
        expected = f"at most recoverWithinSeconds, which is {experiment.recover_within_seconds:g}"
        actual = f"{assertion.bound:g}"
    if actual:
        context.problems.add(context.origin, (*context.path, field), actual, FieldConflict(expected))
