"""Suppresses repeated requests for runs that must wait because of the blast radius of other runs.

A node asks the cluster before it starts a run. The cluster refuses while the run would exceed the *blast radius*, the
limit on the targets that may be affected at the same time.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

from raftchaos import limits
from raftchaos.clock import Clock
from raftchaos.core.fsm.state import ClusterState
from raftchaos.core.planning.blast_radius import BlastRadius
from raftchaos.model.state.runs import RunId


@dataclass(slots=True)
class _LastRequest:
    """This node's latest request for a run."""

    targets: Sequence[str]
    refused_ms: int = 0
    """The time at which a request from any node was last refused, according to the replicated state."""
    noticed_at: float = -math.inf
    """The time, in seconds since boot, at which this node first saw that value of `refused_ms`."""


class StartThrottle:
    """Decides which requests for runs can be skipped.

    Every request becomes a log entry on every peer. A refused request serves only to show that some node still wants
    the run, so that the cluster does not skip it. One recent request from any node is enough for that.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._requests: dict[RunId, _LastRequest] = {}
        self._blast_radius = BlastRadius(ClusterState())

    def record_request(self, run: RunId, targets: Sequence[str]) -> None:
        """Record that this node is about to request a run on these targets."""
        self._requests.setdefault(run, _LastRequest(targets)).targets = targets

    def should_skip(self, state: ClusterState, run: RunId, node: str) -> bool:
        """Return whether a request would be refused now, and the cluster has recently seen another one."""
        request = self._requests.get(run)
        desired = state.runs.get(run)
        task = state.tasks.get(run.task)
        if request is None or desired is None or task is None:
            return False
        if request.refused_ms != desired.deferred_ms:
            request.refused_ms = desired.deferred_ms
            request.noticed_at = self._clock.boot()
        if self._clock.boot() - request.noticed_at >= limits.START_REQUEST_INTERVAL:
            return False
        if self._blast_radius.state is not state:
            self._blast_radius = BlastRadius(state)
        return self._blast_radius.wait_reason(task, desired, node, request.targets) != ""

    def keep_only(self, runs: set[RunId]) -> None:
        """Forget all other runs."""
        self._requests = {run: request for run, request in self._requests.items() if run in runs}
