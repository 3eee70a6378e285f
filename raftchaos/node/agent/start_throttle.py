"""Suppresses repeated requests to start runs that have to wait for other runs to end.

A node asks the cluster before it starts a run. The cluster refuses if starting the run would exceed the blast radius.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from raftchaos.cluster.admission.blast_radius import BlastRadius
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.common.runs import RunId
from raftchaos.common.system.clock import Clock

START_REQUEST_INTERVAL: Final = 2.0
"""The interval at which a node repeats its request to start a run.

It is short enough that a node can retry a lost request within OFFER_TIMEOUT.
"""


@dataclass(slots=True)
class _LastRequest:
    """This node's latest request for a run."""

    targets: Sequence[str]
    refused_ms: int = 0
    """The last time at which the cluster refused any node's request for the run. This is a copy of `Run.deferred_ms`.
    """
    noticed_at: float = -math.inf
    """The time, in seconds since boot, at which this node first saw that value of `refused_ms`."""


class StartThrottle:
    """Decides which requests for runs need not be sent.

    Every request becomes a log entry on every node. A refused request has only one use: it shows that some node still
    wants the run, which keeps the cluster from giving up on the run. One recent request from any node is enough for
    this purpose.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._requests: dict[RunId, _LastRequest] = {}
        self._blast_radius = BlastRadius(ClusterState())

    def record_request(self, run: RunId, targets: Sequence[str]) -> None:
        """Record that this node is about to request a run on these targets."""
        self._requests.setdefault(run, _LastRequest(targets)).targets = targets

    def should_skip(self, state: ClusterState, run: RunId, node: str) -> bool:
        """Return whether a request for the run is unnecessary.

        That is the case if the cluster would refuse the request now, and has recently refused a request for the same
        run.
        """
        request = self._requests.get(run)
        desired_run = state.runs.get(run)
        task = state.tasks.get(run.task)
        if request is None or desired_run is None or task is None:
            return False
        if request.refused_ms != desired_run.deferred_ms:
            request.refused_ms = desired_run.deferred_ms
            request.noticed_at = self._clock.boot()
        if self._clock.boot() - request.noticed_at >= START_REQUEST_INTERVAL:
            return False
        if self._blast_radius.state is not state:
            self._blast_radius = BlastRadius(state)
        return self._blast_radius.find_obstacle(task, desired_run, node, request.targets) is not None

    def keep_only(self, runs: set[RunId]) -> None:
        """Forget the requests for all runs that are not in `runs`."""
        self._requests = {run: request for run, request in self._requests.items() if run in runs}
