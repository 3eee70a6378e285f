"""What main and the processes that ask probes and send loads tell each other."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

from raftchaos.core.measures.ledger import Kept, Tally
from raftchaos.model.probe_failures import MeasurementFailure, ProbeFailure
from raftchaos.model.resolved import ResolvedLoad, ResolvedProbe
from raftchaos.records.record import Finite, Record

Outcome = Literal["ok", "bad", "unknown"]
"""As expected; not as expected; or it could not be asked, so nothing is known."""


class ProbeResult(Record, frozen=True):
    """One answer of a probe."""

    key: str
    """The key under which the probe was given."""
    failure: ProbeFailure | None
    """None if the probe passed."""
    took_ms: Finite
    found: Finite | None = None
    """The number that the answer has."""

    @property
    def outcome(self) -> Outcome:
        """Whether the probe passed, failed, or could not check the service."""
        if self.failure is None:
            return "ok"
        return "unknown" if isinstance(self.failure, MeasurementFailure) else "bad"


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
