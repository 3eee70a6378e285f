"""Changes to the cluster's membership. Any peer accepts requests for changes, and the leader applies them in turn.

The node registry is separate from the list of Raft *members*, which are the voters and observers.

A join is answered as soon as the leader has entered the new peer's name and data directory ID in the registry. The
leader then sends the log to the peer and makes the peer an observer, which `autopilot` may promote. A peer that does
not become a member in time asks again, so the join still completes if the leader fails halfway.

Removals and promotions are answered once they are complete, and the peer that was asked has applied them. A removal
interrupts a join in progress, because the join may be waiting for a peer that never connects.
"""

import asyncio
import contextlib
import logging
from collections import OrderedDict
from collections.abc import AsyncIterator
from typing import Any, Final, Literal

from raftchaos.client.messages.autopilot import RejoinBody
from raftchaos.client.messages.cluster import JoinBody
from raftchaos.cluster.autopilot.failed_nodes import NameClaim, claim_name
from raftchaos.cluster.autopilot.members import describe_members
from raftchaos.cluster.autopilot.voters import VoterChange, has_majority_without
from raftchaos.cluster.autopilot.wording import describe_change
from raftchaos.cluster.state.autopilot import ChangeAction, ChangeReason
from raftchaos.cluster.state.ca_rotation import may_have_ca_key
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.registry import Node, NodeStatus
from raftchaos.cluster.state_machine.commands import AdmitNode, RecordVoterChange, RemoveFailedNode, RemoveNode, encode
from raftchaos.common import limits
from raftchaos.common.errors import (
    Busy,
    NoQuorum,
    NotFound,
    OutcomeUnknown,
    RaftchaosError,
    Refused,
    UsageError,
    error_from_code,
)
from raftchaos.common.hints import RunCommand
from raftchaos.common.identity.callers import CALLER, parse_forwarded_caller
from raftchaos.common.identity.roles import Role
from raftchaos.common.records.record import PeerMessage
from raftchaos.leader.members.member_polls import MemberPolls
from raftchaos.node.context import PeerContext
from raftchaos.node.security.cert_rotation import CaKeyErasure
from raftchaos.node.wakeups import wait_for_event, wait_for_state, watch_state
from raftchaos.raft.no_quorum import no_quorum_hint, no_quorum_message
from raftchaos.raft.quorum import Quorum
from raftchaos.raft.replicated_log import ReplicaStatus

_VOTER_CHANGE_TIMEOUT_SECONDS: Final = 5.0
"""The time limit for a promotion or a demotion.

It is short because an observer already has most of the log, and because each change blocks all others.
"""
_ERASURE_TIMEOUT_SECONDS: Final = 3.0  # Without a voter's report by then, its removal exposes the CA.
_MAX_PENDING_REQUESTS: Final = 64
_MAX_REMEMBERED_RESPONSES: Final = 4 * _MAX_PENDING_REQUESTS
_RETRY_INTERVAL_SECONDS: Final = 1.0  # Requests are repeated because the leader may have changed.
_ABANDONED_REMOVAL_SECONDS: Final = limits.MEMBERSHIP_TIMEOUT + 5.0
"""The time after which the leader completes the removal of a Raft member that is missing from the registry."""

LOGGER = logging.getLogger(__name__)


class MembershipRequest(PeerMessage, frozen=True):
    """A request to the leader to change the membership."""

    request_id: str
    action: Literal["join", "observe", "rejoin", "promote", "remove"]
    name: str
    directory: str = ""
    """The data directory ID of the peer to add or remove. In a removal, an empty ID matches any directory."""
    raft_address: str = ""
    api_address: str = ""
    key: str = ""
    """The hash of the joining peer's public key, or empty if it requests no certificate."""
    caller: Any = None
    """The user, program or peer that requested the change."""


class MembershipResponse(PeerMessage, frozen=True):
    """The leader's response: success, or the error that prevented the change."""

    request_id: str
    code: str = ""
    """The error code, or empty on success."""
    error: str = ""
    hint: str = ""


