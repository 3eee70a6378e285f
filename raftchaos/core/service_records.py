"""The plain data classes are the values that the peer and its API exchange through these interfaces."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from raftchaos.address import HTTPS
from raftchaos.errors import UsageError
from raftchaos.model.api.faults import ObservedFault
from raftchaos.model.proxy_statistics import ProxyStatistics

LAST_EVENT_NUMBER = 2**31 - 1
"""An upper bound on event numbers. An `EventId` with this number comes after all events of its index."""
_MAX_DIGITS = 19


@dataclass(frozen=True, order=True, slots=True)
class EventId:
    """The position of an event. It is the same on all peers, so a stream can resume at another peer."""

    index: int
    number: int

    def __str__(self) -> str:
        return f"{self.index}-{self.number}"

    @classmethod
    def parse(cls, text: str) -> EventId:
        """Parse `INDEX-NUMBER`, or `INDEX_FILE` for the position after all events of that index.

        Raises:
            UsageError: If the text has neither form.
        """
        index, dash, number = text.partition("-")
        if index.isascii() and index.isdigit() and len(index) <= _MAX_DIGITS:
            if not dash:
                return cls(int(index), LAST_EVENT_NUMBER)
            if number.isascii() and number.isdigit() and len(number) <= _MAX_DIGITS:
                return cls(int(index), int(number))
        raise UsageError(f"found the event id {text[:60]!r}, expected INDEX-NUMBER such as 120-0, or an index")


@dataclass(frozen=True, slots=True)
class EventGap:
    """A marker for missing events in a stream, which the peer has dropped or never saw.

    A reader that needs them has to read the tasks again. `after` is the last position that the reader had. `before` is
    the position of its next event, or the newest position that the peer knows.
    """

    after: EventId
    before: EventId


@dataclass(frozen=True, slots=True)
class DriftReport:
    """The result of comparing this peer's active faults with its undo journal, for its metrics."""

    observed: tuple[ObservedFault, ...] = ()
    mismatches: tuple[str, ...] = ()
    """The mark of each fault that disagreed with the undo journal in two consecutive checks."""
    orphans: int = 0
    """The number of task faults that were active without a lease or an undo record in two consecutive checks."""


@dataclass(frozen=True, slots=True)
class ProxyRecord:
    """A proxy of this node. `stats` counts since the data plane started, and is None while it is down."""

    name: str
    listen: str
    """The `HOST:PORT` that the proxy listens on."""
    upstream: str
    """The `HOST:PORT` that the proxy forwards to."""
    stats: ProxyStatistics | None
    certificate: str = ""
    """The path of the certificate with which the proxy terminates TLS, `auto`, or empty if it does not."""
    own_certificate: str = ""
    """The certificate that the peer generated for `auto`, in PEM format."""
    called: str = ""
    """The proxy's name in the toxiproxy API, or empty if it was neither created nor changed there."""
    cluster: str = ""
    """The ports (`HOST:FIRST-LAST`) for servers that the upstream announces, or empty if addresses are not rewritten.
    """
    part_of: str = ""
    """The proxy whose `cluster` range contains this one's port. `upstream` is empty until a server is assigned."""
    problems: tuple[str, ...] = ()
    """The reasons why clients may bypass the proxies of the cluster."""

    @property
    def sees_decrypted_traffic(self) -> bool:
        """Whether the proxy sees the plaintext of traffic that TLS protects on either side."""
        return bool(self.certificate) or self.upstream.startswith(HTTPS)


@dataclass(frozen=True, slots=True)
class FanoutResult:
    """The responses of other peers to one query, as raw bytes that the caller must validate."""

    answers: Mapping[str, bytes]
    """The response of each peer that answered, by name."""
    unanswered: Mapping[str, str]
    """The reason why each remaining peer did not answer, by name."""


@dataclass(frozen=True, slots=True)
class PeerHealth:
    """The liveness and readiness of this peer."""

    live: bool
    """False if only a restart can help, in which case /healthz returns 503."""
    ready: bool
    """Whether the peer has caught up since its start, knows a leader, and has registered its incarnation."""
    reasons: tuple[str, ...] = ()
    """The reasons why the peer is not live, not ready or not healthy, for users to read."""
