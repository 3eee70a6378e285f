"""The commands that the sans-I/O engine of a connection returns to the code that owns the sockets.

Commands name a direction rather than a socket. UPSTREAM leads from the client to the service, and DOWNSTREAM from the
service to the client. Each direction has a *source* socket that is read and a *destination* socket that is written.
"""

from enum import Enum, auto
from typing import Final

from msgspec import Struct

UPSTREAM: Final = 0
DOWNSTREAM: Final = 1


class Connect(Struct, frozen=True):
    """Connect to the service. Nothing is read from the client until the connection is established."""


class Send(Struct, frozen=True):
    """Write `data` to the destination of `direction`."""

    direction: int
    data: bytes


class Shutdown(Struct, frozen=True):
    """Half-close the destination of `direction` once the data of earlier `Send` commands has been written."""

    direction: int


class Pause(Struct, frozen=True):
    """Stop reading from the source of `direction`."""

    direction: int


class Resume(Struct, frozen=True):
    """Resume reading from the source of `direction`."""

    direction: int


class Wake(Struct, frozen=True):
    """Call `Engine.on_wake` at the time `at` (CLOCK_BOOTTIME seconds).

    If several `Wake` commands are pending, only the earliest time counts.
    """

    at: float


class Close(Struct, frozen=True):
    """Close both sockets once the data of earlier `Send` commands has been written."""


class Reset(Struct, frozen=True):
    """Close both sockets immediately with a TCP reset. Unsent data is lost."""


Command = Connect | Send | Shutdown | Pause | Resume | Wake | Close | Reset


class CloseMode(Enum):
    """The way in which a fault ends a connection."""

    CLOSE = auto()
    """Send the queued data, and then close the connection."""
    FLUSH_AND_RESET = auto()
    """Send the queued data, and then reset the connection."""
    DISCARD_AND_CLOSE = auto()
    """Discard the queued data, and close the connection immediately."""
    RESET = auto()
    """Discard the queued data, and reset both sockets immediately."""
