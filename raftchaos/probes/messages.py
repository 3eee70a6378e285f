"""What main and the processes that ask probes and send loads tell each other."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Literal

from msgspec import Meta

from raftchaos.core.judging.readings import TOLD
from raftchaos.core.measures.ledger import Kept, Tally
from raftchaos.model.resolved import ResolvedLoad, ResolvedProbe
from raftchaos.records.record import Finite, Record

Outcome = Literal["ok", "bad", "unknown"]
"""As expected; not as expected; or it could not be asked, so nothing is known."""


class ProbeResult(Record, frozen=True):
    """One answer of a probe."""

    key: str
    """The key under which the probe was given."""
    outcome: Outcome
    took_ms: Finite
    told: Annotated[str, Meta(max_length=TOLD)]
    """What was found and what was expected; "" if it was as expected."""
    found: Finite | None = None
    """The number that the answer has."""


class Asked(Record, frozen=True):
    """From main: all probes that are to be asked from now on, by their keys."""

    probes: Mapping[str, ResolvedProbe]


class Answered(Record, frozen=True):
    """To main: new answers. One without any comes every second, as a sign of life."""

    results: tuple[ProbeResult, ...] = ()


class Wanted(Record, frozen=True):
    """From main: all loads that are to be sent from now on, by their keys."""

    loads: Mapping[str, ResolvedLoad]
    until: Finite
    """When the lease of this node ends, in boot seconds; nothing is sent after that."""
    ledgers: Mapping[str, Kept] = {}
    """By the keys of their loads, also of those that pause."""


class Loaded(Record, frozen=True):
    """To main, every second: what became of the requests, as one cell for each load."""

    cells: tuple[tuple[str, bytes], ...] = ()
    tallies: tuple[tuple[str, Tally], ...] = ()
    """News of ledgers."""
