"""The interface of a check."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from raftchaos.core.scan.knowledge import Knowledge
from raftchaos.core.scan.learning import RequestProfile
from raftchaos.core.scan.trials import Observation, Trial
from raftchaos.model.scan.results import CheckName, Evidence, NotReachedReason, Severity

Plan = Iterable[Trial | NotReachedReason]
"""The trials that a check needs, or the reason why it cannot be made. It is empty if the check does not apply."""


@dataclass(frozen=True)
class Weakness:
    """A flaw that a check sees in one observation. It becomes a finding once it has been reproduced."""

    severity: Severity
    evidence: Evidence
    cause: str = ""
    """What tells this weakness from others of the same check and dependency. It must be the same in every scan."""
    grace_seconds: float = 0.0
    """How long the reproduction leaves the service alone after the faults. If that is all it needed, it has passed."""


@dataclass(frozen=True)
class Check:
    """A kind of weakness: how to provoke it, and how to recognize it."""

    name: CheckName
    plan: Callable[[RequestProfile, str, Knowledge], Plan]
    """Returns the trials for a request and a dependency that it uses.

    It is called again when all planned trials have run, so that it can follow up on them. No trial runs twice.
    """
    judge: Callable[[Observation, RequestProfile, Knowledge], Weakness | None]
    """Judges every observation whose faults took effect, including those of trials that other checks have planned."""
