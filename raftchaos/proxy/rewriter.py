"""The base of what exchanges the addresses that the servers of a cluster announce for those of their proxies. Pure."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable

Place = tuple[str, int]
"""Host and port."""
Move = Callable[[Place], Place]
"""The address that a client gets for that of a server; an empty host is that of the server that answers."""


class Rewriter(ABC):
    """One connection to a server. It is told what the server really gets, and what that says."""

    def __init__(self, move: Move, complain: Callable[[str], None]) -> None:
        """`complain` gets a sentence for whatever cannot be rewritten."""
        self.move = move
        self.complain = complain
        self.held = bytearray()
        """What the server has said of an answer that may have addresses, until it is complete."""

    @abstractmethod
    def asked(self, data: bytes) -> None:
        """The server gets this."""

    @abstractmethod
    def said(self, data: bytes) -> bytes:
        """What the client gets now, as the server says this."""

    def release(self) -> bytes:
        """What is held; from now on it is not."""
        data = bytes(self.held)
        self.held.clear()
        return data
