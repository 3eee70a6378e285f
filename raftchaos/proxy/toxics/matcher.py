"""Selects the traffic that a fault affects, according to the fault's parameters `match` and `sample`.

Traffic satisfies `match` if it satisfies every field of that parameter. If a field is a list, any one of its values is
sufficient. `sample` selects a fixed share of the clients by hashing a key, such as an address or a cookie.
"""

import ipaddress
import math
import re
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final
from urllib.parse import parse_qsl, unquote

from raftchaos.common.schema.safe_regex import Glob
from raftchaos.proxy.spec import fault_parameters
from raftchaos.proxy.spec.fault_parameters import BodyRange, ConnectionMatch
from raftchaos.proxy.spec.sql_parameters import StatementMatch
from raftchaos.proxy.toxics.hash_random import draw
from raftchaos.proxy.wire.http1 import RequestHead, path_of

_TRACEPARENT: Final = re.compile(r"(?!ff)[0-9a-f]{2}-(?!0{32})([0-9a-f]{32})-[0-9a-f]{16}-[0-9a-f]{2}(?:-|$)")

RequestPredicate = Callable[[RequestHead], bool]
"""A function that returns whether a request matches one field of a matcher."""


@lru_cache(maxsize=1_024)
def _parse_ip_address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Parse an IP address, or return None if it is invalid.

    A zone suffix such as `%eth0` is dropped, and an IPv4-mapped IPv6 address is converted to IPv4.
    """
    try:
        address = ipaddress.ip_address(text.partition("%")[0])
    except ValueError:
        return None
    return getattr(address, "ipv4_mapped", None) or address


class Matcher:
    """The compiled `match` parameter of a fault. Without that parameter, everything matches."""

    def __init__(self, spec: ConnectionMatch | None) -> None:
        spec = spec or ConnectionMatch()
        self._networks = [ipaddress.ip_network(text) for text in spec.client_address or []]
        self.hosts = [Glob(host.lower()) for host in spec.host or []]
        """The patterns for the client's TLS server name. If there are none, any name matches."""
        statuses = getattr(spec, "status", None) or []
        self._statuses = {status for status in statuses if isinstance(status, int)}
        # A string names a class of statuses, such as "5xx". Only its first digit is kept.
        self._status_classes = {int(status[0]) for status in statuses if isinstance(status, str)}
        self._predicates: list[RequestPredicate] = []
        if not isinstance(spec, StatementMatch):  # In a StatementMatch, `query` is SQL, not a query string.
            for field_name, make_predicate in _PREDICATE_FACTORIES.items():
                field_value = getattr(spec, field_name, None)
                if field_value is not None:
                    self._predicates.append(make_predicate(field_value))
        self.needs_response = bool(statuses)
        """Whether the matcher has a condition on the status. If so, it can decide only when the response arrives."""

    def matches_connection(self, client: str | None, host: str | None) -> bool:
        """Return whether a connection matches, given the client's IP address and its TLS server name."""
        if self.hosts and not (host and _any_matches(self.hosts, [host])):
            return False
        if not self._networks:
            return True
        address = None if client is None else _parse_ip_address(client)
        return address is not None and any(
            address.version == network.version and address in network for network in self._networks
        )

    def matches_request(self, head: RequestHead) -> bool:
        """Return whether a request matches, ignoring conditions on its response."""
        for predicate in self._predicates:  # noqa: SIM110 - runs for each request, and is twice as fast as all()
            if not predicate(head):
                return False
        return True

    def matches_response(self, status: int) -> bool:
        """Return whether a response with this status matches."""
        return not self.needs_response or status in self._statuses or status // 100 in self._status_classes


def _method_predicate(method_names: Sequence[str]) -> RequestPredicate:
    methods = {method.upper() for method in method_names}
    return lambda head: head.method in methods


def _path_predicate(path_patterns: Sequence[str]) -> RequestPredicate:
    patterns = compile_globs(path_patterns)
    return lambda head: _any_matches(patterns, [path_of(head)])


def _header_predicate(patterns_by_name: Mapping[str, Sequence[str]]) -> RequestPredicate:
    globs_by_name = {name.lower(): compile_globs(texts) for name, texts in patterns_by_name.items()}
    return lambda head: all(
        _any_matches(value_globs, header_values(head, name)) for name, value_globs in globs_by_name.items()
    )


