"""Outcomes are counted in plain dictionaries with integer keys, because this runs once for every request."""

from __future__ import annotations

import re
from collections import defaultdict
from functools import lru_cache
from math import ceil, log
from typing import Any, Final

from raftchaos import limits
from raftchaos.core.measures.cells import OTHER, REQUEST
from raftchaos.core.measures.histogram import LOWEST, SCALE, bucket_of
from raftchaos.proxy.heads import RequestHead
from raftchaos.proxy.matching import path_of

STATUS: Final = 2048
"""The factor that packs a status and a latency bucket into one key: `status * STATUS_STRIDE + bucket`.

The status 0 stands for a failure without a response.
"""
ANSWERED: Final = 1
"""The pseudo-status of a successful response in a protocol other than HTTP."""
Ends = defaultdict[int, int]
"""The number of requests for each packed pair of status and latency bucket."""

_ENDPOINTS: Final = 1_000  # The busiest endpoints are chosen among these.
_TARGETS: Final = 10_000  # The cache maps request targets to endpoints for one second.
# The methods below inline `bucket_of`, for seconds instead of milliseconds.
_SHIFT: Final = -log(LOWEST / 1e3) * SCALE
_FAILED: Final = 500
_UNSEEN: Final = RequestHead("", b"", "1.1", (), False, False, True, 0)
"""The placeholder for a request that the client never got to send."""
_ID: Final = re.compile(r"\d+|[0-9a-fA-F-]{8,}|(?=[^/]*\d)[\w.~+=-]{16,}|[^/]{33,}")


