"""A check for `raftchaos scan`: a request that cannot succeed must fail quickly.

Use it with `raftchaos scan --check-file slow_failure.py ...`, or install this folder to add it to every scan.
"""

from raftchaos.scan import (
    Check,
    Dependency,
    Description,
    DistinctCall,
    Evidence,
    Finding,
    History,
    Judgment,
    Knowledge,
    NotApplicable,
    Plan,
    RequestProfile,
    Severity,
    Weakness,
    faults,
)

MAX_EXTRA_SECONDS = 1.0


class SlowFailure(Evidence, frozen=True):
    """The request failed, but only after a long time."""

    seconds: float


def plan(profile: RequestProfile, call: DistinctCall, knowledge: Knowledge) -> Plan:
    """Take each dependency down once for each request."""
    if profile.is_first_call(call):
        yield faults.outage(profile, [call.dependency])
    else:
        yield NotApplicable("whole_dependency", "the outage at the first call covers this one")


def judge(history: History, profile: RequestProfile, knowledge: Knowledge) -> Judgment:
    """Look only at outages. The trials of all other checks are passed here too."""
    is_outage = history.trial.has_fault("reset_peer") and not history.trial.call
    if is_outage and not history.outcome.is_good and history.seconds > profile.seconds + MAX_EXTRA_SECONDS:
        return Weakness(Severity.LOW, SlowFailure(history.seconds))
    return None


def describe(finding: Finding, dependency: Dependency) -> Description:
    """Say what was measured, and what to change."""
    return Description(
        title=f"Slow failure without {dependency.name}",
        text=f"With {dependency.name} down, {finding.site.request} took {finding.evidence.seconds:.1f} s to fail.",
        fix="Retry fewer times, or with shorter pauses.",
    )


CHECK = Check(
    name="slow_failure",
    summary="A request that cannot succeed fails within a second.",
    plan=plan,
    judge=judge,
    describe=describe,
)
