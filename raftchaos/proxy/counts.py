"""What the clients of one proxy got in the present second: how many requests, how they ended, how long they took.

A request counts in the second in which the last byte of its response is sent to the client, after any faults. Its
latency is the time from its complete head until then. Of protocols that nobody reads the exchanges count (`turns`).
"""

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
"""Ends are counted by status * STATUS + bucket of the latency; the status 0 is a failure without an answer."""
ANSWERED: Final = 1
"""In place of a status: an answer in a protocol that nobody reads."""
Ends = defaultdict[int, int]

_ENDPOINTS: Final = 1_000  # of a second among which the busiest are looked for
_TARGETS: Final = 10_000  # of a second of which it is remembered to which endpoint they belong
_SHIFT: Final = -log(LOWEST / 1e3) * SCALE  # for seconds
_FAILED: Final = 500
_UNSEEN: Final = RequestHead("", b"", "1.1", (), False, False, True, 0)
"""Of a request that nobody has seen."""
_ID: Final = re.compile(r"\d+|[0-9a-fA-F-]{8,}|(?=[^/]*\d)[\w.~+=-]{16,}|[^/]{33,}")


class Counts:
    """What has ended on one proxy since the last second was closed."""

    def __init__(self) -> None:
        self.answers = False
        """Whether the service has ever answered in a protocol that nobody reads: some only listen."""
        self.greets = False
        """Whether the service speaks first."""
        self.clear()

    def clear(self) -> None:
        """A new second begins."""
        self._by_target: dict[tuple[str, bytes] | bytes, Ends] = {}  # by method and target
        self.by_endpoint: dict[str, Ends] = {}
        """Requests of HTTP."""
        self.plain: dict[str, Ends] = {"tcp": defaultdict(int), "tls": defaultdict(int)}
        """Exchanges in protocols that nobody reads."""
        self.operations: dict[str, Ends] = {}
        """Commands and queries of the protocols that are followed, by name."""
        self.groups: dict[bool, Ends] = {}
        """Requests by whether they were in a fault's sample."""
        self.calls = [0, 0]
        """Requests over HTTP/2, and those of them that failed."""
        self.upgraded: dict[str, int] = {}
        """Connections that speak HTTP/2, or became WebSockets."""
        self.touched: defaultdict[str, int] = defaultdict(int)
        """Requests that a fault has touched, by endpoint."""
        self.samples: list[dict[str, Any]] = []

    def ended(self, head: RequestHead, status: int, seconds: float) -> None:
        """A request was answered with this status; 0: its connection broke first."""
        target = (head.method, head.target)
        counts = self._by_target.get(target)
        if counts is None:
            counts = self._first(target, head, status, seconds)
        bucket = ceil(log(seconds) * SCALE + _SHIFT) if 1e-6 < seconds < 1e6 else bucket_of(seconds * 1e3)
        counts[status * STATUS + bucket] += 1
        if head.version == "2":
            self.calls[0] += 1
            self.calls[1] += failed(status)

    def answered(self, line: bytes, status: int, seconds: float, *, touched: bool = False) -> None:
        """The same for HTTP/1.1; `line` is the method and target as received. `touched`: by a fault."""
        if touched:
            self.touched[_endpoint_of_line(line)] += 1
        counts = self._by_target.get(line)
        if counts is None:
            counts = self._first(line, _head_of(line), status, seconds)
        bucket = ceil(log(seconds) * SCALE + _SHIFT) if 1e-6 < seconds < 1e6 else bucket_of(seconds * 1e3)
        counts[status * STATUS + bucket] += 1

    def exchanged(self, protocol: str, seconds: float, *, failed: bool) -> None:
        """The service has answered in this protocol, `tcp` or `tls`; `failed`: that it cannot serve."""
        bucket = ceil(log(seconds) * SCALE + _SHIFT) if 1e-6 < seconds < 1e6 else bucket_of(seconds * 1e3)
        self.plain[protocol][(_FAILED if failed else ANSWERED) * STATUS + bucket] += 1
        self.answers = True

    def unanswered(self, protocol: str) -> None:
        """It never will."""
        self.plain[protocol][0] += 1

    def operated(self, name: str, seconds: float, *, failed: bool) -> None:
        """A command or a query of this name was answered; `failed`: with an error."""
        bucket = ceil(log(seconds) * SCALE + _SHIFT) if 1e-6 < seconds < 1e6 else bucket_of(seconds * 1e3)
        (self.operations.get(name) or self._operation(name))[(_FAILED if failed else ANSWERED) * STATUS + bucket] += 1

    def abandoned(self, name: str, count: int) -> None:
        """This many of them never will be."""
        self._operation(name)[0] += count

    def _operation(self, name: str) -> Ends:
        known = name in self.operations or len(self.operations) < _ENDPOINTS
        return self.operations.setdefault(name if known else OTHER, defaultdict(int))

    def unserved(self, *, http: bool) -> None:
        """A connection ended before its client had sent anything, as the service was not reached. `http`: others have
        made requests, so this one would have too."""
        if http:
            self.ended(_UNSEEN, 0, 0.0)
        else:
            self.unanswered("tcp")

    def grouped(self, sampled: bool, status: int, seconds: float) -> None:
        """A request with this end was, or was not, in the sample of a fault."""
        counts = self.groups.setdefault(sampled, defaultdict(int))
        counts[status * STATUS + bucket_of(seconds * 1e3)] += 1

    def upgrade(self, protocol: str) -> None:
        """A connection turned out to speak `http2` or `websocket`."""
        self.upgraded[protocol] = self.upgraded.get(protocol, 0) + 1

    def touch(self, head: RequestHead) -> None:
        """A fault has touched a request that ends now."""
        self.touched[endpoint_of(head.method, path_of(head))] += 1

    def _first(self, key: tuple[str, bytes] | bytes, head: RequestHead, status: int, seconds: float) -> Ends:
        """The counts for a target that is new in this second."""
        endpoint = OTHER if head is _UNSEEN else endpoint_of(head.method, path_of(head))
        if len(self.samples) < limits.CELL_SAMPLES:
            protocol = "http2" if head.version == "2" else "http"
            told = {"status": status, "latency_ms": seconds * 1e3} if status else {"error": True}
            self.samples.append({"type": REQUEST, "endpoint": endpoint, "protocol": protocol, **told})
        if endpoint not in self.by_endpoint and len(self.by_endpoint) >= _ENDPOINTS:
            endpoint = OTHER
        counts = self.by_endpoint.setdefault(endpoint, defaultdict(int))
        if len(self._by_target) < _TARGETS:
            self._by_target[key] = counts
        return counts


def failed(status: int) -> bool:
    """Whether who gets this status, or 0 for none, was not served."""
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
    """Method and path, with `{id}` for each segment that looks like an identifier: digits, a UUID or other hexadecimal
    number, a long token. What is left is one name for all requests of one kind.
    """
    segments = ["{id}" if _ID.fullmatch(segment) else segment for segment in path.split("/")]
    text = f"{method} {'/'.join(segments)}".replace('"', "'")  # names stand between quotes in the labels of metrics
    if not text.isprintable():
        text = "".join(character if character.isprintable() else "?" for character in text)
    return text[: limits.ENDPOINT]