class Counts:
    """The requests that have ended on one proxy during the current second."""

    def __init__(self) -> None:
        self.answers = False
        """Whether the service has ever responded in an opaque protocol. Some services only receive."""
        self.greets = False
        """Whether the service sends a greeting before the client sends anything."""
        self.clear()

    def clear(self) -> None:
        """Reset the counters for a new second."""
        self._by_target: dict[tuple[str, bytes] | bytes, Ends] = {}  # The key is the method and the target.
        self.by_endpoint: dict[str, Ends] = {}
        """The outcomes of HTTP requests, by endpoint."""
        self.plain: dict[str, Ends] = {"tcp": defaultdict(int), "tls": defaultdict(int)}
        """The outcomes of exchanges in opaque protocols."""
        self.operations: dict[str, Ends] = {}
        """The outcomes of database commands and queries, by name."""
        self.groups: dict[bool, Ends] = {}
        """The outcomes of requests, by whether they were in a fault's sample or in its control group."""
        self.calls = [0, 0]
        """The number of HTTP/2 requests, and the number of those that failed."""
        self.upgraded: dict[str, int] = {}
        """The number of connections that turned out to be HTTP/2 or became WebSockets, by protocol."""
        self.touched: defaultdict[str, int] = defaultdict(int)
        """The number of requests that a fault affected, by endpoint."""
        self.samples: list[dict[str, Any]] = []

    def ended(self, head: RequestHead, status: int, seconds: float) -> None:
        """Record a finished request. `status` is 0 if the connection broke before the response."""
        target = (head.method, head.target)
        outcomes = self._by_target.get(target)
        if outcomes is None:
            outcomes = self._first(target, head, status, seconds)
        bucket = ceil(log(seconds) * SCALE + _SHIFT) if 1e-6 < seconds < 1e6 else bucket_of(seconds * 1e3)
        outcomes[status * STATUS + bucket] += 1
        if head.version == "2":
            self.calls[0] += 1
            self.calls[1] += failed(status)

    def answered(self, line: bytes, status: int, seconds: float, *, touched: bool = False) -> None:
        """Record a finished HTTP/1.1 request without a parsed head.

        `line` is the method and the target as received, and `touched` says whether a fault affected the request.
        """
        if touched:
            self.touched[_endpoint_of_line(line)] += 1
        outcomes = self._by_target.get(line)
        if outcomes is None:
            outcomes = self._first(line, _head_of(line), status, seconds)
        bucket = ceil(log(seconds) * SCALE + _SHIFT) if 1e-6 < seconds < 1e6 else bucket_of(seconds * 1e3)
        outcomes[status * STATUS + bucket] += 1

    def exchanged(self, protocol: str, seconds: float, *, failed: bool) -> None:
        """Record a response in the opaque protocol `tcp` or `tls`. `failed` means that it reports an outage."""
        bucket = ceil(log(seconds) * SCALE + _SHIFT) if 1e-6 < seconds < 1e6 else bucket_of(seconds * 1e3)
        self.plain[protocol][(_FAILED if failed else ANSWERED) * STATUS + bucket] += 1
        self.answers = True

    def unanswered(self, protocol: str) -> None:
        """Record an exchange in an opaque protocol that will never get its response."""
        self.plain[protocol][0] += 1

    def operated(self, name: str, seconds: float, *, failed: bool) -> None:
        """Record the response to a command or query. `failed` means that the response was an error."""
        bucket = ceil(log(seconds) * SCALE + _SHIFT) if 1e-6 < seconds < 1e6 else bucket_of(seconds * 1e3)
        (self.operations.get(name) or self._operation(name))[(_FAILED if failed else ANSWERED) * STATUS + bucket] += 1

    def abandoned(self, name: str, count: int) -> None:
        """Record commands or queries that will never get their responses."""
        self._operation(name)[0] += count

    def _operation(self, name: str) -> Ends:
        has_own_entry = name in self.operations or len(self.operations) < _ENDPOINTS
        return self.operations.setdefault(name if has_own_entry else OTHER, defaultdict(int))

    def unserved(self, *, http: bool) -> None:
        """Record a failure for a connection that was ended before its client had sent anything.

        If `http` is true, the proxy has seen HTTP requests before, so the failure counts as one.
        """
        if http:
            self.ended(_UNSEEN, 0, 0.0)
        else:
            self.unanswered("tcp")

    def grouped(self, sampled: bool, status: int, seconds: float) -> None:
        """Record a finished request in the sample of a fault or in its control group."""
        outcomes = self.groups.setdefault(sampled, defaultdict(int))
        outcomes[status * STATUS + bucket_of(seconds * 1e3)] += 1

    def upgrade(self, protocol: str) -> None:
        """Record a connection that turned out to speak `http2` or `websocket`."""
        self.upgraded[protocol] = self.upgraded.get(protocol, 0) + 1

    def touch(self, head: RequestHead) -> None:
        """Record that a fault affected a request that is ending now."""
        self.touched[endpoint_of(head.method, path_of(head))] += 1

    def _first(self, key: tuple[str, bytes] | bytes, head: RequestHead, status: int, seconds: float) -> Ends:
        """Return the outcome counts for a target that is new in this second, and keep its request as an example."""
        endpoint = OTHER if head is _UNSEEN else endpoint_of(head.method, path_of(head))
        if len(self.samples) < limits.CELL_SAMPLES:
            protocol = "http2" if head.version == "2" else "http"
            outcome_fields = {"status": status, "latency_ms": seconds * 1e3} if status else {"error": True}
            self.samples.append({"type": REQUEST, "endpoint": endpoint, "protocol": protocol, **outcome_fields})
        if endpoint not in self.by_endpoint and len(self.by_endpoint) >= _ENDPOINTS:
            endpoint = OTHER
        outcomes = self.by_endpoint.setdefault(endpoint, defaultdict(int))
        if len(self._by_target) < _TARGETS:
            self._by_target[key] = outcomes
        return outcomes


def failed(status: int) -> bool:
    """Return whether a status means that the client was not served: a server error, or 0 for no response."""
    return status >= _FAILED or not status


def _head_of(line: bytes) -> RequestHead:
    method, _, target = line.partition(b" ")
    return RequestHead(method.decode("ascii"), target, "1.1", b"", False, False, False, 0)


@lru_cache(maxsize=256)
def _endpoint_of_line(line: bytes) -> str:
    head = _head_of(line)
    return endpoint_of(head.method, path_of(head))


@lru_cache(maxsize=4096)
def endpoint_of(method: str, path: str) -> str:
    """Return the endpoint name that groups similar requests, such as `GET /orders/{id}`.

    Each path segment that looks like an identifier (digits, a UUID or other hexadecimal number, or a long token) is
    replaced by `{id}`.
    """
    segments = ["{id}" if _ID.fullmatch(segment) else segment for segment in path.split("/")]
    text = f"{method} {'/'.join(segments)}".replace('"', "'")  # Metric labels put the name in double quotes.
    if not text.isprintable():
        text = "".join(character if character.isprintable() else "?" for character in text)
    return text[: limits.ENDPOINT]
