"""The Raft replica of a running peer, which adds the checks that need the node registry."""

import logging
import time
from collections.abc import Callable, Container, Mapping
from typing import Any

from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state_machine import version_gate
from raftchaos.common import limits
from raftchaos.common.errors import Refused
from raftchaos.node.joining import residence
from raftchaos.node.joining.residence import Move, Residence
from raftchaos.raft.replica import Replica
from raftchaos.raft.replicated_log import ProposalResult
from raftchaos.raft.transport.duplicates import RegisteredProcess

LOGGER = logging.getLogger(__name__)


class PeerReplica(Replica):
    """A Raft replica with additional checks that are based on the registry.

    The replica detects when its data directory has been replaced by an older copy, or runs at a new address. It refuses
    to propose a command if any peer runs a raftchaos version that is too old for that command. It also measures commit
    latency.
    """

    nodes: Callable[[], Mapping[str, Node]] = staticmethod(dict)
    """Returns the registry. The default returns an empty dict, and is replaced when the peer's components are wired up.
    """
    revoked_directories: Callable[[], Container[str]] = staticmethod(tuple)
    """Returns the data directory IDs whose peers must never connect again. It is replaced like `nodes`."""

    has_lost_address = False
    """Whether this peer advertises an IP address that its host had at the previous start, but has no longer."""
    _unrecorded_residence: Residence | None = None
    _followed_nodes: Mapping[str, Node] | None = None
    _followed_configuration_index = 0

    async def start(self) -> None:
        """Bind the Raft port and take part in the cluster, at first without a vote if this peer may be a copy."""
        self._check_residence()
        self.on_change(self._record_residence)
        self.on_applied(self._follow_registry)
        self._follow_registry()
        await super().start()

    def _check_residence(self) -> None:
        config = self.config
        current = self._unrecorded_residence = residence.current_residence(config.data_dir, config.advertise)
        address_in_log = self.node.state.configuration.members.get(self.name, config.advertise)
        previous = residence.read_residence(config.data_dir)
        if previous is None:
            previous = Residence(address_in_log)
            if previous.address != current.address:
                # Only this start may go by the registry. The next could find a registration that nobody has confirmed.
                residence.write_residence(config.data_dir, previous)
                self.on_applied(self._accept_earlier_move)
                self.on_change(self._accept_earlier_move)  # After a snapshot, there may be nothing to apply.
        self.has_lost_address = current.has_lost_address_of(previous)
        if self.has_lost_address:
            change = f"its host no longer has the address {current.address}"
        else:
            change = f"its address has changed from {previous.address} to {current.address}"
        match residence.judge_move(previous, current):
            case Move.UNPROVEN:
                self.node.recovery.suspect_copy(f"{change}, so it may be a copy")
            case Move.PROVEN:
                LOGGER.info("%s runs from the same data directory as before, but %s", self.name, change)
        self._record_residence()

    def _accept_earlier_move(self) -> None:
        """Vote if the replayed log shows that the previous start, which recorded no residence, had this address too.

        Releases before 0.5.0 recorded a new address only in the registry.
        """
        previous_start = RegisteredProcess(self.config.previous_registration, self.config.advertise)
        if self.node.recovery.is_move_unconfirmed and self.registered_process(self.name) == previous_start:
            self.node.confirm_move("it already had its address before this start")

    def _record_residence(self) -> None:
        if self._unrecorded_residence is not None and not self.recovering:
            residence.write_residence(self.config.data_dir, self._unrecorded_residence)
            self._unrecorded_residence = None

    def _follow_registry(self) -> None:
        """Dial the nodes at their registered addresses, and tell a connected process if another has registered."""
        nodes = self.nodes()
        if self._followed_nodes is nodes and self._followed_configuration_index == self.configuration_index:
            return
        former_nodes = self._followed_nodes or {}
        self._followed_nodes = nodes
        self._followed_configuration_index = self.configuration_index
        for name, node in nodes.items():
            if not node.incarnation or name == self.name:  # The incarnation is 0 until a peer first registers.
                continue
            connection = self.network.connections.get(name) if self.is_connected_to_node(name) else None
            if connection is None or connection.peer_incarnation <= node.incarnation:
                self.set_address(name, node.raft_address)
            has_registered = name not in former_nodes or former_nodes[name].incarnation != node.incarnation
            if has_registered and connection is not None and connection.peer_incarnation != node.incarnation:
                self._send_last_start(name)

    def meet(self, name: str, directory_id: str, raft_address: str) -> None:
        """Dial a member at the address that it has given, if no leader can do so. The caller has authenticated it."""
        is_member = self.registered_directory(name) in (None, directory_id) and not self.is_revoked(directory_id)
        if is_member and self.leader is None and not self.is_connected(name):
            self.reconnect(name, raft_address)

    def seek_originals(self) -> None:
        """Dial the voters at their registered addresses again, instead of the possible copies that this peer has met.

        Call this on learning that the cluster has a quorum without them. If this peer is a copy too, the voters say so.
        """
        if self.leader is not None or not self.node.recovery.is_move_unconfirmed:
            return
        for name in self.members:
            registered = self.registered_process(name)
            connection = self.network.connections.get(name)
            if registered is not None and (connection is None or name in self.node.state.moved_peers):
                self.reconnect(name, registered.address)
                if connection is not None:
                    connection.abort()

    @property
    def former_address(self) -> str | None:
        """The Raft address at which the cluster expects this peer, if the peer now advertises another."""
        registered = self.registered_process(self.name)
        return None if registered is None or registered.address == self.config.advertise else registered.address

    def is_registered(self) -> bool:
        """Return whether the registry records this start of the peer."""
        registered = self.registered_process(self.name)
        return registered is not None and registered.incarnation == self.config.incarnation

    def registered_process(self, name: str) -> RegisteredProcess | None:
        """Return the latest start of the node with this name, or None if there is no such node."""
        node = self.nodes().get(name)
        return None if node is None else RegisteredProcess(node.incarnation, node.raft_address)

    def is_revoked(self, directory_id: str) -> bool:
        """Return whether a data directory belonged to a node that a user has removed, or whose name was taken."""
        return directory_id in self.revoked_directories()

    def registered_directory(self, name: str) -> str | None:
        """Return the data directory ID of the node with this name, or None if there is no such node."""
        node = self.nodes().get(name)
        return None if node is None else node.data_directory_id

    def is_connected_to_node(self, name: str) -> bool:
        """Return whether the connection with this name leads to the registered node.

        A peer without a leader also accepts an earlier holder of the name, since its own registry may be outdated.
        """
        connection = self.network.connections.get(name)
        return connection is not None and connection.peer_directory_id == self.registered_directory(name)

    def on_peer_connected(self, peer: str) -> None:
        """Send the first message of a connection."""
        self._send_last_start(peer)

    def _send_last_start(self, peer: str) -> None:
        """Tell a connected peer which incarnation the registry records for it.

        That peer can then detect whether its own data directory is outdated.
        """
        node = self.nodes().get(peer)
        if node is not None:
            message = {"type": "last_start", "directory": node.data_directory_id, "incarnation": node.incarnation}
            self.network.send(peer, message)

    def on_peer_message(self, peer: str, message: dict[str, Any]) -> None:
        """Handle a message from another peer.

        A `last_start` message holds this peer's incarnation according to the sender's registry. If the data directory
        has no record of that incarnation, the directory is an outdated copy. The replica then starts a *recovery*: it
        stops voting until it has caught up.
        """
        if message["type"] != "last_start":
            super().on_peer_message(peer, message)
            return
        config = self.config
        registered_incarnation = message["incarnation"]
        # The comparison is with the last start that tried to register. Starts that found no leader would otherwise hide
        # a later start in the registry.
        is_unknown_start = (
            registered_incarnation > config.previous_registration and registered_incarnation != config.incarnation
        )
        # Do not start a second recovery. After the first, a peer whose registry lags may still report the same
        # incarnation.
        is_news = registered_incarnation > config.incarnation or not self.node.recovery.has_recovered
        if is_unknown_start and is_news and message["directory"] == config.directory_id:
            self.report_data_loss(f"{peer} knows of a later incarnation of this peer than the data directory records")

    async def propose(
        self, request_id: str, command: bytes, *, timeout: float = limits.WRITE_TIMEOUT
    ) -> ProposalResult:
        """Propose a command and wait for its outcome. Raises `Refused` if any peer's version is too old for it."""
        version_gate.check(command, self.nodes())
        started_at = time.perf_counter()
        outcome = await super().propose(request_id, command, timeout=timeout)
        self.meter.committed(time.perf_counter() - started_at)
        return outcome

    def propose_as_leader(self, request_id: str, command: bytes, term: int) -> bool:
        """Propose a command without waiting, and return whether it was proposed.

        The command is not proposed if any peer's version is too old for it.
        """
        try:
            version_gate.check(command, self.nodes())
        except Refused as error:
            LOGGER.debug("%s", error)
            return False
        return super().propose_as_leader(request_id, command, term)
