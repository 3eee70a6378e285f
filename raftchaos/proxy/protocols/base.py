"""The base class of protocol filters, which parse a protocol other than HTTP/1.1 so that toxics can act on it.

The connection's engine calls the filter. Methods do no I/O: they append commands, such as "send these bytes", to the
list `out`.
"""

from collections.abc import Sequence
from enum import Enum, auto

from raftchaos.proxy.commands import CloseMode, Command
from raftchaos.proxy.toxics.delay_queue import NEVER
from raftchaos.proxy.toxics.toxic import Toxic


class SessionState(Enum):
    """Whether closing a connection would interrupt its client's work."""

    IDLE = auto()
    IN_USE = auto()
    """A call or a transaction is in progress."""
    UNKNOWN = auto()


class ProtocolFilter:
    """The parser and state of both directions of one connection. All hooks do nothing by default.

    The engine passes data to `observe` while no toxic is active, and to `on_data` otherwise.
    """

    __slots__ = ()

    is_unparsable = False
    """Whether parsing has failed. The rest of the connection is then relayed as opaque bytes."""
    must_reset = False
    """Whether the connection must be reset because parsing failed after a fault had changed the stream.

    Relaying the rest as opaque bytes would then corrupt the stream.
    """
    close_mode: CloseMode | None = None
    """If set, the engine closes the connection in this mode once the data emitted so far has been delivered."""
    delayed_count = 0
    """The number of protocol frames that the filter is currently holding back for a fault."""

    def observe(self, direction: int, data: bytes, now: float) -> None:
        """Parse data that the caller relays unchanged."""

    def on_data(self, direction: int, data: bytes, now: float, out: list[Command]) -> None:
        """Parse data, let the toxics act on it, and send the result."""

    def set_toxics(self, toxics: Sequence[Toxic], now: float, out: list[Command]) -> None:
        """Replace the set of active toxics."""

    def skippable_bytes(self, direction: int) -> int:
        """Return how many bytes in this direction may bypass the filter while no toxic is active."""
        return 0

    def on_skipped(self, direction: int, count: int) -> None:
        """Record that `count` bytes have bypassed the filter."""

    def waiting_since(self, *, client_closed: bool) -> float:
        """Return the time at which the oldest unanswered request began to wait, or `NEVER` if there is none.

        Args:
            client_closed: Whether the client has closed its sending side. If so, partly received requests are
                considered too. Otherwise, only fully received requests are.
        """
        return NEVER

    def on_close(self) -> None:
        """Finish the bookkeeping of a connection that has closed."""

    @property
    def session_state(self) -> SessionState:
        """Whether a call or a transaction is in progress."""
        return SessionState.UNKNOWN

    @property
    def has_pending_work(self) -> bool:
        """Whether a fault's change is still in progress, so that `on_data` is needed even without active toxics."""
        return False

    @property
    def may_respond(self) -> bool:
        """Whether the filter may answer the client itself, so that the server does not slow the client down."""
        return False

    def flush_partial(self, direction: int, now: float, out: list[Command]) -> None:
        """Send the buffered bytes of an incomplete message, for example because the direction is closing."""

    def send_due(self, now: float, out: list[Command]) -> None:
        """Send the delayed data that is due."""

    def next_deadline(self) -> float:
        """Return the time at which the next delayed data is due, or `NEVER`."""
        return NEVER

    def is_full(self, direction: int) -> bool:
        """Return whether so much data is queued in this direction that reading should pause."""
        return False
