"""Checks the assertions of an orchestration against its probes and steps: notes what could never be decided."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftchaos.model.assertions import SUBJECTS
from raftchaos.model.checking_faults import Use
from raftchaos.model.problems import shown
from raftchaos.model.resolved import Claim, Phase, ResolvedAssertion, ResolvedOrchestration
from raftchaos.model.violations import FieldConflict, UnknownReference

_JUDGED: Final = ("traffic", "health")
_PAUSE: Final = 5  # seconds without a request that a breaker needs to be recognised


def check_assertion(use: Use, one: ResolvedAssertion, wanted: ResolvedOrchestration, names: Sequence[str]) -> None:
    """`names` are those of the probes of the document."""
    lasts = sum(step.delay_before_seconds + step.duration_seconds for step in wanted.steps)
    needed = {Claim.DETECTS: one.bound, Claim.BREAKER: one.bound + _PAUSE}.get(one.claim, 0.0)
    if needed > lasts:
        found = f"{one.bound:g}, and steps that take {lasts:g} s"
        use.problems.add(
            use.origin, (*use.path, str(one.claim)), found, FieldConflict(f"steps of at least {needed:g} s")
        )
    if SUBJECTS[one.claim] != "probe":
        return
    probe = next((probe for probe in wanted.steady_state if probe.name == one.of and probe.name in names), None)
    field = "probe"
    found = ""
    expected = ""
    if probe is None:
        violation = UnknownReference(tuple(names), "" if names else "a steadyState")
        use.problems.add(use.origin, (*use.path, field), shown(one.of), violation, word=one.of)
        return
    if one.claim is Claim.DETECTS and probe.type in _JUDGED:
        found = f"a probe of the type {probe.type}"
        expected = "one that is asked, such as alert or http"
    elif one.claim is Claim.DETECTS and Phase.CHAOS in probe.during:
        found = "a probe that aborts the task when it detects a fault"
        expected = "`during: [before, after]` or `during: [before]` in this probe"
    elif one.claim is Claim.RECOVERS and Phase.AFTER not in probe.during:
        found = "a probe that need not hold after the faults"
        expected = "`after` in the `during` of this probe"
    elif one.claim is Claim.RECOVERS and one.bound > wanted.recover_within_seconds:
        field = str(one.claim)
        expected = f"at most recoverWithinSeconds, which is {wanted.recover_within_seconds:g}"
        found = f"{one.bound:g}"
    if found:
        use.problems.add(use.origin, (*use.path, field), found, FieldConflict(expected))
