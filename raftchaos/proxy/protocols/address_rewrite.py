"""The base class for rewriting the addresses that the servers of a cluster announce.

Clients would bypass the proxies if they connected to the announced addresses. Each announced address is therefore
replaced by the address of the proxy in front of that server. Rewriters do no I/O.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable

HostPort = tuple[str, int]
"""A host and a port."""
AddressMapper = Callable[[HostPort], HostPort]
"""A function that maps a server's announced address to the address that clients should use.

In the argument, an empty host stands for the server that sent the response.
"""


class AddressRewriter(ABC):
    """Rewrites the addresses in the responses on one connection to a server.

    The rewriter sees the bytes exactly as the server sends and receives them.
    """

    def __init__(self, map_address: AddressMapper, report_problem: Callable[[str], None]) -> None:
        """Create a rewriter that calls `report_problem` with a message whenever it cannot rewrite something."""
        self.map_address = map_address
        self.report_problem = report_problem
        self.buffer = bytearray()
        """The bytes received so far of an incomplete response that may contain addresses."""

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