class MembershipManager:
    """Requests membership changes from the leader, and applies them when this peer leads."""

    def __init__(self, peer: PeerContext, polls: MemberPolls) -> None:
        self._peer = peer
        self._polls = polls
        self._responses: dict[str, asyncio.Future[MembershipResponse]] = {}
        self._incoming: asyncio.Queue[tuple[str, MembershipRequest]] = asyncio.Queue(_MAX_PENDING_REQUESTS)
        self._joining_peers: OrderedDict[str, str] = OrderedDict()  # The Raft addresses by name.
        # The responses by request ID. None marks a request that is still pending.
        self._response_cache: OrderedDict[str, MembershipResponse | None] = OrderedDict()
        self._wake = asyncio.Event()
        self._access_changed = watch_state(peer, lambda state: state.access)
        self._change_lock = asyncio.Lock()
        self._add_member_task: asyncio.Task[None] | None = None
        peer.bus.register(MembershipRequest, self._on_request)
        peer.bus.register(MembershipResponse, self._on_response)

    # ---- The requesting peer

    async def join(self, body: JoinBody, key: str | None) -> None:
        """Ask the leader to add a peer. `key` is the hash of that peer's public key.

        Raises:
            Conflict: If the name belongs to another data directory, whose peer is alive.
            Busy: If that peer is silent, but has not been declared failed yet.
            NoQuorum: If the cluster has no quorum.
        """
        action: Literal["observe", "join"] = "observe" if body.observer else "join"
        request = MembershipRequest(
            request_id=self._peer.request_ids.next(),
            action=action,
            name=body.name,
            directory=body.directory_id,
            raft_address=body.raft_address,
            api_address=body.api_address,
            key=key or "",
            caller=CALLER.get(),
        )
        await self._send_request(request)
        await self._catch_up()

    async def rejoin(self, body: RejoinBody) -> None:
        """Ask the leader to connect to a node again, and to readmit it if it was removed automatically.

        The caller must have checked the peer's certificate. Raises `NotFound` or `NoQuorum`.
        """
        request = MembershipRequest(
            request_id=self._peer.request_ids.next(),
            action="rejoin",
            name=body.name,
            directory=body.directory_id,
            raft_address=body.raft_address,
            api_address=body.api_address,
            caller=CALLER.get(),
        )
        await self._send_request(request)

    async def promote(self, name: str) -> None:
        """Ask the leader to make an observer a voter. Raises `NotFound`, `Refused` or `NoQuorum`."""
        await self._send_request(MembershipRequest(self._peer.request_ids.next(), "promote", name, caller=CALLER.get()))
        await self._catch_up()

    async def remove(self, name: str) -> None:
        """Ask the leader to remove the peer with this name. Raises `NotFound`, `Refused` or `NoQuorum`.

        The request includes the peer's data directory ID, so it cannot remove a later peer of the same name.
        """
        node = self._peer.state.nodes.get(name)
        directory_id = "" if node is None else node.data_directory_id
        try:
            await self._send_request(
                MembershipRequest(self._peer.request_ids.next(), "remove", name, directory_id, caller=CALLER.get())
            )
        except NotFound:
            if node is None:
                raise
            # The node existed when the request was made, so a leader removed it but failed before it could respond.
        if name != self._peer.name:  # A removed peer no longer receives the log.
            await self._catch_up()

    async def _send_request(self, request: MembershipRequest) -> None:
        """Send a request to the current leader repeatedly until it is answered, and raise any error in the response.

        A leader that already has the request ignores the duplicate or repeats its response. A new leader resumes the
        work.
        """
        if not request.name.isprintable():
            raise UsageError("the name contains unprintable characters")
        future: asyncio.Future[MembershipResponse] = asyncio.get_running_loop().create_future()
        self._responses[request.request_id] = future
        try:
            async with asyncio.timeout(limits.MEMBERSHIP_TIMEOUT):
                while not future.done():
                    leader = self._peer.log.status().leader
                    if leader is not None:
                        self._peer.bus.send(leader, request)
                    await asyncio.wait([future], timeout=_RETRY_INTERVAL_SECONDS)
        except TimeoutError:
            status = self._peer.log.status()
            if not status.quorum.has_quorum or status.disk_full:
                raise NoQuorum(no_quorum_message(status), hint=no_quorum_hint(status)) from None
            raise OutcomeUnknown(f"the leader did not respond within {limits.MEMBERSHIP_TIMEOUT:.0f} s") from None
        finally:
            del self._responses[request.request_id]
        response = future.result()
        if response.code:
            raise error_from_code(response.code, response.error, hint=response.hint or None)

    async def _catch_up(self) -> None:
        """Wait until this peer has applied a change that the leader has committed, so that the caller can read it."""
        if self._peer.log.status().leader_ready:
            return
        try:
            await self._peer.log.read_barrier(timeout=limits.WRITE_TIMEOUT)
        except NoQuorum as error:
            # The change is committed, so it must not be reported as refused. Reads without a quorum are marked stale.
            LOGGER.warning("the membership has changed, but this peer may not show that yet: %s", error)

    def _on_response(self, sender: str, response: MembershipResponse) -> None:
        future = self._responses.get(response.request_id)
        if future is not None and not future.done():
            future.set_result(response)

    # ---- The leader

    def _on_request(self, sender: str, request: MembershipRequest) -> None:
        if request.request_id in self._response_cache:
            response = self._response_cache[request.request_id]
            if response is not None:
                self._peer.bus.send(sender, response)
            return
        try:
            self._incoming.put_nowait((sender, request))
        except asyncio.QueueFull:
            return  # The sender will repeat the request.
        self._response_cache[request.request_id] = None
        while len(self._response_cache) > _MAX_REMEMBERED_RESPONSES:
            self._response_cache.popitem(last=False)

    async def run(self) -> None:
        """Apply the requested changes one at a time, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._serve())
            group.create_task(self._add_joining_peers())
            group.create_task(self._finish_removals())

    async def _serve(self) -> None:
        while True:
            sender, request = await self._incoming.get()
            status_before = self._peer.log.status()
            response = MembershipResponse(request.request_id)
            CALLER.set(parse_forwarded_caller(request.caller))
            try:
                if not status_before.leader_ready:
                    raise NoQuorum("this peer is not the leader")
                await self._apply(request)
            except RaftchaosError as error:
                status_after = self._peer.log.status()
                if not status_after.leader_ready or status_after.term != status_before.term:
                    # This peer is not, or no longer, the leader, so the error is not final. The sender will ask the
                    # next leader, which resumes the change.
                    self._response_cache.pop(request.request_id, None)
                    continue
                response = MembershipResponse(request.request_id, error.spec.code, error.message, str(error.hint))
            self._response_cache[request.request_id] = response
            self._peer.bus.send(sender, response)

    async def _apply(self, request: MembershipRequest) -> None:
        if request.action == "promote":
            await self._promote(request.name)
        elif request.action == "remove":
            await self._remove(request.name, request.directory)
        elif request.action == "rejoin":
            await self._readmit(request)
        else:
            await self._admit(request)

    async def _admit(self, request: MembershipRequest) -> None:
        name = request.name
        address = request.raft_address
        holder = self._peer.state.nodes.get(name)
        if holder is not None and holder.data_directory_id != request.directory:
            await self._free_name_if_failed(holder)
        if name in _members(self._peer.log.status()) and name not in self._peer.state.nodes:
            # The member that is being removed may have voted. A peer with another data directory has no record of those
            # votes, so it must not take that member's place.
            await self._finish_removal(name)
        observer_only = request.action == "observe"
        await self._peer.write(
            AdmitNode(name, request.directory, address, request.api_address, request.key, observer_only)
        )
        if name not in _members(self._peer.log.status()):
            self._queue_joining_peer(name, address)
        elif request.key or _is_admin():
            # A join token alone does not permit changing the address of an existing member.
            self._peer.log.set_address(name, address)

    async def _free_name_if_failed(self, holder: Node) -> None:
        """Remove a failed node whose name a new host asks for. Otherwise `AdmitNode` will refuse that host."""
        if not self._peer.state.autopilot.settings.enabled:
            return
        reports = await self._polls.poll([holder.name])
        claim = claim_name(
            holder,
            has_answered=holder.name in reports,
            departure=self._polls.departures().get(holder.name),
            now=self._peer.clock.wall(),
        )
        if claim is NameClaim.UNDECIDED:
            raise Busy(
                f"the name {holder.name} belongs to a peer that is silent, but has not been declared failed yet",
                hint="try again in half a minute, or choose another name",
            )
        if claim is NameClaim.GRANTED:
            await self.remove_failed(holder, ChangeReason.NAME_TAKEN)

    async def _readmit(self, request: MembershipRequest) -> None:
        name = request.name
        node = self._peer.state.nodes.get(name)
        if node is None or node.data_directory_id != request.directory:
            former_node = self._peer.state.autopilot.former_nodes.get(request.directory)
            if former_node is None:
                raise self._unknown_node_error(name)
            async with self.exclusive_change():  # The removal from Raft may still be in progress.
                await self._peer.write(
                    AdmitNode(name, request.directory, request.raft_address, request.api_address, former_node.key_hash)
                )
        if name in _members(self._peer.log.status()):
            self._peer.log.reconnect(name, request.raft_address)
        else:
            self._queue_joining_peer(name, request.raft_address)

    def _queue_joining_peer(self, name: str, address: str) -> None:
        self._joining_peers[name] = address
        self._wake.set()

    @contextlib.asynccontextmanager
    async def exclusive_change(self) -> AsyncIterator[None]:
        """Keep other changes out during the block. A join in progress is interrupted, and continues afterward."""
        if self._add_member_task is not None:
            self._add_member_task.cancel()
        async with self._change_lock:
            yield

    async def _promote(self, name: str) -> None:
        state = self._peer.state
        status = self._peer.log.status()
        if name not in state.nodes:
            raise self._unknown_node_error(name)
        if name in status.quorum.voters:
            return
        if name not in _members(status):
            raise Refused(
                f"{name} is not a member yet", hint="wait until `raftchaos node list` shows it as an observer"
            )
        _check_voter_is_wanted(name, state, status.quorum)
        async with self.exclusive_change():
            await self.change_voter(VoterChange(name, ChangeAction.PROMOTED, ChangeReason.REQUESTED))

    async def change_voter(self, change: VoterChange) -> None:
        """Promote or demote a member as the leader, and record why. Call this within `exclusive_change`.

        Raft's own entry has no room for the reason, so a second entry follows it. Both are appended in one tick. They
        are thus synced and sent together, and no reason is recorded for a change that was not committed.

        Raises:
            RaftchaosError: If the change was not made, or its outcome is unknown.
        """
        name = change.name
        log = self._peer.log
        term = log.status().term
        record = encode(RecordVoterChange(term, name, change.action, change.reason), CALLER.get())

        def append_record() -> None:
            if not log.propose_as_leader(self._peer.request_ids.next(), record, term):
                LOGGER.warning("the leader is overloaded, so the change of %s is missing from the audit trail", name)

        changes = log.membership_changes
        if change.action is ChangeAction.DEMOTED:
            await changes.demote_voter(name, timeout=_VOTER_CHANGE_TIMEOUT_SECONDS, on_queued=append_record)
        elif (node := self._peer.state.nodes.get(name)) is None:
            raise self._unknown_node_error(name)
        else:
            await changes.add_voter(
                name, node.raft_address, timeout=_VOTER_CHANGE_TIMEOUT_SECONDS, on_queued=append_record
            )
        LOGGER.info("%s", describe_change(name, change.action, change.reason))

    async def remove_failed(self, node: Node, reason: ChangeReason) -> None:
        """Remove a failed node as the leader.

        A voter is demoted first. Once the registry has dropped it, the majority could not count on its return.

        Raises:
            Busy: If the other voters cannot do without the node at present.
            Conflict: If the node has returned meanwhile.
            RaftchaosError: As for a removal that a user has requested.
        """
        async with self.exclusive_change():
            status = self._peer.log.status()
            if node.name in status.quorum.voters:
                await self._demote_failed_voter(node.name)
            removal = RemoveFailedNode(
                term=status.term,
                name=node.name,
                directory=node.data_directory_id,
                reason=reason,
                keeps_drain=True,
                exposes_ca_key=may_have_ca_key(self._peer.state.access, node.name),
            )
            await self._peer.write(removal)
            LOGGER.info("%s", describe_change(node.name, ChangeAction.REMOVED, reason))
            await self._remove_member(node.name)

    async def _demote_failed_voter(self, name: str) -> None:
        first_reports = await self._polls.poll(self._peer.log.status().quorum.voters)
        reports = await self._polls.poll(first_reports)  # The wait for a silent voter has made the answers old.
        members = describe_members(self._peer.log.status(), self._peer.state.nodes, self._polls.departures(), reports)
        if name in reports or not has_majority_without(name, members):
            raise Busy(
                f"the name {name} belongs to a failed voter, which the cluster cannot do without at present",
                hint="start the other voters, or choose another name",
            )
        await self.change_voter(VoterChange(name, ChangeAction.DEMOTED, ChangeReason.FAILED))

    def _unknown_node_error(self, name: str) -> NotFound:
        names = ", ".join(sorted(self._peer.state.nodes))
        return NotFound(f"there is no node {name!r}; the nodes are {names or 'none'}")

    async def _remove(self, name: str, directory: str) -> None:
        """Remove the peer with this name and data directory ID. An empty ID matches any directory.

        Raises:
            NotFound: If there is no such peer.
            Refused: If the remaining voters would have no quorum. Nothing has been changed in that case.
            OutcomeUnknown: If the peer has left the registry but is still a Raft member. `_finish_removals` will
                complete the removal, so it must not be reported as refused.
        """
        state = self._peer.state
        node = state.nodes.get(name)
        former_names = {former.name for former in state.autopilot.former_nodes.values()}
        is_former_node = name in former_names or name in state.host_settings
        is_other_peer = node is not None and directory not in ("", node.data_directory_id)
        if is_other_peer or (node is None and not is_former_node and name not in _members(self._peer.log.status())):
            raise self._unknown_node_error(name)
        async with self.exclusive_change():
            quorum = self._peer.log.status().quorum
            if node is not None and name in quorum.voters:
                # Check before the registry changes, so that a removal rarely stops halfway.
                _check_quorum_without(name, quorum)
                await self._ask_to_erase_ca_key(name, quorum)
            if node is not None:
                exposes_ca_key = may_have_ca_key(self._peer.state.access, name)
                await self._peer.write(RemoveNode(name, node.data_directory_id, exposes_ca_key))
            elif is_former_node and name not in self._peer.state.nodes:
                await self._peer.write(RemoveNode(name))
            await self._remove_member(name)

    async def _ask_to_erase_ca_key(self, name: str, quorum: Quorum) -> None:
        """Have a voter erase the CA's key while it can still report that, provided that another voter has the key."""
        if not may_have_ca_key(self._peer.state.access, name):
            return
        reports = await self._polls.poll(quorum.voters)
        if reports.pop(name, None) is None or not any(report.has_ca_key for report in reports.values()):
            return
        self._peer.bus.send(name, CaKeyErasure())
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_ERASURE_TIMEOUT_SECONDS):
                await wait_for_state(self._access_changed, lambda: not may_have_ca_key(self._peer.state.access, name))

    async def _remove_member(self, name: str) -> None:
        """Take a peer that has left the registry out of Raft."""
        self._joining_peers.pop(name, None)
        if name not in _members(self._peer.log.status()):
            return
        try:
            await self._peer.log.membership_changes.remove_member(name, timeout=limits.MEMBERSHIP_TIMEOUT)
        except (Refused, NoQuorum) as error:
            raise OutcomeUnknown(
                f"{name} has left the node registry, but is still a Raft member: {error.message}",
                hint="start the peers that are down; the leader then completes the removal",
            ) from error

    async def _finish_removal(self, name: str) -> None:
        async with self.exclusive_change():
            if name not in self._peer.state.nodes:  # The peer may have rejoined meanwhile.
                await self._remove_member(name)

    async def _finish_removals(self) -> None:
        """Complete removals that were abandoned because both the leader and the requesting peer failed.

        An abandoned removal leaves a Raft member that is missing from the registry but still counts toward majorities.
        New peers are not mistaken for such members: a joining peer enters the registry before it becomes a member, and
        the peer that founds a cluster registers as soon as it leads.
        """
        loop = asyncio.get_running_loop()
        unregistered_since: dict[str, float] = {}
        changed = watch_state(self._peer, lambda state: state.nodes)
        while True:
            await wait_for_event(changed, _RETRY_INTERVAL_SECONDS if unregistered_since else None)
            changed.clear()
            status = self._peer.log.status()
            nodes = self._peer.state.nodes
            unregistered = [name for name in _members(status) if name not in nodes] if status.leader_ready else []
            unregistered_since = {name: unregistered_since.get(name, loop.time()) for name in unregistered}
            for name in unregistered:
                if loop.time() - unregistered_since[name] >= _ABANDONED_REMOVAL_SECONDS and len(_members(status)) > 1:
                    LOGGER.warning(
                        "%s has left the node registry, but is still a Raft member; finishing its removal", name
                    )
                    with contextlib.suppress(RaftchaosError):  # The next iteration retries.
                        await self._finish_removal(name)

    async def _add_joining_peers(self) -> None:
        while True:
            if not self._joining_peers:
                self._wake.clear()
                await self._wake.wait()
            name, address = self._joining_peers.popitem(last=False)
            async with self._change_lock:
                if name in self._peer.state.nodes and self._peer.log.status().leader_ready:
                    await self._add_member(name, address)

    async def _add_member(self, name: str, address: str) -> None:
        """Send the log to a joining peer, and add it as an observer. If that is interrupted, queue the peer again."""
        changes = self._peer.log.membership_changes
        task = asyncio.create_task(changes.add_observer(name, address, timeout=limits.MEMBERSHIP_TIMEOUT))
        self._add_member_task = task
        try:
            await asyncio.wait([task])
        finally:
            task.cancel()
            self._add_member_task = None
        if task.cancelled():
            self._joining_peers.setdefault(name, address)
            return
        try:
            task.result()
        except (RaftchaosError, TimeoutError) as error:
            LOGGER.warning("%s at %s could not join: %s; it must try again", name, address, error)


