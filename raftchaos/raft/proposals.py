"""Proposals: commands that were submitted to the Raft log but are not applied yet, and the callers waiting for them.

A caller gets its result when this peer applies the entry with the caller's request ID. Until then, the command is
resubmitted whenever the *route* changes. The route consists of the leader, the leader's term, and the connection to the
leader. The log may therefore hold a request ID twice, but the state machine applies the command only once.

The Raft library PySyncObj has its own result callbacks, but they are unreliable: they are lost when a connection
breaks, and their IDs are reused after a restart.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

from raftchaos.common import limits
from raftchaos.common.errors import Busy, NoQuorum, OutcomeUnknown, RaftchaosError, Refused
from raftchaos.raft.no_quorum import no_quorum_hint, no_quorum_message
from raftchaos.raft.protocol.node import RaftNode
from raftchaos.raft.replicated_log import ProposalResult, ReplicaStatus

RETRY_DELAY: Final = 0.02
"""Seconds until a command that the leader has refused is submitted again."""


@dataclass(slots=True)
class _Proposal:
    request_id: str
    command: bytes
    callers: list[asyncio.Future[ProposalResult]] = field(default_factory=list)
    last_attempt: int = 0
    """The number of the latest attempt to submit the command. Attempts are numbered across all proposals."""
    unrefused_attempts: int = 0
    """The number of attempts that may have entered the log. If it is 0, the write certainly did not happen."""
    route: object = None
    """The route of the last attempt; see `RaftState.route_to_leader`."""
    retry_timer: asyncio.TimerHandle | None = None


def quorum_details(status: ReplicaStatus) -> dict[str, Any]:
    """Return the `details` of an error that was caused by a missing majority."""
    quorum = status.quorum
    return {"voters": list(quorum.voters), "reachable": list(quorum.reachable), "missing": quorum.missing}


class Proposals:
    """The pending writes of one peer. At most `limits.MAX_PROPOSALS_IN_FLIGHT` callers can wait at a time."""

    def __init__(self, node: RaftNode, status: Callable[[], ReplicaStatus]) -> None:
        self._node = node
        self._status = status
        self._proposals: dict[str, _Proposal] = {}
        self._deadlines: dict[asyncio.Future[ProposalResult], float] = {}
        self._deadline_timer: asyncio.TimerHandle | None = None
        self._attempts = 0
        self._closed = False

    async def propose(self, request_id: str, command: bytes, timeout: float) -> ProposalResult:
        """Submit a command and return its result. See `raft.replicated_log.ReplicatedLog.propose` for details."""
        if len(command) > limits.MAX_COMMAND_BYTES:
            raise Refused(f"the command has {len(command)} bytes, but at most {limits.MAX_COMMAND_BYTES} are allowed")
        if not 0 < len(request_id) <= limits.MAX_REQUEST_ID_LENGTH:
            raise Refused(
                f"the request id has {len(request_id)} characters, expected 1 to {limits.MAX_REQUEST_ID_LENGTH}"
            )
        if len(self._deadlines) >= limits.MAX_PROPOSALS_IN_FLIGHT:
            raise Busy(f"{limits.MAX_PROPOSALS_IN_FLIGHT} writes are already waiting on this peer")
        loop = asyncio.get_running_loop()
        result_future: asyncio.Future[ProposalResult] = loop.create_future()
        self._set_deadline(result_future, loop.time() + timeout)
        proposal = self._proposals.setdefault(request_id, _Proposal(request_id, command))
        proposal.callers.append(result_future)
        try:
            if proposal.route is None:
                self._submit(proposal)
            return await result_future
        except TimeoutError:
            raise self._timeout_error(proposal, timeout) from None
        finally:
            del self._deadlines[result_future]
            proposal.callers.remove(result_future)
            if not proposal.callers:
                self._forget(proposal)

    def _forget(self, proposal: _Proposal) -> None:
        if self._proposals.get(proposal.request_id) is proposal:
            del self._proposals[proposal.request_id]
        if proposal.retry_timer is not None:
            proposal.retry_timer.cancel()

    # Deadlines. All callers share one timer, because a timer per caller would cost as much as the write itself.

    def _set_deadline(self, caller: asyncio.Future[ProposalResult], deadline: float) -> None:
        self._deadlines[caller] = deadline
        if self._deadline_timer is None or deadline < self._deadline_timer.when():
            self._start_deadline_timer(deadline)

    def _start_deadline_timer(self, deadline: float) -> None:
        if self._deadline_timer is not None:
            self._deadline_timer.cancel()
        self._deadline_timer = asyncio.get_running_loop().call_at(deadline, self._expire, deadline)

    def _expire(self, timer_deadline: float) -> None:
        self._deadline_timer = None
        # uvloop rounds its clock down, so the loop's time can still be before `timer_deadline`.
        current_time = max(timer_deadline, asyncio.get_running_loop().time())
        later_deadlines = []
        for caller, deadline in self._deadlines.items():
            if deadline > current_time:
                later_deadlines.append(deadline)
            elif not caller.done():
                caller.set_exception(TimeoutError())
        if later_deadlines:
            self._start_deadline_timer(min(later_deadlines))

    def _timeout_error(self, proposal: _Proposal, timeout: float) -> RaftchaosError:
        status = self._status()
        if proposal.unrefused_attempts:
            return OutcomeUnknown(
                f"the write was sent but not confirmed within {timeout:g} s: {no_quorum_message(status)}",
                details={**quorum_details(status), "request_id": proposal.request_id},
            )
        return NoQuorum(
            f"the write was not made: {no_quorum_message(status)}",
            hint=no_quorum_hint(status),
            details=quorum_details(status),
        )

    # Submitting

    def _submit(self, proposal: _Proposal) -> None:
        state = self._node.state
        if state.leader is None or self._closed:
            proposal.route = None
            return
        self._attempts += 1
        proposal.last_attempt = self._attempts
        proposal.route = state.route_to_leader
        if not state.is_leader:
            self._node.forward_command(proposal.request_id, proposal.command, proposal.last_attempt)
            proposal.unrefused_attempts += 1
        elif self._node.append_command(proposal.request_id, proposal.command):
            proposal.unrefused_attempts += 1
        else:
            self._retry_later(proposal)

    def _retry_later(self, proposal: _Proposal) -> None:
        if proposal.retry_timer is not None:
            proposal.retry_timer.cancel()
        proposal.retry_timer = asyncio.get_running_loop().call_later(RETRY_DELAY, self._retry, proposal)

    def _retry(self, proposal: _Proposal) -> None:
        proposal.retry_timer = None
        self._submit(proposal)

    # Events

    def resubmit_if_rerouted(self) -> None:
        """Resubmit every command whose leader, term or connection has changed since it was submitted."""
        route = self._node.state.route_to_leader
        for proposal in list(self._proposals.values()):
            if proposal.route != route:
                self._submit(proposal)

    def on_snapshot_installed(self) -> None:
        """Resubmit every command, because this peer has installed a snapshot.

        Commands inside a snapshot never reach `on_applied`. When such a command is resubmitted, the state machine
        returns its earlier result.
        """
        for proposal in self._proposals.values():
            self._retry_later(proposal)

    def on_refused(self, request_id: str, attempt: int) -> None:
        """Handle the leader's refusal to append this attempt, by retrying later."""
        proposal = self._proposals.get(request_id)
        if proposal is not None and proposal.last_attempt == attempt and proposal.retry_timer is None:
            proposal.unrefused_attempts -= 1
            self._retry_later(proposal)

    def on_applied(self, request_id: str, outcome: ProposalResult) -> None:
        """Answer the callers of a command that this peer has applied."""
        proposal = self._proposals.pop(request_id, None)
        if proposal is not None:
            for caller in proposal.callers:
                if not caller.done():
                    caller.set_result(outcome)

    def close(self, reason: str) -> None:
        """Fail all waiting callers, because the replica has stopped for the given reason."""
        self._closed = True
        for proposal in list(self._proposals.values()):
            error: RaftchaosError = NoQuorum(f"the write was not made: {reason}")
            if proposal.unrefused_attempts:
                error = OutcomeUnknown(f"the write was sent but not confirmed: {reason}")
            for caller in proposal.callers:
                if not caller.done():
                    caller.set_exception(error)
            self._forget(proposal)
