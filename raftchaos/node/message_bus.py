"""Typed messages between peers, carried over the Raft connections and dispatched by class name."""

import logging
from collections.abc import Callable
from typing import Any

import msgspec

from raftchaos.common.records.record import PeerMessage
from raftchaos.raft.replicated_log import ReplicatedLog

log = logging.getLogger(__name__)


class MessageBus:
    """Sends messages and dispatches incoming ones.

    The replicated log owns the Raft connections, and passes every incoming message to this bus.
    """

    def __init__(self, replicated_log: ReplicatedLog) -> None:
        self._log = replicated_log
        self._handlers: dict[str, tuple[type[PeerMessage], Callable[[str, Any], None]]] = {}
        replicated_log.on_message(self._on_message)

    def register[M: PeerMessage](self, message_class: type[M], handler: Callable[[str, M], None]) -> None:
        """Set the handler for a message class. It receives the sender's name and the message, and must not block."""
        self._handlers[message_class.__name__] = (message_class, handler)

    def send(self, peer: str, message: PeerMessage) -> bool:
        """Send a message to a peer without guaranteeing delivery. Return False if it cannot be sent now."""
        return self._log.send(peer, msgspec.to_builtins(message, builtin_types=(bytes,)))

    def send_or_relay(self, peer: str, message: PeerMessage) -> bool:
        """Send a message directly or else through the leader, whose handler of the message must call `relay`."""
        status = self._log.status()
        if self.send(peer, message):
            return True
        return status.leader is not None and status.leader != status.name and self.send(status.leader, message)

    def relay(self, peer: str, message: PeerMessage) -> None:
        """Pass on a message between two other peers. Only the leader does so, which prevents forwarding loops."""
        if self._log.status().role == "leader":
            self.send(peer, message)

    def _on_message(self, sender: str, message: dict[str, Any]) -> None:
        registration = self._handlers.get(str(message.get("type")))
        if registration is None:
            return  # The sender may run a release of raftchaos that has additional message types.
        message_class, handler = registration
        try:
            parsed = msgspec.convert(message, message_class)
        except msgspec.ValidationError as error:
            log.debug("ignored a %s from %s: %s", message_class.__name__, sender, error)
            return
        handler(sender, parsed)
