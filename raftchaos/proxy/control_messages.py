"""The messages of the control socket, in both directions. The decoder validates them; the receiver need not.

A request names what to `do`, and `what` to do it with: `server` has a method for each, with its type.
"""

from __future__ import annotations

from typing import Any

from raftchaos.core.proxied import NODE_LEASE, Instant, LeaseName, ProxySpec
from raftchaos.core.tickets import Deal
from raftchaos.records.record import Record


class Message(Record, frozen=True, forbid_unknown_fields=False):
    """Base of all. A process of another release may send more fields: it must be understood until it is replaced."""


class Request(Message, frozen=True):
    """A question to the process of the proxies."""

    id: int
    """Its answer has the same."""
    do: str
    what: Any = None


class Answer(Message, frozen=True):
    """The result of a request."""

    id: int
    error: str | None = None
    """Why it was declined."""
    answer: Any = None


class Lease(Message, frozen=True):
    """A later end of a lease."""

    end: Instant
    lease: LeaseName = NODE_LEASE


class Dealt(Message, frozen=True):
    """See `core.interfaces.ProxyControl.exchange`."""

    key_prefix: str
    deal: Deal | None
    at: Instant
    """When main sent it. The deal expires relative to this instant, however late it is read."""


class Greeting(Message, frozen=True):
    """Who answers."""

    pid: int
    version: str
    proxies: list[ProxySpec]
    lease_end: float
    """Of the node's lease."""
    faults: list[str]
    """Keys of what is active."""


class News(Message, frozen=True):
    """What a process reports about itself; each cell and line is sent once."""

    cells: list[bytes]
    """Of seconds that are over, oldest first."""
    dropped: int
    """How many cells were lost."""
    said: list[tuple[int, str]]
    """Level and text of its lines."""
    traffic: dict[str, Any]
    """What it has relayed since its start: `core.measures.traffic.Traffic`, packed."""
