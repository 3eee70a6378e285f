"""The settings of a replica: one peer's copy of the Raft log."""

import ssl
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final, Protocol

from raftchaos.common import limits
from raftchaos.common.errors import UsageError

LOG_ENTRIES_BEFORE_SNAPSHOT: Final = 20_000


@dataclass(frozen=True, slots=True)
class Timeouts:
    """Raft's timeouts in seconds. The defaults tolerate an event loop lag of 125 ms, as on a shared machine.

    Raises:
        UsageError: The values are inconsistent with each other.
    """

    election_min: float = 0.3
    """The shortest time that a follower waits for its leader before it tries to get elected."""
    election_max: float = 0.6
    """The longest election timeout. Timeouts are random within this range, so voters rarely campaign together."""
    heartbeat: float = 0.06
    """The interval at which an idle leader sends heartbeats to the voters."""
    failover_step: float = 0.015
    """The delay between one voter's campaign and the next after the connection to the leader breaks.

    The voters campaign in the order of their names.
    """
    failover_jitter: float = 0.002
    """The upper limit of a random delay that is added before each of those campaigns."""

    def __post_init__(self) -> None:
        if self.heartbeat <= 0 or self.election_min <= 3 * self.heartbeat:
            raise UsageError(
                f"the election timeout ({self.election_min} s) must be more than three times the heartbeat interval "
                f"({self.heartbeat} s), or a single late heartbeat starts an election"
            )
        if self.election_max <= self.election_min:
            raise UsageError(
                f"the longest election timeout ({self.election_max} s) must exceed the shortest "
                f"({self.election_min} s), or the voters keep splitting the vote"
            )

    def lengthened(self, factor: int) -> Timeouts:
        """Return these timeouts with an election timeout that is `factor` times as long, and the same heartbeats."""
        return replace(self, election_min=factor * self.election_min, election_max=factor * self.election_max)

    @property
    def idle_connection(self) -> float:
        """The time after which a connection that has received nothing is closed."""
        return max(0.5, 2 * self.election_max)

    @property
    def check_quorum(self) -> float:
        """The time after which a leader that has not heard from a majority steps down."""
        return 2 * self.election_min


class PeerTls(Protocol):
    """The TLS settings between peers.

    The contexts are fetched again for each connection, so that certificates can be rotated.
    """

    on_raft_server_name: Callable[[str], None]
    """Called with the server name that an incoming connection asks for, before any certificate is verified."""

    @property
    def server(self) -> ssl.SSLContext:
        """The context for incoming connections. It is the same object for as long as the Raft port is open."""

    @property
    def client(self) -> ssl.SSLContext:
        """The context for outgoing connections."""

    def identity_mismatch(
        self, certificate: Mapping[str, Any] | None, cluster: str, name: str, directory: str | None
    ) -> str | None:
        """Return why a verified certificate does not belong to the given peer, or None if it does.

        The peer is identified by its cluster ID, its name and the ID of its data directory. If `directory` is None, any
        data directory is accepted.
        """

    def explain(self, error: BaseException) -> str | None:
        """Describe a TLS failure for the user, or return None if TLS did not cause the error."""


@dataclass(frozen=True, slots=True)
class ReplicaConfig:
    """The identity, addresses and limits of one replica."""

    name: str
    cluster_id: str
    directory_id: str
    """The random ID of the data directory. A peer that lost its directory counts as a different peer."""
    incarnation: int
    """A start counter, which increases every time the peer starts."""
    data_dir: Path
    listen: str
    """The `HOST:PORT` to bind."""
    advertise: str
    """The `HOST:PORT` at which other peers reach this one. It differs from `listen` behind a NAT."""
    timeouts: Timeouts = field(default_factory=Timeouts)
    tls: PeerTls | None = None
    """The TLS settings, or None for plain connections (`--insecure`)."""
    entries_before_snapshot: int = LOG_ENTRIES_BEFORE_SNAPSHOT
    """The number of new log entries after which a snapshot is taken."""
    bytes_before_snapshot: int = limits.LOG_BYTES_BEFORE_SNAPSHOT
    """The total size of new log entries, in bytes, after which a snapshot is taken."""
    previous_registration: int = 0
    """The latest earlier incarnation that has tried to register, according to the data directory, or 0."""
