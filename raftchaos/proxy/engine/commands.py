"""The commands that the sans-I/O engine of a connection returns to the code that owns the sockets.

Commands name a direction rather than a socket. UPSTREAM leads from the client to the service, and DOWNSTREAM from the
service to the client. Each direction has a *source* socket that is read and a *destination* socket that is written.
"""

from __future__ import annotations

from enum import Enum
from typing import Final, NamedTuple

UPSTREAM: Final = 0
DOWNSTREAM: Final = 1


class Connect(NamedTuple):
    """Connect to the service. Nothing is read from the client until the connection is established."""


class Send(NamedTuple):
    """Write `data` to the destination of `direction`."""

    direction: int
    data: bytes


class Shutdown(NamedTuple):
    """Half-close the destination of `direction` after the data that was already sent."""

    direction: int


class Pause(NamedTuple):
    """Stop reading from the source of `direction`."""

    direction: int


class Resume(NamedTuple):
    """Resume reading from the source of `direction`."""

    direction: int


class Wake(NamedTuple):
    """Call `Engine.on_wake` at this time (CLOCK_BOOTTIME seconds). Of several pending times, the earliest counts."""

    at: float


class Close(NamedTuple):
    """Close both sockets after the data that was already sent."""


class Reset(NamedTuple):
    """Close both sockets immediately with a TCP reset. Unsent data is lost."""


Command = Connect | Send | Shutdown | Pause | Resume | Wake | Close | Reset


class CloseMode(Enum):
    """The way in which a fault ends a connection."""

    CLOSE = "after what waits, it is closed"
    """Send the queued data, and then close the connection."""
    FLUSH_AND_RESET = "after what waits, it is reset"
    """Send the queued data, and then reset the connection."""
    DISCARD_AND_CLOSE = "it is closed at once; what waits is lost"
    """Discard the queued data, and close the connection immediately."""
    RESET = "it is reset at both ends at once; what waits is lost"
    """Discard the queued data, and reset both sockets immediately."""
