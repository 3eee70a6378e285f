"""Suppresses repeated requests to start runs that have to wait for other runs to end.

A node asks the cluster before it starts a run. The cluster refuses if starting the run would exceed the blast radius.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from raftchaos.cluster.admission.blast_radius import BlastRadius, fault_keys
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.obstacles import TargetsBusy
from raftchaos.cluster.state.runs import Run
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.common.system.clock import Clock

START_REQUEST_INTERVAL: Final = 3.0
"""The interval at which a node repeats its request to start a run.

It is short enough that a node can retry a lost request within OFFER_TIMEOUT.
"""


class _Claim(NamedTuple):
    """What a run needs for itself. Runs with the same claim can only be active one after another."""

    fault_keys: frozenset[str]
    targets: tuple[str, ...]


@dataclass(slots=True)
class _LastRequest:
    """This node's latest request for a run."""

    claim: _Claim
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

    Runs with the same claim form a queue. When their targets become free, only the first is requested, which avoids a
    thundering herd. While a live run holds their targets, the queue is not examined again.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._requests: dict[RunId, _LastRequest] = {}
        self._blast_radius = BlastRadius(ClusterState())
        self._holders: dict[_Claim, RunId] = {}
        """For the claims that were found busy, a run that occupies their targets for as long as it is live."""

    def record_request(self, state: ClusterState, run: RunId, targets: Sequence[str]) -> None:
        """Record that this node is about to request a run on these targets."""
        if run in state.runs:
            claim = _Claim(fault_keys(state, state.runs[run]), tuple(targets))
            self._requests.setdefault(run, _LastRequest(claim)).claim = claim

    def waiting_runs(self, state: ClusterState, node: str) -> set[RunId]:
        """Return the runs for which a request is unnecessary, and forget those that are no longer planned.

        A request is unnecessary if the cluster has recently refused one for the same run, and would refuse it now or
        as soon as it has granted the run that is ahead in the queue.
        """
        waiting = set()
        self._holders = {
            claim: holder for claim, holder in self._holders.items() if holder in state.runs and state.runs[holder].live
        }
        taken_claims = set(self._holders)
        for run, claim in self._recently_refused(state):
            if claim in taken_claims:
                waiting.add(run.id)
                continue
            if self._blast_radius.state is not state:
                self._blast_radius = BlastRadius(state)
            obstacle = self._blast_radius.find_obstacle(state.tasks[run.id.task], run, node, claim.targets)
            if obstacle is not None:
                waiting.add(run.id)
            if isinstance(obstacle, TargetsBusy):
                self._holders[claim] = self._blast_radius.rivals(run, node, claim.targets)[0].id
            # Any other obstacle may concern only this run, which then must not hold up the queue.
            if claim.targets and (obstacle is None or isinstance(obstacle, TargetsBusy)):
                taken_claims.add(claim)
        return waiting

    def _recently_refused(self, state: ClusterState) -> Iterator[tuple[Run, _Claim]]:
        """Yield the planned runs that need no further request to stay planned, in the order of their first requests."""
        now = self._clock.boot()
        for run_id, request in list(self._requests.items()):
            run = state.runs.get(run_id)
            if run is None or run.status is not RunStatus.PLANNED:
                del self._requests[run_id]
                continue
            if request.refused_ms != run.deferred_ms:
                request.refused_ms = run.deferred_ms
                request.noticed_at = now
            if now - request.noticed_at < START_REQUEST_INTERVAL:
                yield run, request.claim
