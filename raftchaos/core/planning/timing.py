"""A planned run is an *offer*, which expires if no node requests it in time."""

from __future__ import annotations

from raftchaos import limits
from raftchaos.core.state import ClusterState
from raftchaos.model.runs import Run


def is_offer_expired(state: ClusterState, now_ms: int, run: Run) -> bool:
    """Return whether a planned run has waited too long for a node to request it.

    Nodes cannot request runs while there is no leader, so the timeout restarts with each new leader.
    """
    return now_ms - max(run.planned_ms, run.asked_ms, state.leader_ms) > limits.OFFER_TIMEOUT * 1000
