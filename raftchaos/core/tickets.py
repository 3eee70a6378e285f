"""What a search for weak spots and the proxies say to each other.

The leader deals *tickets* to the entry, each with a set of faults. The entry gives each to one request, in a header
that the services pass on; the other proxies inject what it names. So nobody is harmed without a ticket, and a leader
that is gone deals none.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum
from typing import Annotated, Final

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.weak_spots import Faults, Place
from raftchaos.records.record import Count, Finite, Record, Text

ANY: Final = "{any}"
"""In the name of an endpoint: words that vary as identifiers do, such as the names of products."""
_SEGMENTS: Final = 8


class Ticket(Record, frozen=True, array_like=True):
    """The faults of one request. It is used at most once."""

    number: Count
    """No other ticket of the task has it, whichever leader dealt it."""
    faults: Faults
    """Never those for everybody."""


class Hand(Record, frozen=True, array_like=True):
    """The tickets for one endpoint of the entry."""

    endpoint: Text
    """Method and path, with its identifiers replaced, as the analytics name it; or one of its `families`, which is for
    all endpoints in it that have no hand of their own."""
    share: Annotated[float, Meta(ge=0, le=1)]
    """Of its requests that are to take part. The entry keeps the limits of the document, whatever this says."""
    tickets: Annotated[tuple[Ticket, ...], Meta(max_length=limits.EXPLORE_TICKETS)]
    """Used in this order. Which request gets one never depends on its faults."""


class Deal(Record, frozen=True, omit_defaults=True):
    """What a node is to do from now on, for `limits.EXPLORE_TICKET_LIFE`. It replaces the one before."""

    hands: Annotated[tuple[Hand, ...], Meta(max_length=limits.EXPLORE_ENDPOINTS)] = ()
    turn: Place | None = None
    """The fault that everybody gets."""


class Result(IntEnum):
    """What became of a request at the entry."""

    SERVED = 0
    FAILED = 1
    """As a probe of traffic counts it, or with one of the document's error texts."""
    LATE = 2
    LOOKS_WRONG = 3
    """It is a redirect, or has a status of 4xx, or a body that looks like an error; the document does not call it one.
    The search compares it with what requests without faults get."""


class Ended(Record, frozen=True, array_like=True):
    """A request with a ticket. Each is reported once: when it ends, or as late when it has been open for too long."""

    ticket: Count
    result: Result
    took_ms: Finite
    form: Count = 0
    """Of a response that looks wrong: the same for all with its status that lead to the same place."""


class AtEndpoint(Record, frozen=True, array_like=True):
    """The requests of one endpoint of the entry that had no ticket, and have ended. Probes are none of them."""

    endpoint: Text
    """`core.measures.cells.OTHER` for all but the busiest together; tickets for that are never used."""
    requests: Count
    failed: Count
    """Including the late ones."""


class AtProxy(Record, frozen=True, array_like=True):
    """What came to one of the proxies behind the entry."""

    proxy: Text
    requests: Count
    """Of HTTP/1.1 and gRPC, with and without a ticket."""
    rewritten: Count
    """Those that had our member in the header, but changed, so that it could not be obeyed."""
    other: Count
    """Exchanges or connections of other protocols."""
    tickets: tuple[Count, ...]
    """One for each request that had one, when it arrived: a number that repeats was retried."""
    calls: Count = 0
    """Those of `requests` that were of gRPC."""


class Injected(Record, frozen=True, array_like=True):
    """What one candidate has done. A fault may not fit the protocol of its proxy, or the responses of its service."""

    fault: Place
    changed: Count
    """How often it has changed anything."""
    answered: Count
    """Requests whose tickets named it, and whose clients got a whole response."""


class Seen(Record, frozen=True, omit_defaults=True):
    """What the proxies of a node have seen since it last said so. It may be lost, but never arrives twice."""

    ended: tuple[Ended, ...] = ()
    unused: tuple[Count, ...] = ()
    """Tickets that were replaced or expired: nobody had them."""
    endpoints: tuple[AtEndpoint, ...] = ()
    proxies: tuple[AtProxy, ...] = ()
    injected: tuple[Injected, ...] = ()
    """They add up, if a candidate has several."""
    turn: Place | None = None
    """The fault that everybody has here, and had ever since the last report."""
    open_from: Count | None = None
    """No request with a lower ticket is under way at the entry, so an expired one of these was lost; None: unknown."""


def families(endpoint: str) -> list[str]:
    """Its name with `ANY` for one segment of the path, or for the last ones; the narrowest first."""
    parts = endpoint.split("/", _SEGMENTS)
    one = ["/".join((*parts[:at], ANY, *parts[at + 1 :])) for at in range(len(parts) - 1, 0, -1)]
    rest = ["/".join((*parts[:at], ANY, ANY)) for at in range(len(parts) - 2, 0, -1)]
    return [name for name in dict.fromkeys((*one, *rest)) if len(name) <= limits.ENDPOINT]


def together(parts: Sequence[Seen]) -> Seen:
    """What several proxies of a node have seen. They were all given the same turn, so one that has not had it
    all the time means that not everybody has."""
    turns = {part.turn for part in parts}
    endpoints: dict[str, AtEndpoint] = {}
    for one in (one for part in parts for one in part.endpoints):
        known = endpoints.get(one.endpoint, AtEndpoint(one.endpoint, 0, 0))
        endpoints[one.endpoint] = AtEndpoint(one.endpoint, known.requests + one.requests, known.failed + one.failed)
    proxies: dict[str, AtProxy] = {}
    for at in (at for part in parts for at in part.proxies):
        was = proxies.get(at.proxy, AtProxy(at.proxy, 0, 0, 0, ()))
        counts = was.requests + at.requests, was.rewritten + at.rewritten, was.other + at.other
        proxies[at.proxy] = AtProxy(at.proxy, *counts, was.tickets + at.tickets, was.calls + at.calls)
    return Seen(
        ended=tuple(one for part in parts for one in part.ended),
        unused=tuple(one for part in parts for one in part.unused),
        endpoints=tuple(endpoints.values()),
        proxies=tuple(proxies.values()),
        injected=tuple(one for part in parts for one in part.injected),
        turn=turns.pop() if len(turns) == 1 else None,
        open_from=min((part.open_from for part in parts if part.open_from is not None), default=None),
    )
