"""The base class for rewriting the addresses that the servers of a cluster announce.

Clients would bypass the proxy if they connected to the announced addresses, so each one is replaced by the address of
that server's proxy. Rewriters do no I/O.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable

HostPort = tuple[str, int]
"""A host and a port."""
AddressMapper = Callable[[HostPort], HostPort]
"""Maps a server's address to the address that clients should use.

An empty host stands for the server that sent the response.
"""


class AddressRewriter(ABC):
    """Rewrites the responses on one server connection. It sees exactly what the server sends and receives."""

    def __init__(self, map_address: AddressMapper, report_problem: Callable[[str], None]) -> None:
        """Create a rewriter that calls `report_problem` with a message whenever it cannot rewrite something."""
        self.map_address = map_address
        self.report_problem = report_problem
        self.buffer = bytearray()
        """The incomplete start of a response that may contain addresses."""

    @abstractmethod
    def on_client_data(self, data: bytes) -> None:
        """Observe data that is sent to the server."""

    @abstractmethod
    def on_server_data(self, data: bytes) -> bytes:
        """Consume data from the server, and return the bytes to send to the client now."""

    def flush(self) -> bytes:
        """Return the buffered bytes unchanged, and clear the buffer."""
        data = bytes(self.buffer)
        self.buffer.clear()
        return data
