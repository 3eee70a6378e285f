"""Totals of the traffic that the proxy process has relayed since it or its peer last started, exported as metrics."""

from collections.abc import Mapping
from typing import Any, Final, Self

import msgspec
from msgspec import Struct, field

from raftchaos.common.counters.histogram import LogHistogram
from raftchaos.measurements.operations import Operations

PROTOCOLS: Final = ("http", "tls", "http2", "websocket", "tcp")
BROKEN: Final = "broken"
"""The status class of a request that got no valid status."""
STATUSES: Final = ("1xx", "2xx", "3xx", "4xx", "5xx", BROKEN)


def status_class(status: int) -> str:
    """Return the class of an HTTP status, such as "2xx", or BROKEN for 0 and invalid statuses."""
    index = status // 100 - 1
    return STATUSES[index] if 0 <= index < len(STATUSES) - 1 else BROKEN


class TrafficTotals(Struct):
    """Cumulative traffic counters. Only `oldest_pending_seconds` can decrease. Latencies are in milliseconds."""

    requests: dict[str, int] = field(default_factory=lambda: dict.fromkeys(STATUSES, 0))
    """The number of HTTP requests, by status class."""
    protocols: dict[str, int] = field(default_factory=lambda: dict.fromkeys(PROTOCOLS, 0))
    """The traffic by protocol. The entry `http` counts requests, and every other entry counts connections."""
    affected_by_endpoint: dict[str, int] = field(default_factory=dict)
    """The number of HTTP requests that a fault affected, by endpoint.

    Endpoints beyond `limits.MAX_ENDPOINT_SERIES` are counted together as "other".
    """
    rate_limited: int = 0
    """The number of times that a rate-limiting fault's limit was hit."""
    oldest_pending_seconds: float = 0.0
    """The age of the oldest unanswered request, measured once per second, or 0 if there is none."""
    request_latencies: dict[str, LogHistogram] = field(default_factory=dict)
    """The latencies of requests, by open proxy. Proxies beyond `limits.MAX_EVENT_PROXIES` count as "other"."""
    injected_delays: LogHistogram = field(default_factory=LogHistogram)
    """The delays that faults added."""
    operations: Operations = field(default_factory=list)
    """Statistics of database and message broker commands, by proxy and command name."""

    def to_builtins(self) -> dict[str, Any]:
        """Convert the totals to built-in types, to send them to another process."""
        fields: dict[str, Any] = msgspec.to_builtins(self, enc_hook=LogHistogram.pack)
        return fields

    @classmethod
    def from_builtins(cls, data: Mapping[str, Any]) -> Self:
        """Rebuild the totals from the result of `to_builtins`, which may come from a process of an earlier release."""
        return msgspec.convert(data, cls, dec_hook=LogHistogram.decode_hook)