def _query_predicate(patterns_by_name: Mapping[str, Sequence[str]]) -> RequestPredicate:
    globs_by_name = {name: compile_globs(texts) for name, texts in patterns_by_name.items()}

    def matches_query(head: RequestHead) -> bool:
        query = decode_header(head.target.partition(b"?")[2])
        try:
            parameters = parse_qsl(query, keep_blank_values=True, max_num_fields=1_000)
        except ValueError:  # The query has too many fields.
            return False
        return all(
            _any_matches(value_globs, [value for key, value in parameters if key == name])
            for name, value_globs in globs_by_name.items()
        )

    return matches_query


def _body_size_predicate(size_range: BodyRange) -> RequestPredicate:
    low = size_range.min
    high = math.inf if size_range.max is None else size_range.max
    return lambda head: not head.chunked and low <= head.length <= high


_PREDICATE_FACTORIES: Final[dict[str, Callable[[Any], RequestPredicate]]] = {
    "method": _method_predicate,
    "path": _path_predicate,
    "header": _header_predicate,
    "query": _query_predicate,
    "body_bytes": _body_size_predicate,
}
"""The function that builds the predicate for each HTTP-specific field of a matcher."""


def compile_globs(patterns: Sequence[str] | None) -> list[Glob]:
    """Compile the glob patterns of a matcher's field. Return an empty list if the field is absent."""
    return [Glob(pattern) for pattern in patterns or []]


def _any_matches(patterns: Sequence[Glob], texts: Sequence[str]) -> bool:
    for pattern in patterns:
        for text in texts:
            if pattern.matches(text):
                return True
    return False


def header_values(head: RequestHead, name: str) -> list[str]:
    """Return all values of a header. `name` must be in lower case."""
    encoded_name = name.encode("latin-1")
    return [decode_header(value) for key, value in head.headers if key.lower() == encoded_name]


def decode_header(raw: bytes) -> str:
    """Decode header bytes as UTF-8, which most clients send. Fall back to Latin-1, which early standards required."""
    try:
        return raw.decode()
    except UnicodeDecodeError:
        return raw.decode("latin-1")


def cookie_value(head: RequestHead, name: str) -> str | None:
    """Return the value of a cookie, or None if the request does not have it."""
    for line in header_values(head, "cookie"):
        for pair in line.split(";"):
            key, equals, value = pair.strip().partition("=")
            if equals and key == name:
                return unquote(value.strip('"'))
    return None


def trace_id(head: RequestHead) -> str | None:
    """Return the trace ID from the `traceparent` header (W3C Trace Context), or None if there is no valid one."""
    match = _TRACEPARENT.match(next(iter(header_values(head, "traceparent")), ""))
    return match[1] if match else None


class ClientKey:
    """Extracts the value that identifies a client.

    The argument `by` selects the value: `clientAddress`, `connection`, `trace`, `header:NAME` or `cookie:NAME`.
    """

    def __init__(self, by: str) -> None:
        self.kind, _, self._name = by.partition(":")

    def extract(self, client: str | None, connection_number: int, head: RequestHead | None = None) -> str | None:
        """Return the value that identifies the client of a connection or request, or None if that value is missing."""
        if self.kind == "clientAddress":
            # Clients without an address, such as those on a Unix socket, share one key.
            return "" if client is None else str(_parse_ip_address(client) or client)
        if self.kind == "connection":
            return f"#{connection_number}"
        if head is None:
            return None
        if self.kind == "trace":
            return trace_id(head)
        if self.kind == "cookie":
            return cookie_value(head, self._name)
        values = header_values(head, self._name.lower())
        return values[0] if values else None


class ClientSampler:
    """A share of the clients, selected by hashing their keys. The same seed selects the same clients on every node."""

    def __init__(self, spec: fault_parameters.Sample, seed: int) -> None:
        self._fraction = spec.percent / 100
        self.key = ClientKey(spec.by)
        # Each fault has its own seed, but all faults should select the same traces, so sampling by trace uses a fixed
        # seed. This does not select the same users in every experiment, because trace IDs are random.
        self._seed = 0 if self.key.kind == "trace" else seed

    def contains(self, client: str | None, connection_number: int, head: RequestHead | None = None) -> bool:
        """Return whether a connection or request is in the sample."""
        key = self.key.extract(client, connection_number, head)
        return key is not None and draw(self._seed, "sample", key) < self._fraction
