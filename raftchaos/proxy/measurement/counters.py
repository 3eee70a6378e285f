"""The traffic counters of one proxy.

`ProxyCounters` holds the totals since the process started. `SecondCounters` holds the outcomes and latencies of the
requests that ended in the current second, and is cleared when that second is aggregated.

A request *ends* when the last byte of its response is sent to the client, after any delay that faults add. Its latency
is the time from the arrival of its complete headers to its end. For opaque protocols, client data followed by server
data counts as one exchange.

A *target* is a request's path and query as sent. An endpoint groups similar targets, as in `GET /orders/{id}`.

For speed, outcomes are counted in plain dictionaries with integer keys, because this code runs for every request.
"""

from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import lru_cache
from math import ceil, log
from typing import Any, Final

from raftchaos.common import limits
from raftchaos.common.counters.histogram import INDEX_SCALE, MIN_VALUE, bucket_index
from raftchaos.measurements.call_units import CallUnit
from raftchaos.measurements.endpoint_names import MAX_ENDPOINT_LENGTH, label_text, path_template
from raftchaos.measurements.traffic_bucket import OTHER, REQUEST
from raftchaos.proxy.measurement.calls import CallCounter
from raftchaos.proxy.results.proxy_statistics import ProxyStatistics
from raftchaos.proxy.wire.http1 import RequestHead, path_of

STATUS_STRIDE: Final = 2048
"""The factor that packs a status and a latency bucket into one key: `status * STATUS_STRIDE + bucket`.

The status 0 stands for a failure without a response.
"""
OPAQUE_SUCCESS_STATUS: Final = 1
"""The pseudo-status of a successful response in a protocol other than HTTP."""
OutcomeCounts = defaultdict[int, int]
"""The number of requests for each packed pair of status and latency bucket."""

_MAX_ENDPOINTS_PER_SECOND: Final = 1_000  # Endpoints or operations beyond this limit count as `OTHER`.
_MAX_CACHED_TARGETS: Final = 10_000  # The cache maps request targets to endpoints for one second.
_MAX_CACHED_TARGET_LENGTH: Final = 1_024  # With targets of any length, the caches could grow to gigabytes.
# For speed, the `record_*` methods inline the formula of `bucket_index`. This offset adapts that formula from
# milliseconds to seconds. The methods call `bucket_index` itself only for latencies below a microsecond or above a
# million seconds.
_BUCKET_OFFSET: Final = -log(MIN_VALUE / 1e3) * INDEX_SCALE
_MIN_FAILURE_STATUS: Final = 500
_UNKNOWN_REQUEST: Final = RequestHead(
    method="", target=b"", version="1.1", fields=(), upgrade=False, expect_continue=False, chunked=True, length=0
)
"""The placeholder for a request that the client never got to send."""


