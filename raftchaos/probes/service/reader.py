"""The interface of the readers, each of which follows one connection of a client in one protocol."""

from collections.abc import Hashable
from dataclasses import dataclass, field

from raftchaos.probes.service.ledger import RequestLedger
from raftchaos.probes.service.routes import RouteNames


@dataclass(slots=True)
class Http2Quota:
    """How many more connections and calls in HTTP/2 may be followed, on all ports together. It bounds the memory."""

    connections: int = 4_000
    calls: int = 50_000


@dataclass(slots=True)
class ServedPort:
    """The state that the connections to one listening port share."""

    number: int
    requests: RequestLedger
    route_names: RouteNames
    turns: RequestLedger
    """The exchanges that cannot be read."""
    quota: Http2Quota
    is_http: bool = False
    is_http2: bool = False
    has_missed_requests: bool = False
    """Whether requests could not be followed since the last report."""
    short_methods: set[Hashable] = field(default_factory=set)
    """The paths of the gRPC methods that were seen to finish."""
    has_tls: bool = False
    ticket_sizes: set[int] = field(default_factory=set)
    """The lengths of the records in which the service sends the session tickets of TLS 1.3."""

    @property
    def unnamed_route(self) -> str:
        """The route of the requests whose paths are unknown."""
        return f"a call to port {self.number}"


class Reader:
    """A reader that ignores its connection, such as a WebSocket. The others override its methods."""

    __slots__ = ()

    def on_data(self, is_sent: bool, new_bytes: int, size: int, data: bytes, now: float) -> Reader:
        """Read a segment, and return the reader of the next one, which is another if the protocol has changed.

        Args:
            is_sent: Whether the service sent the segment, rather than the client.
            new_bytes: By how much the stream has grown. It exceeds `size` if earlier segments were not copied.
            size: The length of the segment's data.
            data: The beginning of that data.
            now: The time in seconds.
        """
        return self

    def on_close(self, is_sent: bool, is_reset: bool, has_client_ended: bool, now: float) -> None:
        """Handle a FIN or a reset. After one from the service, the reader is forgotten."""

    def forget(self) -> None:
        """Give up the pending requests without counting them, since the reader will get nothing more."""
