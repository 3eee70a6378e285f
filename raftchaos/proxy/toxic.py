"""A fault in the data plane: one `Fault` for each run and proxy, one `Toxic` for each connection that it touches.

Both get events and return decisions; they have no clock, no socket and no random generator. `now` and all other
instants are CLOCK_BOOTTIME seconds. Chance is a keyed hash of the run's seed and of the position of the connection (and
of the request or burst on it) since the fault began, so that the same seed touches the same ones.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Any, ClassVar, Final, NamedTuple, Self

from msgspec import convert

from raftchaos import limits
from raftchaos.core.measures.histogram import LogHistogram
from raftchaos.core.proxied import ProxySpec
from raftchaos.model.parameters.proxied import ProxyParameters
from raftchaos.model.pod_probes import PodProbe
from raftchaos.model.proxy_faults import declared
from raftchaos.proxy.calls import Call, Touch
from raftchaos.proxy.chance import draw
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Ending
from raftchaos.proxy.delayline import NEVER, DelayLine
from raftchaos.proxy.editing import Edit
from raftchaos.proxy.frames import FramePiece
from raftchaos.proxy.http1_messages import Exchange
from raftchaos.proxy.matching import Match, Sample

Directed = list[tuple[int, bytes]]
"""Bytes with the direction in which they continue."""

Chunks = list[tuple[float, bytes]]
"""Bytes with the instants at which they may continue."""

Shape = Callable[[int, Exchange | None, float, bytes], Chunks]
"""See `Toxic.shape`."""


class Client(NamedTuple):
    """The client of a connection."""

    address: str
    """IP address."""
    fresh: bool = True
    """The connection opens now; else it was open when the fault came."""
    host: str = ""
    """The name of the service that it gave in its TLS handshake."""
    sampled: dict[Fault, bool] | None = None
    """Faults that take samples of connections write here whether they have taken this one in."""


class Answer(NamedTuple):
    """What a fault answers in place of the service."""

    data: bytes
    at: float = 0.0
    """Not before this instant; 0: at once. Requests that follow wait, too."""


class Effect:
    """What a fault did, counted where it happened. Every fault has `touched`: how much it really changed."""

    __slots__ = ("_counts", "delays", "seen")

    def __init__(self) -> None:
        self._counts: defaultdict[str, float] = defaultdict(int, touched=0)
        self.seen = 0
        """How many connections there were. Reported where nothing else was counted: else they seem to be missing."""
        self.delays = LogHistogram()
        """The delays that were given, in milliseconds; whoever exports them gives one for all faults."""

    def delay(self, seconds: float, what: str = "") -> None:
        """Count a delay, and that it touches one more of `what`, if that is given."""
        counts = self._counts
        counts["delayedMs"] += seconds * 1000
        self.delays.add(seconds * 1000)
        if what:
            counts["touched"] += 1
            counts[what] += 1

    def add(self, name: str, amount: float = 1) -> None:
        """Count `amount` more of `name`."""
        self._counts[name] += amount

    def touch(self, name: str, amount: float = 1) -> None:
        """Count `amount` more of `name`, which is what this fault changes."""
        self._counts["touched"] += amount
        self._counts[name] += amount

    def report(self) -> dict[str, int]:
        """All counts, rounded to whole numbers."""
        counts = {name: round(amount) for name, amount in self._counts.items()}
        return {**counts, "connections": self.seen} if self.seen and not any(counts.values()) else counts


class Toxic:
    """One fault on one connection. Subclasses override what they need; every hook does nothing here."""

    __slots__ = ("cut", "ending", "gone", "wake_at")

    frames: ClassVar[bool] = False
    """It has a `frame`: it acts on WebSocket messages."""
    calls: ClassVar[bool] = False
    """It has a `call`: it acts on calls over HTTP/2."""
    protocol: str = ""
    """It has a `refuse`: it acts on the requests of this protocol, such as redis."""
    ends: ClassVar[bool] = False
    """It may set `wake_at`, `ending` or `cut`."""
    http: ClassVar[bool] = False
    """It acts on HTTP requests, so that an incomplete head of one must be held."""
    responds: ClassVar[bool] = False
    """It acts on HTTP responses, so that an incomplete head of one must be held."""

    def __init__(self) -> None:
        self.wake_at = NEVER
        """When it wants `wake` to be called."""
        self.ending: Ending | None = None
        """Set by any hook: the connection ends."""
        self.cut: Ending | None = None
        """Set by any hook of a toxic that shapes: its streams end at its place. Those behind it delay that end as
        any other; when it arrives the connection ends so."""
        self.gone = False
        """The fault has ended; what it has begun to edit is edited to its end, but not damaged any more."""

    @property
    def on_bytes(self) -> bool:
        """Whether it acts on the bytes of its connection, whatever they mean."""
        return not (self.http or self.responds or self.frames or self.calls or self.protocol)

    def request(self, exchange: Exchange, now: float) -> Answer | None:
        """The head of a request is complete. Returns an answer to give in place of the service, or None. It may
        replace `exchange.head` by one with other fields, if the request ends where it did."""
        return None

    def edit(self, direction: int, exchange: Exchange, now: float) -> Edit | None:
        """The edit for a message in this direction whose head is complete: the request, or the final response
        (`exchange.response`).
        """
        return None

    def upgraded(self, exchange: Exchange) -> None:
        """The connection became a WebSocket with this request; called once, for a `frames` toxic."""

    def frame(self, direction: int, piece: FramePiece, between: tuple[bool, bool]) -> Directed:
        """What to send, and in which direction, in place of a piece of a WebSocket frame. `between`: by direction,
        whether another frame may be inserted here.
        """
        return [(direction, piece.data)]

    def call(self, call: Call, *, fresh: bool) -> Touch | None:
        """What it does to a call; called once for each. `fresh`: the service has not seen it yet, so the fault may
        answer, or replace `call.head` by one with other fields.
        """
        return None

    def refuse(self, request: Any) -> bytes | None:
        """What to answer a request of its protocol in place of the service; None: the service answers."""
        return None

    def amend(self, request: Any) -> Any:
        """What a client asks about the state of its server has to agree with what `refuse` says. None if the truth
        does; else what the follower of its protocol needs to give another answer."""
        return None

    @property
    def midway(self) -> bool:
        """Whether it is dropping a message that has not ended: a `frames` toxic then gets the rest, even if it is
        over."""
        return False

    def not_http(self, kind: str, count: int = 1) -> None:
        """An `http` toxic cannot touch the connection, as it carries no HTTP/1.1 (any more), or `count` requests, as
        they follow a message whose end is uncertain. `kind` is the name of the count that says why.
        """

    def shapes(self, direction: int) -> bool:
        """Whether data of this direction goes through `shape`; always the same answer."""
        return False

    def shape(self, direction: int, exchange: Exchange | None, at: float, data: bytes) -> Chunks:
        """What to send for data that came at this instant, and when: in order, at instants that never decrease.

        `exchange` is what the bytes belong to; None if the connection is not HTTP. A toxic that is `on_bytes` may rely
        on its number alone.
        """
        return [(at, data)]

    def window(self, direction: int) -> int:
        """How many bytes it may hold before reading pauses."""
        return limits.PROXY_DELAYED

    def end(self, direction: int, at: float) -> float:
        """When to send on the end of a direction that it shapes; that end came at this instant, after all data."""
        return at

    def ends_behind(self, direction: int, line: DelayLine) -> None:
        """The end of a direction that it shapes has come while this still waits, which it may change."""

    def succeed(self, before: Toxic) -> None:
        """It replaces this toxic on the same connection, since the fault has new values."""

    def wake(self, now: float) -> None:
        """`wake_at` has been reached, and must be set again."""

    def closed(self) -> None:
        """The connection is over, or the fault is off."""

    def leave(self, now: float) -> None:
        """The fault ends while the connection is open; this may set `ending`."""


class Fault(ABC):
    """One run on one proxy."""

    type: ClassVar[str]
    """As documents name it. A class that says it is registered."""
    seen_as: ClassVar[str] = "fault"
    """The type of what it does to the traffic, among the events of a proxy."""
    counts: ClassVar[str] = "touched"
    """Which count of its effect tells how many events there were."""
    spares: Sequence[PodProbe] = ()
    """It leaves these probes of the kubelet alone."""

    def __init_subclass__(cls) -> None:
        if "type" in vars(cls):
            FAULTS[cls.type] = cls

    @classmethod
    def read(cls, parameters: Mapping[str, Any], seed: int) -> Self:
        """The fault with these parameters, named as in documents. They were validated before, so a ValueError from the
        class in `model.proxy_faults` means a defect, or a sender of another release."""
        return cls(convert(parameters, declared(cls.type).parameters), seed)

    def __init__(self, parameters: ProxyParameters, seed: int) -> None:
        self.seed = seed
        self.effect = Effect()
        self._next_position = 0
        self.pulse = parameters.pulse
        self.probability = parameters.probability
        self.order = parameters.order
        """Its place among the faults of the proxy; one with other values that takes it over has the same. 0: as it
        began, before all that have a place."""
        self.match = Match(parameters.match)
        self.sample = None if parameters.sample is None else Sample(parameters.sample, seed)

    def place(self, proxy: ProxySpec) -> None:  # noqa: B027 - most faults do not need it
        """It is about to begin on this proxy. Raises ValueError if it cannot."""

    def parts(self, now: float) -> Sequence[Fault]:
        """What connections get of it now."""
        return (self,)

    def next_switch(self, now: float) -> float:
        """When its `parts` change by themselves."""
        return NEVER

    def replaced(self) -> None:  # noqa: B027 - most faults do not need it
        """It ends because another replaces it: the connections that it touched must not be cut."""

    def attach(self, client: Client, now: float) -> Toxic | None:
        """The toxic for one more connection, oldest first; None if it does not touch it."""
        position = self._next_position
        self._next_position += 1
        self.effect.seen += 1
        if not self.match.connection(client.address, client.host):
            self.unmatched()
            return None
        if self.probability == 0:
            self.passed()
            return None
        return self.toxic(position, client, now)

    @abstractmethod
    def toxic(self, position: int, client: Client, now: float) -> Toxic | None:
        """The toxic of the connection that is number `position` since the fault began."""

    def picks_connection(self, position: int, client: Client) -> bool:
        """Whether sample and chance pick this connection."""
        if self.sample is not None:
            sampled = self.sample.has(client.address, position)
            if client.sampled is not None:
                client.sampled[self] = sampled
            if not sampled:
                self.effect.add("control")
                return False
        return self.hits(position) or self.passed()

    def picks_request(self, position: int, count: int, client: Client, exchange: Exchange | Call) -> bool:
        """Whether matcher, sample and chance pick this request, number `count` on its connection."""
        if not self.match.request(exchange.head):
            return self.unmatched()
        return self.takes_in(position, client, exchange) and (self.hits(position, count) or self.passed())

    def takes_in(self, position: int, client: Client, exchange: Exchange | Call) -> bool:
        """Whether this request is in the sample; if not, it belongs to the control group."""
        if self.sample is None:
            return True
        sampled = self.sample.has(client.address, position, exchange.head)
        exchange.sampled = sampled or bool(exchange.sampled)
        if not sampled:
            self.effect.add("control")
        return sampled

    def passed(self) -> bool:
        """Count a connection or request that chance let through; returns False."""
        self.effect.add("passed")
        return False

    def unmatched(self) -> bool:
        """Count one that does not match; returns False."""
        self.effect.add("unmatched")
        return False

    def hits(self, *position: int | str) -> bool:
        """Whether chance picks this position; never with probability 0."""
        return self.probability == 1 or (self.probability > 0 and draw(self.seed, *position) < self.probability)


DIRECTIONS: Final = {"downstream": (DOWNSTREAM,), "upstream": (UPSTREAM,), "both": (UPSTREAM, DOWNSTREAM)}
"""What the parameter `direction` means."""


FAULTS: Final[dict[str, type[Fault]]] = {}
"""Every fault of the data plane by its type."""
