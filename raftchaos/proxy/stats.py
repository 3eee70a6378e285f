"""Counters of one proxy."""

from __future__ import annotations

from raftchaos.model.proxy_statistics import ProxyStatistics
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

    def report(self) -> ProxyStatistics:
        """Return a snapshot of the counters."""
        unsent_up, unsent_down = self.unsent
        return ProxyStatistics(
            connections=self.connections,
            active=self.active,
            refused=self.refused,
            requests=self.requests,
            bytes_up=self.bytes_up,
            bytes_down=self.bytes_down,
            sent_up=self.bytes_up - unsent_up,
            sent_down=self.bytes_down - unsent_down,
            upstream_errors=self.upstream_errors,
            tls=self.tls,
            distrusted=self.distrusted,
            unread=self.unread,
        )
