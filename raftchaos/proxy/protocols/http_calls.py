"""Describes the requests of HTTP/1.1, HTTP/2 and gRPC as calls."""

import re
from typing import Final

from raftchaos.proxy.calls.call import ActiveCall, CallDescription
from raftchaos.proxy.measurement.counters import endpoint_of
from raftchaos.proxy.results.calls import CallKind, CallProtocol
from raftchaos.proxy.toxics.call_tracker import CallTracker
from raftchaos.proxy.wire.http1 import RequestHead, path_of

SAFE_METHODS: Final = frozenset({"GET", "HEAD", "OPTIONS", "TRACE", "QUERY", "PROPFIND", "REPORT", "SEARCH"})
_IDEMPOTENT_METHODS: Final = SAFE_METHODS | {"PUT", "DELETE"}  # RFC 9110, 9.2.2
_IDEMPOTENCY_HEADER: Final = re.compile(
    rb".*idempoten.*|paypal-request-id|repeatability-request-id|x-amzn-client-token", re.IGNORECASE
)
"""The names under which APIs accept an idempotency key. Most use `Idempotency-Key`, with or without a prefix."""
_WORD_SEGMENT: Final = re.compile(r"(?:[A-Za-z_.$:~-]{0,40}|v\d{1,2}(?:\.\d{1,2})?(?:[a-z]+\d?)?|oauth2)")
"""A path segment that is a word or a version. Any other segment is taken for a value, and may be a secret."""
_MIN_TOKEN_LENGTH: Final = 16
_MAX_CAPITALS_SHARE: Final = 0.3
"""About half of the letters of a random token are capitals, and far fewer in a name such as `getUserProfileById`."""

_GRPC_METHOD: Final = re.compile(r"/([\w.]{1,150}/(\w{1,100}))", re.ASCII)
# The verbs follow the naming conventions for standard methods (https://google.aip.dev/130).
_GRPC_READ_VERB: Final = re.compile(r"(?:Batch)?(?:Get|List|Search|Check)(?![a-z])")
_GRPC_CREATE_VERB: Final = re.compile(r"(?:Batch)?(?:Create|Add|Insert)(?![a-z])")


def begin_http_call(calls: CallTracker, head: RequestHead, protocol: CallProtocol, now: float) -> ActiveCall | None:
    """Start the call for a request. The caller adds the request's body to the call's content."""
    idempotency_key = b""
    host = b""
    for name, value in head.headers:
        if name.lower() == b"user-agent":
            calls.client_library = value
        elif name.lower() in (b"host", b":authority"):
            host = value.lower()
        elif _IDEMPOTENCY_HEADER.fullmatch(name):
            idempotency_key = value
    path = path_of(head)
    if protocol is CallProtocol.GRPC and (grpc_method := _GRPC_METHOD.fullmatch(path)):
        call_name = grpc_method[1]
        kind = _grpc_kind(grpc_method[2])
        is_idempotent = kind is CallKind.READ
    else:
        call_name = http_call_name(head.method, path)
        kind = _http_kind(head)
        is_idempotent = head.method in _IDEMPOTENT_METHODS
    description = CallDescription(protocol, call_name, kind, is_idempotent, idempotency_key=idempotency_key, head=head)
    call = calls.begin(description, now, b"%s %s\n" % (head.method.encode(), head.target))
    if call is not None and calls.is_recorded and kind in (CallKind.WRITE, CallKind.UNKNOWN):
        call.destinations = [host + head.target.partition(b"?")[0]]
        call.reads_recipient = True
    return call


def http_call_name(method: str, path: str) -> str:
    """Return a name such as `GET /users/*`, in which `*` replaces each path segment that looks like a value."""
    printable_method, _, endpoint = endpoint_of(method, path).partition(" ")
    segments = [segment if _is_word(segment) else "*" for segment in endpoint.split("/")]
    return f"{printable_method} {'/'.join(segments)}"


def _is_word(segment: str) -> bool:
    if not _WORD_SEGMENT.fullmatch(segment):
        return False
    return len(segment) < _MIN_TOKEN_LENGTH or sum(map(str.isupper, segment)) <= _MAX_CAPITALS_SHARE * len(segment)


def _http_kind(head: RequestHead) -> CallKind:
    if head.upgrade and head.method in ("GET", "CONNECT") and not _offers_http2(head):
        return CallKind.HANDSHAKE
    return CallKind.READ if head.method in SAFE_METHODS else CallKind.WRITE


def _offers_http2(head: RequestHead) -> bool:
    """Return whether the request offers an upgrade to HTTP/2, which Java's client adds to ordinary requests."""
    return any(name.lower() == b"upgrade" and value == b"h2c" for name, value in head.headers)


def _grpc_kind(method: str) -> CallKind:
    if _GRPC_READ_VERB.match(method):
        return CallKind.READ
    return CallKind.WRITE if _GRPC_CREATE_VERB.match(method) else CallKind.UNKNOWN
