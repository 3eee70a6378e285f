"""The traffic that the data plane has relayed since its process started, for the metrics."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, Self

import msgspec
from msgspec import Struct, field

from raftchaos.core.measures.histogram import LogHistogram
from raftchaos.core.measures.operations import Operations

PROTOCOLS: Final = ("http", "tls", "http2", "websocket", "tcp")
BROKEN: Final = "broken"
STATUSES: Final = ("1xx", "2xx", "3xx", "4xx", "5xx", BROKEN)


def status_class(status: int) -> str:
    """The class of an HTTP status; BROKEN for 0 and invalid ones."""
    place = status // 100 - 1
    return STATUSES[place] if 0 <= place < len(STATUSES) - 1 else BROKEN


class Traffic(Struct):
    """Counts that only grow, except `oldest`. Latencies are in milliseconds."""

    requests: dict[str, int] = field(default_factory=lambda: dict.fromkeys(STATUSES, 0))
    """HTTP requests by the class of their status."""
    protocols: dict[str, int] = field(default_factory=lambda: dict.fromkeys(PROTOCOLS, 0))
    """HTTP requests, and connections of each other protocol."""
    affected: dict[str, int] = field(default_factory=dict)
    """HTTP requests that a fault has touched, by endpoint; at most `limits.ENDPOINT_SERIES`, and OTHER."""
    rate_limited: int = 0
    oldest: float = 0.0
    """Age of the oldest request without a response, seconds, at the last full second; 0 if none waits."""
    observed: LogHistogram = field(default_factory=LogHistogram)
    """How long requests took."""
    injected: LogHistogram = field(default_factory=LogHistogram)
    """Delays added by faults."""
    operations: Operations = field(default_factory=list)
    """Commands and queries, by proxy and name."""

    def packed(self) -> dict[str, Any]:
        """Plain values, for another process."""
        told: dict[str, Any] = msgspec.to_builtins(self, enc_hook=LogHistogram.packed)
        return told

    @classmethod
    def unpacked(cls, data: Mapping[str, Any]) -> Self:
        """The reverse of `packed`."""
        return msgspec.convert(data, cls, dec_hook=LogHistogram.from_packed)
