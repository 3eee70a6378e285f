"""What happened to the nodes and pods of an experiment beside its faults, in words."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from raftchaos.core import reasons
from raftchaos.model.runs import NOT_READY, RESTARTS, Run

ABSENCES: Final = {
    reasons.RESTARTED: "the peer on {} was restarted",
    reasons.NODE_FAILED: "the cluster lost {}",
    reasons.LEASE: "{} lost its contact to the cluster",
    reasons.NODE_DRAINED: "{} was drained",
    reasons.NODE_REMOVED: "{} was removed",
    reasons.NOBODY_ASKED: "{} did not begin its part in time",
}
"""The reasons for which a node is absent."""


def happened(what: str, node: str, at_ms: int, runs: Iterable[Run]) -> str:
    """That a node was absent or not healthy, and how long after the first of these runs became active."""
    told = ABSENCES[what].format(node) if what in ABSENCES else f"{node} was not healthy ({what})"
    began_ms = min((run.active_ms for run in runs if run.active_ms), default=0)
    return f"{told} {max(at_ms - began_ms, 0) / 1000:.0f} s after the fault began" if began_ms else told


def pods_away(runs: Iterable[Run]) -> str:
    """How long pods were not ready while they had these faults, and how often their containers started again, as a
    sentence: their callers met missing pods then. Empty if they were there all the time."""
    seen = [run.effects[0] for run in runs if run.effects]
    away, again = (sum(effect.get(name, 0) for effect in seen) for name in (NOT_READY, RESTARTS))
    restarted = f"containers started again {again} time{'s' * (again > 1)}" if again else ""
    if away < 1000:
        return restarted
    return f"pods were not ready for {away / 1000:.0f} s" + (restarted and f", and {restarted}")
