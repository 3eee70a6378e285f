"""Tracks the status of the runs on this node, and reports that status to the cluster.

A `LocalRun` is the actual state of a run, as opposed to the desired state in the replicated log. Only the agent
modifies a `LocalRun`.

A node reports on a run by *proposing* a command to the replicated log. `RunReporter` limits the rate of these
proposals, and makes their retries idempotent.
"""

import logging
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any

from raftchaos.cluster.secrets import conceal_command
from raftchaos.cluster.state.runs import Effect
from raftchaos.cluster.state_machine.commands import Command, encode
from raftchaos.common import limits
from raftchaos.common.errors import Busy, NoQuorum, OutcomeUnknown
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.node.context import PeerContext

log = logging.getLogger(__name__)

EXPIRED_EPOCH = -1
"""A placeholder for the epoch of a lease that has ended. A run that was granted under such a lease must not start."""


class LocalRunPhase(StrEnum):
    """The stage of a run's life cycle on this node."""

    STARTING = "starting"
    """The run's faults are being injected, after a record of how to revert them has been written."""
    ACTIVE = "on"
    REVERTING = "reverting"
    REVERTED = "off"
    """No fault of the run is active. The only remaining work is to report that the run has ended."""


@dataclass(slots=True)
class LocalRun:
    """A run that this process has started."""

    id: RunId
    targets: tuple[str, ...]
    fault_types: frozenset[str]
    """A key for each fault: its type and, for a proxy fault, the traffic that it selects."""
    duration_seconds: float
    """The time for which the faults should stay active."""
    lease_epoch: int
    """The epoch of the lease under which the run started. The run must not outlive that lease."""
    phase: LocalRunPhase = LocalRunPhase.STARTING
    started_at: float = 0.0
    """The time, in seconds since boot, at which the injection of the last fault completed."""
    status: RunStatus | None = None
    """The final status, which is set when reverting begins."""
    reason: str | None = None
    """The reason for the final status, if any."""
    effects: tuple[Effect, ...] = field(default_factory=tuple)
    """Counters of what each fault has affected, such as the number of affected requests."""
    has_begun_draining: bool = False
    stuck: bool = False
    """Whether reverting has kept failing for `limits.REVERT_FAILURE_TIMEOUT` seconds. It is still being retried."""
    problem: str | None = None
    """The error of the latest failed attempt to revert, or None if none has failed."""
    end_reported: bool = False
    """Whether the cluster has answered the final report.

    The report is needed even if the cluster has already ended the run, because it carries the run's effects.
    """
    irreversible: bool = False
    """Whether the faults act once and leave nothing to revert.

    Such a run needs no lease, and lasts until its targets have recovered.
    """

    @property
    def may_be_active(self) -> bool:
        """Whether any of the run's faults is, or may be, active."""
        return self.phase is not LocalRunPhase.REVERTED


@dataclass(slots=True)
class _ProposalState:
    """The state of one kind of proposal about one run."""

    due_at: float = 0.0
    """The earliest time for the next proposal, in seconds since boot."""
    in_flight: bool = False
    unanswered_request_ids: dict[bytes, str] = field(default_factory=dict)
    """The request IDs of proposals with an unknown outcome, by encoded command.

    A retry reuses the request ID, so that the cluster applies the command only once.
    """


class RunReporter:
    """Proposes commands about runs.

    For each run and kind of command, at most one proposal is in flight, and a minimum interval separates the proposals.
    """

    def __init__(self, peer: PeerContext) -> None:
        self._peer = peer
        self._proposals: dict[RunId, dict[str, _ProposalState]] = {}  # By run and kind of command.
        self._in_flight_count = 0

    def is_due(self, run: RunId, kind: type[Command]) -> bool:
        """Return whether a command of this kind about the run may be proposed now."""
        proposal = self._proposals.get(run, {}).get(kind.kind)
        has_capacity = self._in_flight_count < limits.MAX_RUN_ACTIONS
        return has_capacity and (
            proposal is None or (not proposal.in_flight and self._peer.clock.boot() >= proposal.due_at)
        )

    def begin(self, run: RunId, kind: type[Command]) -> None:
        """Mark a proposal as in flight. This blocks other proposals of its kind for the run until `end` is called."""
        self._proposals.setdefault(run, {}).setdefault(kind.kind, _ProposalState()).in_flight = True
        self._in_flight_count += 1

    def end(self, run: RunId, kind: type[Command], interval: float) -> None:
        """Mark a proposal as finished or abandoned, and allow the next one after `interval` seconds."""
        proposal = self._proposals[run][kind.kind]
        proposal.in_flight = False
        proposal.due_at = self._peer.clock.boot() + interval
        self._in_flight_count -= 1

    def make_due(self, run: RunId, kind: type[Command]) -> None:
        """Allow the next proposal at once, instead of after the interval that was given to `end`."""
        self._proposals[run][kind.kind].due_at = 0.0

    async def propose(self, run: RunId, command: Command, interval: float) -> dict[str, Any] | None:
        """Propose a command without retrying, and allow the next attempt after `interval` seconds.

        The caller must call `begin` first. This method calls `end`.

        Returns:
            The cluster's result, or None if there was no answer.
        """
        proposal = self._proposals[run][command.kind]
        encoded = encode(conceal_command(self._peer.state, command))
        request_id = proposal.unanswered_request_ids.get(encoded) or self._peer.request_ids.next()
        try:
            outcome = await self._peer.log.propose(request_id, encoded)
        except OutcomeUnknown:
            proposal.unanswered_request_ids[encoded] = request_id
            return None
        except (NoQuorum, Busy) as error:
            log.debug("no response to %s of %s yet: %s", command.kind, run, error)
            return None
        else:
            proposal.unanswered_request_ids.pop(encoded, None)
            if not outcome.result.get("ok"):
                log.debug("%s of %s was declined: %s", command.kind, run, outcome.result)
            return outcome.result
        finally:
            self.end(run, type(command), interval)

    def keep_only(self, *known_runs: Iterable[RunId]) -> None:
        """Forget each run that is in none of these collections, unless a proposal about it is in flight."""
        for run in set(self._proposals).difference(*known_runs):
            if not any(proposal.in_flight for proposal in self._proposals[run].values()):
                del self._proposals[run]