class SecondCounters:
    """The requests that have ended on one proxy during the current second."""

    def __init__(self) -> None:
        self.service_has_responded = False
        """Whether the service has ever responded in an opaque protocol. Some services never respond."""
        self.service_speaks_first = False
        """Whether the service sends a greeting before the client sends anything."""
        self.operation_unit = CallUnit.CALLS
        """What an exchange in an opaque protocol is, once a protocol filter has recognized an operation."""
        self.clear()

    def clear(self) -> None:
        """Reset the counters for a new second."""
        # A cache that maps a method and a target to the outcome counts of their endpoint.
        self._by_target: dict[tuple[str, bytes] | bytes, OutcomeCounts] = {}
        self.by_endpoint: dict[str, OutcomeCounts] = {}
        """The outcomes of HTTP requests, by endpoint."""
        self.opaque: dict[str, OutcomeCounts] = {"tcp": defaultdict(int), "tls": defaultdict(int)}
        """The outcomes of exchanges in opaque protocols."""
        self.operations: dict[str, OutcomeCounts] = {}
        """The outcomes of database commands and queries, by name."""
        self.by_sample_membership: dict[bool, OutcomeCounts] = {}
        """The outcomes of requests, by whether they were in a fault's sample or in its control group."""
        self.http2_calls = [0, 0]
        """The number of HTTP/2 requests, and the number of those that failed."""
        self.upgrades: dict[str, int] = {}
        """The number of connections that turned out to be HTTP/2 or became WebSockets, by protocol."""
        self.affected_by_endpoint: defaultdict[str, int] = defaultdict(int)
        """The number of requests that a fault affected, by endpoint."""
        self.samples: list[dict[str, Any]] = []
        """Example requests: the first one for each target. They are unrelated to a fault's sample of clients."""

    @property
    def call_unit(self) -> CallUnit:
        """What the requests of this second are."""
        if self.by_endpoint:
            return CallUnit.REQUESTS
        return CallUnit.CONNECTIONS if self.opaque["tls"] and not self.opaque["tcp"] else self.operation_unit

    def record_request(self, head: RequestHead, status: int, seconds: float) -> None:
        """Record a finished request. `status` is 0 if the connection broke before the response."""
        target = (head.method, head.target)
        outcomes = self._by_target.get(target)
        if outcomes is None:
            outcomes = self._register_target(target, head, status, seconds)
        bucket = (
            ceil(log(seconds) * INDEX_SCALE + _BUCKET_OFFSET) if 1e-6 < seconds < 1e6 else bucket_index(seconds * 1e3)
        )
        outcomes[status * STATUS_STRIDE + bucket] += 1
        if head.version == "2":
            self.http2_calls[0] += 1
            if is_failure(status):
                self.http2_calls[1] += 1

    def record_request_line(self, line: bytes, status: int, seconds: float, *, is_affected: bool = False) -> None:
        """Record a finished HTTP/1.1 request without a parsed head.

        `line` is the method and the target as received, and `is_affected` says whether a fault affected the request.
        """
        if is_affected:
            self.affected_by_endpoint[_endpoint_of_line(line)] += 1
        outcomes = self._by_target.get(line)
        if outcomes is None:
            outcomes = self._register_target(line, _head_from_line(line), status, seconds)
        bucket = (
            ceil(log(seconds) * INDEX_SCALE + _BUCKET_OFFSET) if 1e-6 < seconds < 1e6 else bucket_index(seconds * 1e3)
        )
        outcomes[status * STATUS_STRIDE + bucket] += 1

    def record_opaque_exchange(self, protocol: str, seconds: float, *, failed: bool) -> None:
        """Record a response in the opaque protocol `tcp` or `tls`.

        `failed` means that the response was recognized as an error message that says the service is unavailable.
        """
        bucket = (
            ceil(log(seconds) * INDEX_SCALE + _BUCKET_OFFSET) if 1e-6 < seconds < 1e6 else bucket_index(seconds * 1e3)
        )
        status = _MIN_FAILURE_STATUS if failed else OPAQUE_SUCCESS_STATUS
        self.opaque[protocol][status * STATUS_STRIDE + bucket] += 1
        self.service_has_responded = True

    def record_opaque_failure(self, protocol: str) -> None:
        """Record an exchange in an opaque protocol that will never get its response."""
        self.opaque[protocol][0] += 1

    def record_operation(self, name: str, seconds: float, *, failed: bool) -> None:
        """Record the response to a command or query. `failed` means that the response was an error."""
        bucket = (
            ceil(log(seconds) * INDEX_SCALE + _BUCKET_OFFSET) if 1e-6 < seconds < 1e6 else bucket_index(seconds * 1e3)
        )
        outcomes = self.operations.get(name) or self._operation_outcomes(name)
        status = _MIN_FAILURE_STATUS if failed else OPAQUE_SUCCESS_STATUS
        outcomes[status * STATUS_STRIDE + bucket] += 1

    def record_abandoned_operations(self, name: str, count: int) -> None:
        """Record commands or queries that will never get their responses."""
        self._operation_outcomes(name)[0] += count

    def _operation_outcomes(self, name: str) -> OutcomeCounts:
        has_own_entry = name in self.operations or len(self.operations) < _MAX_ENDPOINTS_PER_SECOND
        return self.operations.setdefault(name if has_own_entry else OTHER, defaultdict(int))

    def record_unserved(self, *, http: bool) -> None:
        """Record a failure for a connection that was ended before its client had sent anything.

        Pass True for `http` if the proxy has seen HTTP requests before. The failure then counts as a failed HTTP
        request, and otherwise as a failed TCP exchange.
        """
        if http:
            self.record_request(_UNKNOWN_REQUEST, 0, 0.0)
        else:
            self.record_opaque_failure("tcp")

    def record_sample_membership(self, is_in_sample: bool, status: int, seconds: float) -> None:
        """Record a finished request under a fault's sample if `is_in_sample` is true, or else under its control
        group."""
        outcomes = self.by_sample_membership.setdefault(is_in_sample, defaultdict(int))
        outcomes[status * STATUS_STRIDE + bucket_index(seconds * 1e3)] += 1

    def record_upgrade(self, protocol: str) -> None:
        """Record a connection that turned out to speak `http2` or `websocket`."""
        self.upgrades[protocol] = self.upgrades.get(protocol, 0) + 1

    def record_affected(self, head: RequestHead) -> None:
        """Record that a fault affected a request that is ending now."""
        self.affected_by_endpoint[endpoint_of(head.method, path_of(head))] += 1

    def _register_target(
        self, key: tuple[str, bytes] | bytes, head: RequestHead, status: int, seconds: float
    ) -> OutcomeCounts:
        """Return the outcome counts for a target that is new in this second, and keep its request as an example."""
        endpoint = OTHER if head is _UNKNOWN_REQUEST else endpoint_of(head.method, path_of(head))
        if len(self.samples) < limits.MAX_BUCKET_SAMPLES:
            protocol = "http2" if head.version == "2" else "http"
            outcome_fields = {"status": status, "latency_ms": seconds * 1e3} if status else {"error": True}
            self.samples.append({"type": REQUEST, "endpoint": endpoint, "protocol": protocol, **outcome_fields})
        if endpoint not in self.by_endpoint and len(self.by_endpoint) >= _MAX_ENDPOINTS_PER_SECOND:
            endpoint = OTHER
        outcomes = self.by_endpoint.setdefault(endpoint, defaultdict(int))
        if len(self._by_target) < _MAX_CACHED_TARGETS and len(head.target) <= _MAX_CACHED_TARGET_LENGTH:
            self._by_target[key] = outcomes
        return outcomes


