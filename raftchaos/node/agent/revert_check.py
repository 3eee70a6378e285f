"""The check, after a halt or the end of a task, that each node has reverted its faults.

The requests travel over the Raft connections, as a halt does, so they reach every node that a halt reaches and need no
quorum. They change nothing. `raftchaos.client.reverts.confirmation` draws the conclusion.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from raftchaos.client.messages.reverts import RevertConfirmation, UnrevertedFault
from raftchaos.client.reverts.confirmation import (
    MAX_LISTED_FAULTS,
    NodeReport,
    decide,
    exempt_nodes,
    nodes_to_confirm,
    unchecked_faults,
)
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.cluster.state.unconfirmed import UnconfirmedFault, UnconfirmedStatus
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.common.errors import NoQuorum
from raftchaos.common.records.record import PeerMessage
from raftchaos.common.system.clock import Backoff
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.node.agent.halts import LocalHalts
from raftchaos.node.context import PeerContext
from raftchaos.node.wakeups import wait_for_event
from raftchaos.raft.replicated_log import ReplicaStatus

_FIRST_POLL_SECONDS: Final = 0.02
"""Most reverts take milliseconds, so the first repetition of a request follows soon."""
_MAX_POLL_SECONDS: Final = 0.25
_READ_TIMEOUT_SECONDS: Final = 1.0


class RevertRequest(PeerMessage, frozen=True):
    """A request for a node's report on the faults of a task, or on all its faults if `task` is None."""

    id: str
    requester: str
    to: str
    task: str | None
    needs_nodes: bool = False
    """Whether the requester cannot follow the log, and so asks which nodes must confirm."""


class RevertResponse(PeerMessage, frozen=True):
    """The response of `node` to a `RevertRequest`."""

    id: str
    node: str
    to: str
    report: NodeReport
    nodes: tuple[str, ...] | None = None
    """The nodes that must confirm, if the request asks for them and the state of `node` is up to date."""
    unchecked_faults: tuple[UnconfirmedFault, ...] = ()
    """The first faults about which no node is asked, if `nodes` is set. They lack their targets, to save space."""
    exempt_nodes: tuple[str, ...] = ()
    """Those of `nodes` from which a committed halt needs no confirmation."""


