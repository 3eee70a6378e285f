"""The Raft replica of a running peer, which adds the checks that need the node registry.

An *incarnation* is a number that identifies one start of a peer, and grows with each start.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Container, Mapping
from typing import Any

from raftchaos.cluster.consensus.replica import Replica
from raftchaos.cluster.replicated_log import ProposalResult
from raftchaos.cluster.state_machine import version_gate
from raftchaos.common import limits
from raftchaos.common.errors import Refused
from raftchaos.experiments.state.nodes import Node

LOGGER = logging.getLogger(__name__)


class PeerReplica(Replica):
    """A Raft replica with additional checks that are based on the registry.

    The replica detects when its data directory has been replaced by an older copy. It refuses to propose a command if
    any peer runs a raftchaos version that is too old for that command. It also measures commit latency.
    """

    nodes: Callable[[], Mapping[str, Node]] = staticmethod(dict)
    """Returns the registry. The default returns an empty dict, and is replaced when the peer's components are wired up.
    """
    revoked_directories: Callable[[], Container[str]] = staticmethod(tuple)
    """Returns the data directory IDs whose peers must never connect again. It is replaced like `nodes`."""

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
        """Tell the connected peer which incarnation the registry records for it.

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
        is_unknown_start = (
            registered_incarnation > config.previous_incarnation and registered_incarnation != config.incarnation
        )
        # Do not start a second recovery. After the first, a peer whose registry lags may still report the same
        # incarnation.
        if is_unknown_start and message["directory"] == config.directory_id and not self.node.recovery.has_recovered:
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
