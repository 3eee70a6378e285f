"""A search for weak spots, as the log carries it: what is to be explored, and what has been found.

A *candidate* is one kind of fault at one proxy. A *set* of them is a sorted tuple of their places in
`Exploration.candidates`. `raftchaos/core/exploring/DESIGN.md` says how the search works.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from itertools import combinations
from typing import Annotated, Any, Final

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.probe_counts import Under
from raftchaos.records.record import Count, Finite, Record, Text

RISK: Final = 0.05
"""The chance that any weak spot of a search is false, at most; and again that any set only seems to hold."""
HELD: Final = 0.1
"""A set holds if less than this share of the requests that it touches fail."""
PROBE_HEADER: Final = "Raftchaos-Probe"
"""The requests of probes have it, so that they never take part in a search."""
NO_HEADER: Final = "none"
"""The identity of a search whose services pass nothing on."""
NOWHERE: Final = (
    "the header `{header}` arrives at no proxy",
    "check that {entry} is the proxy in front of the service (`explore.entry`), and let each service copy the header "
    "into its own requests",
)
"""What to say of `Findings.arrives_nowhere`, and what to advise."""

Place = Annotated[int, Meta(ge=0, lt=limits.EXPLORE_FAULTS)]
Faults = Annotated[tuple[Place, ...], Meta(max_length=limits.EXPLORE_DRAWN)]
"""A set of candidates, at most one of each proxy."""
_Share = Annotated[float, Meta(ge=0, le=1)]


class Candidate(Record, frozen=True, omit_defaults=True):
    """One kind of fault at one proxy."""

    proxy: Annotated[str, Meta(max_length=limits.PROXY_NAME)]
    name: Annotated[str, Meta(max_length=limits.NAME)]
    """Of the kind, as the document calls it: `down`, `slow`."""
    type: str
    parameters: Mapping[str, Any]
    """Complete, with the names that documents use; without a proxy, a matcher, a sample, a probability or pulses."""
    everybody: bool = False
    """The requests of its proxy cannot be told apart, so all get it, in turns."""

    def __str__(self) -> str:
        return f"{self.proxy} {self.name}"


class Exploration(Record, frozen=True, omit_defaults=True):
    """What a search may break, and what must stay true."""

    entry: Annotated[str, Meta(max_length=limits.PROXY_NAME)]
    """The proxy in front of the service: it decides who takes part, and sees whether they were served."""
    candidates: Annotated[tuple[Candidate, ...], Meta(min_length=1, max_length=limits.EXPLORE_FAULTS)]
    at_once: Annotated[int, Meta(ge=1, le=limits.EXPLORE_AT_ONCE)] = 2
    """How many faults a weak spot may need."""
    header: str = "baggage"
    """What services pass on, in lower case."""
    known: tuple[Faults, ...] = ()
    """Accepted weak spots: never drawn, and no failure."""
    error_share: _Share = 0.01
    """A set may fail this share of requests, beyond what each smaller one fails, without being a weak spot."""
    late_ms: Annotated[float, Meta(gt=0, le=3_600_000)] | None = None
    """A request that takes longer has failed; None: no time is promised."""
    error_texts: tuple[Text, ...] = ()
    """A response whose beginning has one of these has failed, whatever its status."""
    customers_share: _Share = 0.05
    """Of all requests at the entry, how many may take part."""
    failures_at_most: Count = 2_000
    """How many requests may fail with faults, all together."""
    look_only: bool = False
    """No fault is injected: it only reports what a search would meet."""

    @property
    def one_by_one(self) -> bool:
        """Whether all requests get one set after another, each in a step of its own, as no header tells them apart."""
        return self.header == NO_HEADER

    @property
    def never_at_once(self) -> list[str]:
        """The proxies whose faults take turns, if pairs of them are left out for that."""
        proxies = list(dict.fromkeys(one.proxy for one in self.candidates if one.everybody))
        return proxies if proxies[1:] and self.at_once > 1 else []


class Arm(Record, frozen=True):
    """The requests of a duel that had one set."""

    faults: Faults
    requests: Count
    failed: Count
    """Including the late ones."""
    late: Count
    median_ms: Finite


class WeakSpot(Record, frozen=True, omit_defaults=True):
    """A set that breaks the service, while none with a fault less does."""

    faults: Faults
    endpoints: tuple[Text, ...]
    """The one that the duel was fought on, then others that were seen to fail with it."""
    arms: tuple[Arm, ...]
    """The whole set, then each set that lacks one fault."""
    after_seconds: Finite
    """Since the search began."""


class State(StrEnum):
    """What is known of a set."""

    OPEN = "open"
    SUSPECTED = "suspected"
    BROKEN = "broken"
    HELD = "held"
    UNDECIDED = "undecided"
    NEVER_TOGETHER = "neverTogether"
    """No request was seen to use all of its proxies."""


class Doubt(StrEnum):
    """Why a set is undecided."""

    NONE = ""
    RARE = "rare"
    """Too few requests used it."""
    FAILS_SOMETIMES = "failsSometimes"
    ERROR_TEXT = "errorText"
    """Its responses have a status below 500, and look like errors beside those without faults."""
    NO_EFFECT = "noEffect"
    """One of its faults has left most requests as they were."""


class Cell(Record, frozen=True, array_like=True):
    """What is known of one fault or one pair, over all endpoints."""

    faults: Faults
    state: State
    touched: Count
    """Requests that had drawn it and reached all of its proxies."""
    failed: Count
    doubt: Doubt = Doubt.NONE


class Passing(StrEnum):
    """What becomes of the header on the way to a proxy."""

    ARRIVES = "arrives"
    SOMETIMES = "sometimes"
    DROPPED = "dropped"
    REWRITTEN = "rewritten"
    NOT_HTTP = "notHttp"
    UNUSED = "unused"
    """The proxy has seen no traffic."""


class Reach(Record, frozen=True):
    """What one proxy has seen."""

    proxy: Text
    passing: Passing
    requests: Count
    marked: Count
    """Those of them with a ticket."""
    calls: Count = 0
    """Those of them that were calls of gRPC."""


class Strain(Record, frozen=True):
    """What a fault multiplies: retries, or requests that are open at a time."""

    fault: Place
    calls_without: Finite
    calls_with: Finite
    """Requests that reach its proxy for each request of a customer that does."""
    open_factor: Finite
    """How many times as many requests would be open at the entry if everybody had it."""
    wait_ms: Finite = 0.0
    """How much longer a request would take on average, at the endpoint where that is most."""

    @property
    def piles_up(self) -> bool:
        """Whether pools may fill. A busy machine lowers the factor, but leaves the wait as it is."""
        return self.open_factor >= 3 or self.wait_ms >= 300


class Ending(StrEnum):
    """Why a search has nothing more to do."""

    NONE = ""
    SETTLED = "settled"
    BUDGET = "budget"
    """`failures_at_most` is used up."""
    FULL = "full"
    """The log has no room for more weak spots."""
    NOTHING_REACHED = "nothingReached"
    """No request with a ticket reaches a proxy."""
    LOOKED = "looked"


class Findings(Record, frozen=True, omit_defaults=True):
    """All that a search knows: people read it, and the next leader continues from it."""

    seconds: Finite = 0.0
    requests: Count = 0
    """At the entry."""
    participants: Count = 0
    failed: Count = 0
    """Participants that a fault touched and that failed."""
    weak_spots: tuple[WeakSpot, ...] = ()
    """In the order in which they were found."""
    cells: tuple[Cell, ...] = ()
    """Single faults and pairs. `to_settle` says which of those without one are open."""
    reach: tuple[Reach, ...] = ()
    strains: tuple[Strain, ...] = ()
    """Only those that multiply something."""
    unsearched: tuple[Text, ...] = ()
    """The busiest endpoints that got no faults: too few of their requests took part, or too many failed anyway."""
    unsearched_share: _Share = 0.0
    """Of all requests, those of endpoints of which too few took part."""
    turn: Place | None = None
    """The fault that everybody has now."""
    remaining_seconds: Finite | None = None
    """How long it will probably take until every set is settled; None: unknown."""
    ending: Ending = Ending.NONE
    memory: bytes = b""
    """What only the search reads. People never get it."""

    @property
    def arrives_nowhere(self) -> bool:
        """Whether proxies have requests, and none has a trace of the header: they may not come through the entry."""
        return {one.passing for one in self.reach} - {Passing.UNUSED, Passing.NOT_HTTP} == {Passing.DROPPED}


def to_settle(exploration: Exploration, findings: Findings) -> list[Cell]:
    """A cell for each fault and pair that needs an answer, also where the findings have none. Left out is what is
    accepted, contains a weak spot, or is never tried: two faults at one proxy, and two for everybody."""
    candidates = exploration.candidates
    known = set(exploration.known)
    said = {spot.faults: Cell(spot.faults, State.BROKEN, 0, 0) for spot in findings.weak_spots}
    sound = [place for place in range(len(candidates)) if (place,) not in known and (place,) not in said]
    said |= {cell.faults: cell for cell in findings.cells}
    sets: list[Faults] = [(place,) for place in range(len(candidates))]
    for pair in combinations(sound if exploration.at_once > 1 else (), 2):
        one = candidates[pair[0]]
        other = candidates[pair[1]]
        if one.proxy != other.proxy and not (one.everybody and other.everybody):
            sets.append(pair)
    return [said.get(faults) or Cell(faults, State.OPEN, 0, 0) for faults in sets if faults not in known]


class Searched(Record, frozen=True, omit_defaults=True):
    """How far the search of a task is."""

    findings: Findings = Findings()
    over: str = ""
    """Why no proxy takes part any more, a word of `core.reasons`; empty while the search continues."""
    absent: tuple[str, ...] = ()
    """Its proxies that took part on no node when it was over."""
    last_turn: Place | None = None
    """The last fault that everybody had: the others are judged some seconds after they have suffered."""
    turn_ended_ms: Count = 0
    """When that was over; 0: not before the search was."""
    counts: tuple[tuple[Count, Under], ...] = ()
    """If sets are tried one by one: each step that is judged, with what the probe saw that suffered most."""
    again: Count | None = None
    """The step that is run a second time, since the loss of a node or a lease has spoiled the first."""