def is_failure(status: int) -> bool:
    """Return whether a status means that the client was not served: a server error, or 0 for no response."""
    return status >= _MIN_FAILURE_STATUS or not status


def _head_from_line(line: bytes) -> RequestHead:
    method, _, target = line.partition(b" ")
    return RequestHead(
        method=method.decode("ascii"),
        target=target,
        version="1.1",
        fields=b"",
        upgrade=False,
        expect_continue=False,
        chunked=False,
        length=0,
    )


@lru_cache(maxsize=256)
def _endpoint_of_line(line: bytes) -> str:
    head = _head_from_line(line)
    return endpoint_of(head.method, path_of(head))


def endpoint_of(method: str, path: str) -> str:
    """Return the endpoint name that groups similar requests, such as `GET /orders/{id}`.

    Each path segment that looks like an identifier (digits, a UUID or other hexadecimal number, or a long token) is
    replaced by `{id}`.
    """
    return (_cached_endpoint_name if len(path) <= _MAX_CACHED_TARGET_LENGTH else _endpoint_name)(method, path)


def _endpoint_name(method: str, path: str) -> str:
    return f"{label_text(method)} {path_template(path)}"[:MAX_ENDPOINT_LENGTH]


_cached_endpoint_name = lru_cache(maxsize=4096)(_endpoint_name)


class ProxyCounters:
    """The totals of one proxy since the process started, and its current number of open connections."""

    __slots__ = (
        "active",
        "bytes_down",
        "bytes_up",
        "calls",
        "certificate_rejections",
        "connections",
        "current_second",
        "end_to_end_tls",
        "on_servers_announced",
        "passed_through",
        "protocol",
        "refused",
        "requests",
        "unsent_bytes",
        "upstream_errors",
    )

    def __init__(self, counts: SecondCounters | None = None) -> None:
        self.current_second = counts or SecondCounters()
        """The outcomes of the requests that ended in the current second."""
        self.calls = CallCounter()
        self.on_servers_announced: Callable[[Sequence[str]], None] = lambda servers: None
        """Called with the addresses of the servers that a client is told to use. The proxy sets it."""
        self.protocol = ""
        """The protocol other than HTTP/1.1 that was last recognized, if any."""
        self.connections = 0
        self.active = 0
        """The number of open connections."""
        self.refused = 0
        """The number of connections that were reset because the proxy had reached its connection limit."""
        self.requests = 0
        self.end_to_end_tls = 0
        """The number of connections with end-to-end TLS, whose requests the proxy cannot see."""
        self.certificate_rejections = 0
        """The number of handshakes that a client aborted because it rejected the proxy's certificate."""
        self.passed_through = 0
        """The number of connections relayed without decryption because their client rejects the certificate."""
        self.bytes_up = 0
        """The number of bytes received from clients."""
        self.bytes_down = 0
        """The number of bytes received from the service."""
        self.upstream_errors = 0
        """The number of failed attempts to connect to the service."""
        self.unsent_bytes = [0, 0]
        """The number of bytes that faults are holding or have dropped, by direction."""

    def report(self) -> ProxyStatistics:
        """Return a snapshot of the counters."""
        unsent_up, unsent_down = self.unsent_bytes
        return ProxyStatistics(
            protocol=self.protocol or ("http" if self.requests else ""),
            connections=self.connections,
            active=self.active,
            refused=self.refused,
            requests=self.requests,
            bytes_up=self.bytes_up,
            bytes_down=self.bytes_down,
            forwarded_bytes_up=self.bytes_up - unsent_up,
            forwarded_bytes_down=self.bytes_down - unsent_down,
            upstream_errors=self.upstream_errors,
            tls=self.end_to_end_tls,
            certificate_rejections=self.certificate_rejections,
            passthrough_connections=self.passed_through,
        )