@dataclass(slots=True)
class _Check:
    """A check in progress, of one task or of all if `task` is None."""

    task: str | None
    reports: dict[str, NodeReport] = field(default_factory=dict)
    """The latest report of each node."""
    awaited: set[str] = field(default_factory=set)
    """The nodes that have not confirmed, but still may."""
    reported_nodes: set[str] | None = None
    """The nodes that must confirm according to other peers, or None if none with an up-to-date state has named them."""
    reported_faults: tuple[UnconfirmedFault, ...] = ()
    """The faults about which no node is asked, according to the latest peer that has named the nodes."""
    reported_exempt_nodes: tuple[str, ...] = ()
    """The nodes that need not confirm, according to the same peer."""
    awaits_runs: bool = False
    """Whether the state had live runs of the task when the nodes were last asked."""
    wakeup: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the check is likely to succeed, so that it does not wait for its next poll."""


class RevertChecker:
    """Sends and answers requests for reports on unreverted faults."""

    def __init__(
        self,
        peer: PeerContext,
        *,
        unreverted_faults: Callable[[], Iterable[UnrevertedFault]],
        halts: LocalHalts,
    ) -> None:
        self._peer = peer
        self._unreverted_faults = unreverted_faults
        self._halts = halts
        self._checks: dict[str, _Check] = {}
        peer.bus.register(RevertRequest, self._on_request)
        peer.bus.register(RevertResponse, self._on_response)
        peer.log.on_applied(self._on_applied)

    async def confirm(self, task: str | None, timeout: float) -> RevertConfirmation:
        """Ask the nodes until all have confirmed that the faults of a task, or all faults, are reverted.

        The wait ends after `timeout` seconds, or as soon as the only nodes left are those that cannot be reached.
        """
        result = await self._ask_nodes(task, timeout, may_exempt=True)
        if not result.exempt_nodes or self._peer.log.status().disk_full:
            return result
        # An observer may take twenty seconds to notice that it is cut off, and the halt may have been lifted since.
        with contextlib.suppress(NoQuorum):
            await self._peer.log.read_barrier(timeout=_READ_TIMEOUT_SECONDS)
            if set(result.exempt_nodes) <= set(self._exempt_nodes(task)):
                return result
        return await self._ask_nodes(task, _MAX_POLL_SECONDS, may_exempt=False)

    async def _ask_nodes(self, task: str | None, timeout: float, *, may_exempt: bool) -> RevertConfirmation:
        peer = self._peer
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout
        backoff = Backoff(_FIRST_POLL_SECONDS, _MAX_POLL_SECONDS)
        check_id = peer.request_ids.next()
        check = _Check(task)
        self._checks[check_id] = check
        try:
            while True:
                status = peer.log.status()
                known_faults = nodes_to_confirm(peer.state, task)
                for name in (peer.name, *(check.reported_nodes or ())):
                    known_faults.setdefault(name, [])
                unchecked = (
                    unchecked_faults(peer.state, task) if check.reported_nodes is None else check.reported_faults
                )
                check.reports[peer.name] = self._report(task)
                knows_all_nodes = _knows_all_nodes(status) or check.reported_nodes is not None
                result = decide(
                    known_faults,
                    check.reports,
                    unchecked,
                    knows_all_nodes=knows_all_nodes,
                    exempt={*self._exempt_nodes(task), *check.reported_exempt_nodes} if may_exempt else set(),
                    directory_ids=self._directory_ids(known_faults),
                )
                open_nodes = [*(node.name for node in result.unconfirmed_nodes), *result.exempt_nodes]
                check.awaited = {name for name in open_nodes if self._request_report(check_id, name, task)}
                expects_leader = status.quorum.has_quorum and not knows_all_nodes
                if expects_leader and status.disk_full:
                    # This peer will not learn of a leader, so it asks the voters again, even those that have confirmed.
                    for name in set(status.quorum.reachable) - check.awaited:
                        self._request_report(check_id, name, task)
                if loop.time() >= deadline or not (check.awaited or expects_leader):
                    return result
                check.awaits_runs = _has_live_runs(peer.state, task)
                check.wakeup.clear()
                await wait_for_event(check.wakeup, min(backoff.next(), deadline - loop.time()))
        finally:
            del self._checks[check_id]

    def _exempt_nodes(self, task: str | None) -> list[str]:
        """Return the nodes that need not confirm a halt, according to this peer's state.

        While a halt is not committed, the state may lack runs: even its earlier halts may have been lifted since.
        """
        if task is not None or self._halts.uncommitted or not _knows_all_nodes(self._peer.log.status()):
            return []
        return exempt_nodes(self._peer.state)

    def _directory_ids(self, names: Iterable[str]) -> dict[str, str]:
        nodes = self._peer.state.nodes
        directory_ids = {name: nodes[name].data_directory_id for name in names if name in nodes}
        return directory_ids | {self._peer.name: self._peer.directory}

    def _request_report(self, check_id: str, name: str, task: str | None) -> bool:
        """Request a node's report, and return whether one can be expected."""
        if name == self._peer.name:
            return True
        request = RevertRequest(check_id, self._peer.name, name, task, needs_nodes=self._peer.log.status().disk_full)
        node = self._peer.state.nodes.get(name)
        if node is None or node.status is NodeStatus.FAILED:
            return self._peer.bus.send(name, request)  # The leader would have no one to relay it to.
        # With a quorum, a node that is not connected either reconnects or is declared failed.
        return self._peer.bus.send_or_relay(name, request) or self._peer.log.status().quorum.has_quorum

    def _report(self, task: str | None) -> NodeReport:
        state = self._peer.state
        recorded_faults = unconfirmed_faults(state, node=self._peer.name)
        dismissed_runs = {fault.run for fault in recorded_faults if fault.status is UnconfirmedStatus.DISMISSED}
        faults = [
            fault
            for fault in self._unreverted_faults()
            if fault.run not in dismissed_runs and (task is None or fault.run.startswith(f"{task}/"))
        ]
        is_halted = self._halts.halted or state.halted
        return NodeReport.of(faults, is_stopped=is_halted or (task is not None and _is_stopped(state, task)))

    def _on_request(self, sender: str, request: RevertRequest) -> None:
        if request.to != self._peer.name:
            self._peer.bus.relay(request.to, request)
            return
        response = RevertResponse(request.id, self._peer.name, request.requester, self._report(request.task))
        if request.needs_nodes and _knows_all_nodes(self._peer.log.status()):
            # Only a voter notices at once that its state is outdated.
            is_voter = self._peer.name in self._peer.log.status().quorum.voters
            faults = unchecked_faults(self._peer.state, request.task)[:MAX_LISTED_FAULTS]
            response = replace(
                response,
                nodes=tuple(nodes_to_confirm(self._peer.state, request.task)),
                unchecked_faults=tuple(replace(fault, targets=()) for fault in faults),
                exempt_nodes=tuple(self._exempt_nodes(request.task)) if is_voter else (),
            )
        self._peer.bus.send(sender, response)  # It returns the way the request came.

    def _on_response(self, sender: str, response: RevertResponse) -> None:
        if response.to != self._peer.name:
            self._peer.bus.relay(response.to, response)
        elif check := self._checks.get(response.id):
            check.reports[response.node] = response.report
            if response.nodes is not None:
                check.reported_nodes = {*(check.reported_nodes or ()), *response.nodes}
                check.reported_faults = response.unchecked_faults
                check.reported_exempt_nodes = response.exempt_nodes
            if response.report.obstacle is None and response.node in check.awaited:
                check.awaited.remove(response.node)
                if not check.awaited:
                    check.wakeup.set()

    def _on_applied(self) -> None:
        """Ask again as soon as the log shows the end of the last run. Only the reports confirm anything."""
        for check in self._checks.values():
            if check.awaits_runs and not _has_live_runs(self._peer.state, check.task):
                check.wakeup.set()


def _has_live_runs(state: ClusterState, task: str | None) -> bool:
    return any(run.live and task in (None, run.id.task) for run in state.runs.values())


def _knows_all_nodes(status: ReplicaStatus) -> bool:
    """Return whether a peer's own state lists every node that may have faults."""
    if status.disk_full:
        # No node can have joined without the only member.
        return status.quorum.voters == (status.name,) and not status.observers
    return status.ready and status.quorum.has_quorum


def _is_stopped(state: ClusterState, task_id: str) -> bool:
    """Return whether the state shows that a task may inject no faults now."""
    task = state.tasks.get(task_id)
    if task is None:
        return task_id in state.finished_tasks
    return task.final_status is not None or task.status in (TaskStatus.PAUSED, TaskStatus.RECOVERING)
