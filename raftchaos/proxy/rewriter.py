"""The base class for rewriting the addresses that the servers of a cluster announce.

Clients would bypass the proxy if they connected to the announced addresses, so each one is replaced by the address of
that server's proxy. Rewriters do no I/O.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable

Place = tuple[str, int]
"""A host and a port."""
Move = Callable[[Place], Place]
"""Maps a server's address to the one that clients should use. An empty host means the responding server."""


class Rewriter(ABC):
    """Rewrites the responses on one server connection. It sees exactly the bytes that the server exchanges."""

    def __init__(self, map_address: Move, report_problem: Callable[[str], None]) -> None:
        """Create a rewriter that calls `report_problem` with a message whenever it cannot rewrite something."""
        self.move = map_address
        self.complain = report_problem
        self.held = bytearray()
        """The incomplete start of a response that may contain addresses."""

    @abstractmethod
    def asked(self, data: bytes) -> None:
        """Observe data that is sent to the server."""

    @abstractmethod
    def said(self, data: bytes) -> bytes:
        """Consume data from the server, and return the bytes to send to the client now."""

    def release(self) -> bytes:
        """Return the buffered bytes unchanged, and clear the buffer."""
        data = bytes(self.held)
        self.held.clear()
        return data
