"""What a node has seen of a service: the readings of probes, which the leader judges (`core.judging.steady_state`)."""

from __future__ import annotations

from raftchaos.core.measures.cells import HUNG, Waiting
from raftchaos.core.measures.ledger import Tally
from raftchaos.model.probe_failures import ProbeFailure
from raftchaos.records.record import Count, Finite, Message, Record

_NOBODY = Waiting()


class ProbeSource(Record, frozen=True, array_like=True, tag="probe"):
    """The probe with this index in the steady state of a task."""

    index: Count


class AssertionSource(Record, frozen=True, array_like=True, tag="assertion"):
    """What a node observes for the assertion with this index. The module `assertions` says what the counts mean."""

    index: Count


class ClientTrafficSource(Record, frozen=True, array_like=True, tag="clients"):
    """All requests of the loads of a task or, without a task, all requests through the proxies of a node."""


ReadingSource = ProbeSource | AssertionSource | ClientTrafficSource


class Reading(Record, frozen=True, array_like=True):
    """One answer of a probe, or one second of traffic."""

    at_ms: Count
    """When it was asked, or when the second ended, by the clock of the log."""
    counts: tuple[tuple[Count, Count], ...]
    """How many requests there were, and how many of them were bad: a pair for each promise of the probe. A probe that
    is asked once has (1, 0) if the answer was as expected, (1, 1) if not, and (0, 0) if it could not be asked. A second
    pair of what came through the proxies of a node says how many connections its clients kept, and 0."""
    failure: ProbeFailure | None = None
    """Why the probe failed or could not be run; None if it passed."""
    found: Finite | None = None
    """The number that the answer of a probe has, for conditions."""
    took_ms: Count = 0
    """How long the answer took; of a second of traffic, the one that took longest."""
    waiting: Waiting = _NOBODY
    """Of a second of traffic: the requests that were open at its end."""
    failed: Count = 0
    """Of a second of traffic: how many requests failed, whatever was promised."""
    tally: Tally | None = None
    """Of the ledger of a load."""

    @property
    def hung(self) -> bool:
        """Of a second of traffic: nobody was answered, though somebody had waited for a second or longer."""
        return not self.counts[0][0] and self.waiting.oldest >= HUNG


class Sent(Record, frozen=True, array_like=True):
    """A reading as it goes to the leader."""

    task: str
    """Empty for what came through proxies."""
    source: ReadingSource
    reading: Reading


class Readings(Message, frozen=True):
    """A node tells the leader what it has seen."""

    incarnation: Count
    first: Count
    """Number of the first of these readings; they are numbered from 1 in each start of a peer."""
    readings: tuple[Sent, ...]


class Heard(Message, frozen=True):
    """The leader of a term has these readings of a node, up to the `last` one."""

    term: Count
    incarnation: Count
    last: Count