def _members(status: ReplicaStatus) -> tuple[str, ...]:
    return (*status.quorum.voters, *status.observers)


def _check_voter_is_wanted(name: str, state: ClusterState, quorum: Quorum) -> None:
    """Raise `Refused` if no cluster wants another voter, or if the autopilot would then demote a working one."""
    most_voters = max(limits.VOTER_COUNTS)
    if len(quorum.voters) >= most_voters:
        raise Refused(
            f"{name} cannot vote: there are {len(quorum.voters)} voters, and at most {most_voters} are allowed",
            hint=RunCommand("keep it as an observer, or remove a voter first", "raftchaos node remove NAME"),
        )
    settings = state.autopilot.settings
    failed_nodes = {node.name for node in state.nodes.values() if node.status is NodeStatus.FAILED}
    working_voters = set(quorum.voters) - failed_nodes
    if settings.enabled and len(working_voters) >= settings.voters:
        raise Refused(
            f"{name} cannot vote: the cluster wants {settings.voters} voters, and has them",
            hint=RunCommand(
                "raise that number with `raftchaos autopilot set --voters N`, or choose the voters yourself",
                "raftchaos autopilot set --off",
            ),
        )


def _check_quorum_without(name: str, quorum: Quorum) -> None:
    """Raise `Refused` if removing the voter `name` would leave the remaining voters without a quorum."""
    remaining_voters = [voter for voter in quorum.voters if voter != name]
    if not remaining_voters:
        raise Refused(f"{name} is the last voter and cannot be removed", hint="stop the peer instead")
    available_count = len([voter for voter in remaining_voters if voter in quorum.available])
    majority = len(remaining_voters) // 2 + 1
    if available_count < majority:
        raise Refused(
            f"without {name} only {available_count} of {len(remaining_voters)} voters could vote, "
            f"but {majority} are needed",
            hint="start the other peers first, or remove one that is down",
        )


def _is_admin() -> bool:
    """Return whether the current request has admin rights. A request without a caller comes from a peer itself."""
    caller = CALLER.get()
    return caller is None or caller.allows(Role.ADMIN)
