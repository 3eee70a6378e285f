"""The traffic counters of one proxy.

`ProxyCounters` holds the totals since the process started. `SecondCounters` holds the outcomes and latencies of the
requests that ended in the current second, and is cleared when that second is aggregated.

A request counts in the second in which the last byte of its response is sent to the client, after any faults. Its
latency runs from its complete head until then. For *opaque* protocols, which the proxy does not parse, each alternation
of client data and server data counts as one exchange.
"""

from __future__ import annotations

from raftchaos.model.proxy_statistics import ProxyStatistics
from raftchaos.proxy.counts import SecondCounters


class ProxyCounters:
    """The totals of one proxy since the process started. Only `active`, the number of open connections, is a gauge."""

    __slots__ = (
        "active",
        "bytes_down",
        "bytes_up",
        "connections",
        "current_second",
        "distrusted",
        "refused",
        "requests",
        "tls",
        "unread",
        "unsent_bytes",
        "upstream_errors",
    )

    def __init__(self, counts: SecondCounters | None = None) -> None:
        self.current_second = counts or SecondCounters()
        """The outcomes of the requests that ended in the current second."""
        self.connections = 0
        self.active = 0
        self.refused = 0
        self.requests = 0
        self.tls = 0
        """The number of connections with end-to-end TLS, whose requests the proxy cannot see."""
        self.distrusted = 0
        """The number of handshakes that a client aborted because it rejected the proxy's certificate."""
        self.unread = 0
        """The number of connections from such clients that were passed through without decryption."""
        self.bytes_up = 0
        self.bytes_down = 0
        self.upstream_errors = 0
        self.unsent_bytes = [0, 0]
        """The number of bytes that faults are holding or have dropped, by direction."""

    def report(self) -> ProxyStatistics:
        """Return a snapshot of the counters."""
        unsent_up, unsent_down = self.unsent_bytes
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
