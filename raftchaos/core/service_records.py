"""The values that a peer and its API exchange through `core.services`. Data without behaviour."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from raftchaos.address import HTTPS
from raftchaos.errors import UsageError
from raftchaos.model.api.faults import SeenFault
from raftchaos.model.proxy_statistics import ProxyStatistics

LAST_NUMBER = 2**31 - 1
"""Greater than the number of any event: `EventId(index, LAST_NUMBER)` comes after all events of that index."""


@dataclass(frozen=True, order=True, slots=True)
class EventId:
    """The place of an event: equal on all peers, so that a stream can continue at another one."""

    index: int
    number: int

    def __str__(self) -> str:
        return f"{self.index}-{self.number}"

    @classmethod
    def parse(cls, text: str) -> EventId:
        """Reads `INDEX-NUMBER`, or `INDEX` for the place after all events of that index. Raises `UsageError`."""
        index, dash, number = text.partition("-")
        if index.isascii() and index.isdigit() and len(index) < 20:
            if not dash:
                return cls(int(index), LAST_NUMBER)
            if number.isascii() and number.isdigit() and len(number) < 20:
                return cls(int(index), int(number))
        raise UsageError(f"found the event id {text[:60]!r}, expected INDEX-NUMBER such as 120-0, or an index")


@dataclass(frozen=True, slots=True)
class Gap:
    """Marks where events are missing in an event stream: the peer no longer keeps them, or never saw them.

    A reader that needs them reads the tasks again. `after` is the last place that it had, `before` the place of the
    next event that it gets, or the newest place that the peer knows.
    """

    after: EventId
    before: EventId


@dataclass(frozen=True, slots=True)
class FaultLook:
    """The active faults of this peer at one moment, for its metrics."""

    seen: tuple[SeenFault, ...] = ()
    mismatches: tuple[str, ...] = ()
    """The mark of each fault that was not as the undo journal says, in this look and the one before."""
    orphans: int = 0
    """Faults of tasks that were active without a lease, or in no undo record, in this look and the one before."""


@dataclass(frozen=True, slots=True)
class ProxyRecord:
    """A proxy of this node. `stats` are counters since its process started, None while that is down."""

    name: str
    listen: str
    """`HOST:PORT` that it listens on."""
    upstream: str
    """`HOST:PORT` that it connects to."""
    stats: ProxyStatistics | None
    certificate: str = ""
    """Path of the certificate with which it ends TLS, or `auto`; empty: it does not."""
    own_certificate: str = ""
    """The one that the peer has made for `auto` (PEM)."""
    called: str = ""
    """How the caller of the toxiproxy API names it who made or moved it; empty if none did."""
    cluster: str = ""
    """`HOST:FIRST-LAST`: the ports for the servers that its service announces; empty: addresses are not rewritten."""
    part_of: str = ""
    """The proxy whose `cluster` has its port. Its `upstream` is empty until a server has got that."""
    problems: tuple[str, ...] = ()
    """Why clients may bypass the proxies of its cluster."""

    @property
    def confidential(self) -> bool:
        """Whether it sees in the clear what TLS protects on one of its sides."""
        return bool(self.certificate) or self.upstream.startswith(HTTPS)


@dataclass(frozen=True, slots=True)
class Gathered:
    """The answers of other peers to one question, as raw bytes: the user must validate them."""

    answers: Mapping[str, bytes]
    """By name."""
    unanswered: Mapping[str, str]
    """Why the others have not answered, in words, by name."""


@dataclass(frozen=True, slots=True)
class Health:
    """Whether this peer works."""

    live: bool
    """False: only a restart helps (answered as 503 on /healthz)."""
    ready: bool
    """It has caught up with what it saw when it started, sees a leader, and the registry has this start of it."""
    reasons: tuple[str, ...] = ()
    """Why it is not live, not ready or not healthy, in plain words."""
