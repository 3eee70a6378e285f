"""The handshake of a connection between Raft peers: the first frame in each direction.

The frame is either a *hello*, in which a peer identifies itself, or a *refusal* of the connection.
"""

import logging
import time
from typing import Annotated, Any, Final

from msgspec import Meta, Struct
from msgspec.structs import replace

from raftchaos.common.counters.rolling_counter import PerMinuteCounter
from raftchaos.common.errors import UsageError
from raftchaos.common.network.address import parse_address
from raftchaos.common.records import wire
from raftchaos.common.records.formats import PEER_PROTOCOL
from raftchaos.common.records.record import pack, unpack
from raftchaos.common.text import shorten_message

logger = logging.getLogger(__name__)

MAX_HELLO_BYTES: Final = 4_096
_LOGGED_PER_HOST_AND_MINUTE: Final = 20
"""The maximum number of log messages about rejected connections from one host in one minute."""
_MAX_REASON_LENGTH: Final = 200
_OTHER_PROTOCOL: Final = "incompatible releases"
"""The beginning of the refusal of another protocol.

It must not change: during a rolling upgrade, the peers of both releases recognize each other's refusal by this text.
"""

_NonEmpty = Annotated[str, Meta(min_length=1)]


class PeerIdentity(Struct, frozen=True):
    """The identity that a peer sends in its hello. `config.ReplicaConfig` explains the fields."""

    cluster_id: _NonEmpty
    name: _NonEmpty
    directory_id: _NonEmpty
    """The random ID of the peer's data directory."""
    incarnation: int
    """A counter that increases every time the peer starts."""
    address: _NonEmpty


class _ProtocolField(Struct, frozen=True):
    """The part of a hello that no release may change. It is checked first, because the rest may not be readable."""

    protocol: int = PEER_PROTOCOL


class Hello(Struct, frozen=True, tag="hello"):
    """The greeting with which each side identifies itself."""

    identity: PeerIdentity
    protocol: int = PEER_PROTOCOL
    to: str | None = None
    """The name of the peer that the sender intended to reach, or None if this hello answers an incoming connection."""
    committed_configuration: int = 0
    """The index of the newest configuration that the sender knows to be committed."""


class Refusal(Struct, frozen=True, tag="refused"):
    """The answer of a side that does not accept the connection."""

    reason: str
    configuration_index: int = 0
    """The index of the configuration on which the refusal is based."""
    denies_membership: bool = False
    """Whether the refused peer is not a member. This is how a peer learns that it was removed while disconnected."""
    is_duplicate: bool = False
    """Whether the refused peer has started beside a registered one with the same data directory, which responds."""

    @property
    def is_about_protocol(self) -> bool:
        """Whether the two peers run releases with different protocols."""
        return self.reason.startswith(_OTHER_PROTOCOL)


NOT_A_MEMBER: Final = Refusal("not a member of this cluster", denies_membership=True)


class HandshakeRefused(Exception):
    """Raised when either side does not accept the connection."""

    def __init__(self, refusal: Refusal | str) -> None:
        self.refusal = Refusal(refusal) if isinstance(refusal, str) else refusal
        super().__init__(self.refusal.reason)


def encode(greeting: Hello | Refusal) -> bytes:
    """Return the frame that holds a hello or a refusal."""
    return wire.frame(pack(greeting))


def parse_hello(body: bytes) -> Hello:
    """Parse the body of a connection's first frame.

    Raises:
        HandshakeRefused: The frame holds a refusal, or a hello of another protocol.
        ValueError: The frame holds neither a hello nor a refusal.
    """
    protocol = unpack(body, _ProtocolField).protocol
    if protocol != PEER_PROTOCOL:
        raise HandshakeRefused(
            f"{_OTHER_PROTOCOL}: one peer has protocol {protocol}, and the other {PEER_PROTOCOL}; "
            "run the same release of raftchaos on both peers"
        )
    greeting: Hello | Refusal = unpack(body, Hello | Refusal)  # type: ignore[arg-type]  # msgspec accepts unions.
    if isinstance(greeting, Refusal):
        raise HandshakeRefused(replace(greeting, reason=shorten_message(greeting.reason, _MAX_REASON_LENGTH)))
    try:
        parse_address(greeting.identity.address)
    except UsageError as error:
        raise ValueError(str(error)) from None
    return greeting


def check_compatible(hello: Hello, own_identity: PeerIdentity) -> None:
    """Raise HandshakeRefused unless the sender is another peer of this cluster."""
    if hello.identity.cluster_id != own_identity.cluster_id:
        raise HandshakeRefused("the cluster ids differ")
    if hello.to not in (None, own_identity.name):
        raise HandshakeRefused(f"this is {own_identity.name}, not {hello.to}")
    if hello.identity.name == own_identity.name:
        raise HandshakeRefused(f"another peer already has the name {own_identity.name}")


class RejectionLog:
    """Logs why connections were closed.

    The number of messages per host and minute is limited, so that a port scanner cannot flood the log.
    """

    def __init__(self) -> None:
        self._counts = PerMinuteCounter()

    def record(self, socket_address: Any, reason: str, detail: str = "", *, may_be_joining: bool = False) -> None:
        """Log that the connection from a socket address was closed."""
        has_address = isinstance(socket_address, tuple)
        host = str(socket_address[0]) if has_address else "unknown address"
        count = self._counts.record(host, time.monotonic())
        if count > _LOGGED_PER_HOST_AND_MINUTE:
            return
        if count == _LOGGED_PER_HOST_AND_MINUTE:
            logger.warning("closed many connections to the Raft port from %s; not logging further ones for now", host)
            return
        source = f"{host}:{socket_address[1]}" if has_address else host
        if may_be_joining:
            logger.info(
                "%s is not a member yet: this is normal while a peer is joining, and the peer will retry", source
            )
        elif detail:
            logger.warning("closed a connection to the Raft port from %s: %s (%s)", source, reason, detail)
        else:
            logger.warning("closed a connection to the Raft port from %s: %s", source, reason)
