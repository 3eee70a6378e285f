"""Counters of one proxy."""

from __future__ import annotations

from raftchaos.proxy.counts import Counts


class Stats:
    """Counters of one proxy since its process started; `active` is how many connections are open."""

    __slots__ = (
        "active",
        "bytes_down",
        "bytes_up",
        "connections",
        "counts",
        "distrusted",
        "refused",
        "requests",
        "tls",
        "unread",
        "unsent",
        "upstream_errors",
    )

    def __init__(self, counts: Counts | None = None) -> None:
        self.counts = counts or Counts()
        """How requests ended."""
        self.connections = 0
        self.active = 0
        self.refused = 0
        self.requests = 0
        self.tls = 0
        """Connections whose client speaks TLS with the service, so that nobody sees requests in them."""
        self.distrusted = 0
        """Handshakes that a client ended since it refused the proxy's certificate."""
        self.unread = 0
        """Connections of such clients that were passed on unread."""
        self.bytes_up = 0
        self.bytes_down = 0
        self.upstream_errors = 0
        self.unsent = [0, 0]
        """By direction: what of its bytes a fault holds or has dropped."""

    def report(self) -> dict[str, int]:
        """All counters by name."""
        counters = {name: getattr(self, name) for name in self.__slots__ if name not in ("counts", "unsent")}
        up, down = self.unsent
        return {**counters, "sent_up": self.bytes_up - up, "sent_down": self.bytes_down - down}
