"""Suppresses repeated requests for runs that must wait because of the blast radius of other runs."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

from raftchaos import limits
from raftchaos.clock import Clock
from raftchaos.core.counting import BlastRadius
from raftchaos.core.state import ClusterState
from raftchaos.model.runs import RunId


@dataclass(slots=True)
class _Request:
    """This node's latest request for a run."""

    targets: Sequence[str]
    stamp: int = 0
    """The time at which a request from any node was last refused, according to the replicated state."""
    seen: float = -math.inf
    """The time, in boot seconds, at which this node first saw that value of `refused_ms`."""


class Waiting:
    """Decides which requests for runs can be skipped.

    Every request becomes a log entry on every peer. A refused request only shows that some node still wants the run,
    which would otherwise be skipped, so not every node has to send one every second.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._requests: dict[RunId, _Request] = {}
        self._radius = BlastRadius(ClusterState())

    def asks(self, run: RunId, targets: Sequence[str]) -> None:
        """Record that this node is about to request a run on these targets."""
        self._requests.setdefault(run, _Request(targets)).targets = targets

    def needless(self, state: ClusterState, run: RunId, node: str) -> bool:
        """Return whether a request would be refused now, and the cluster has recently seen another one."""
        request = self._requests.get(run)
        desired = state.runs.get(run)
        task = state.tasks.get(run.task)
        if request is None or desired is None or task is None:
            return False
        if request.stamp != desired.asked_ms:
            request.stamp = desired.asked_ms
            request.seen = self._clock.boot()
        if self._clock.boot() - request.seen >= limits.ASK_AGAIN:
            return False
        if self._radius.state is not state:
            self._radius = BlastRadius(state)
        return self._radius.must_wait(task, desired, node, request.targets) != ""

    def keep_only(self, runs: set[RunId]) -> None:
        """Forget all other runs."""
        self._requests = {run: request for run, request in self._requests.items() if run in runs}
