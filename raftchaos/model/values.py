"""Constrained types for the values that occur in many sections of a document, such as names and durations."""

from __future__ import annotations

import ipaddress
import re
from typing import Annotated, Final, Literal

from msgspec import Meta

from raftchaos import limits
from raftchaos.model import names
from raftchaos.model.hiding import SECRET
from raftchaos.model.part import ONE_OR_MORE, OR_DATA, Expected, Rule, Schema
from raftchaos.records.record import is_plain, pack

_DESCRIPTION: Final = 4 * 1024


def fits(value: object) -> bool:
    """Return whether a value is plain data within the size limit for variables."""
    return is_plain(value, limits.DOCUMENT_DEPTH) and len(pack(value)) <= limits.VARIABLES


Description = Annotated[str, Meta(max_length=_DESCRIPTION)]
"""Free text for human readers."""

Duration = Annotated[float, Meta(gt=0, le=limits.STEP_DURATION)]
"""A number of seconds, greater than 0 and at most a day."""

Delay = Annotated[float, Meta(ge=0, le=limits.STEP_DURATION)]
"""A number of seconds, from 0 to a day."""

WholePercent = Annotated[int, Meta(ge=1, le=100)]
"""A whole number from 1 to 100."""

NodeCount = Annotated[int, Meta(ge=1, le=limits.NODES)]
"""A number of nodes, at least 1."""


def _text(pattern: str, max_length: int) -> Schema:
    """Return the JSON schema of a string that matches a pattern as a whole and has a maximum length."""
    return Schema({"type": "string", "pattern": f"^{pattern}$", "minLength": 1, "maxLength": max_length})


Name = Annotated[str, Rule(names.is_name, names.NAME_RULE), _text(names.NAME_LETTERS, limits.NAME)]
"""A DNS label."""

PodName = Annotated[str, Rule(names.is_pod_name, names.POD_NAME_RULE), _text(names.POD_NAME_LETTERS, limits.POD_NAME)]
"""The name of a Kubernetes pod."""

ProxyName = Annotated[str, Rule(names.is_proxy_name, names.PROXY_NAME_RULE)]
"""The name of a proxy."""

StepName = Annotated[str, Rule(names.is_step_name, names.STEP_NAME_RULE), _text(r"[^/\s]([^/\n]*[^/\s])?", limits.NAME)]
"""A name that may be any short, single line of text without a slash."""

Label = Annotated[str, Rule(names.is_label, names.LABEL_RULE)]
"""The key or the value of a node's label."""

_FAULT_BODY: Final = 4 * 1024


_HOST_NAME: Final = 200  # Host names become part of file names.
_CALLED = r"(?ai)(?:[a-z0-9][-a-z0-9]*\.)*[a-z](?:[-a-z0-9]*[a-z0-9])?(?::([0-9]{1,5}))?"
_HOST_GLOB = re.compile(r"[\w.*-]+")

_TOKEN = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]{1,128}")  # RFC 9110, 5.6.2


def _is_network(text: str) -> bool:
    try:
        ipaddress.ip_network(text)
    except ValueError:
        return False
    return True


def _is_header_value(text: str) -> bool:
    """Return whether a string is safe as a header value, so that it cannot inject another header."""
    return text.isascii() and text.isprintable()


def _is_called(text: str) -> bool:
    match = re.fullmatch(_CALLED, text) if len(text) <= _HOST_NAME else None
    return match is not None and 0 < int(match[1] or 1) < 2**16


def _is_path(text: str) -> bool:
    """Return whether a glob could match the path of a request, which excludes the query."""
    return text.startswith(("/", "*")) and "?" not in text


def tells_clients_apart(text: str) -> bool:
    """Return whether a string is `clientAddress`, `connection`, `trace`, `header:NAME` or `cookie:NAME`."""
    kind, _, name = text.partition(":")
    is_header_or_cookie = kind in ("header", "cookie") and bool(_TOKEN.fullmatch(name))
    return is_header_or_cookie or text in ("clientAddress", "connection", "trace")


Probability = Annotated[float, Meta(ge=0, le=1)]
"""A probability from 0 (never) to 1 (always)."""

Percent = Annotated[float, Meta(ge=0, le=100)]
"""A percentage from 0 to 100."""

SomePercent = Annotated[float, Meta(gt=0, le=100)]
"""A percentage greater than 0 and at most 100."""

Milliseconds = Annotated[float, Meta(ge=0, le=limits.FAULT_DELAY_MS)]
"""A span of time in milliseconds, from 0 to ten minutes."""

Damage = Annotated[float, Meta(ge=0, le=limits.DAMAGE)]
"""The fraction of bytes that are corrupted."""

Traffic = Annotated[int, Meta(ge=0, le=limits.TRAFFIC_BYTES)]
"""A number of bytes."""

Direction = Literal["downstream", "upstream", "both"]
"""A direction of traffic: the service sends `downstream`, and the client sends `upstream`."""

Client = Annotated[str, Rule(tells_clients_apart, "clientAddress, connection, trace, header:NAME or cookie:NAME")]
"""The property of a connection or request by which clients are distinguished."""

Network = Annotated[
    str,
    Meta(max_length=64),
    Rule(_is_network, "an IP address or a network without host bits, such as 10.1.2.3 or 10.0.0.0/8"),
]
"""An IP address, or a network in CIDR notation without host bits."""

Token = Annotated[str, Rule(_TOKEN.fullmatch, "a name of letters, digits and hyphens")]
"""An HTTP method or header name (RFC 9110, 5.6.2)."""

Glob = Annotated[str, Meta(min_length=1, max_length=limits.MATCH_TEXT)]
"""A pattern in which `*` matches any sequence of characters, including the empty one."""

PathGlob = Annotated[Glob, Rule(_is_path, "a path that begins with / or *, without its query")]
"""A pattern for the path of a request, or for the service and method of a gRPC call."""

HostGlob = Annotated[Glob, Rule(_HOST_GLOB.fullmatch, "a host name, such as api.example.com or *.example.com")]
"""A pattern for host names."""

Called = Annotated[
    str, Rule(_is_called, "a host name, or one with a port, such as api.example.com or api.example.com:8443")
]
"""A host, with an optional port, that a client names in its TLS handshake."""

Status = Annotated[
    Annotated[int, Meta(ge=200, le=599)] | Literal["1xx", "2xx", "3xx", "4xx", "5xx"],
    Expected("a status from 200 to 599, or 1xx to 5xx"),
]
"""An HTTP status code, or a class of codes such as `5xx`."""

_FEW = Meta(min_length=1, max_length=limits.MATCH_VALUES)

Networks = Annotated[list[Network], _FEW, ONE_OR_MORE]
Tokens = Annotated[list[Token], _FEW, ONE_OR_MORE]
Globs = Annotated[list[Glob], _FEW, ONE_OR_MORE]
Paths = Annotated[list[PathGlob], _FEW, ONE_OR_MORE]
Hosts = Annotated[list[HostGlob], _FEW, ONE_OR_MORE]
Statuses = Annotated[list[Status], _FEW, ONE_OR_MORE]

HeaderValue = Annotated[str, Meta(max_length=limits.HEADER_VALUE), Rule(_is_header_value, "visible ASCII characters")]
"""The value of an HTTP header."""

SentHeaders = Annotated[dict[Token, Annotated[HeaderValue, SECRET]], Meta(max_length=limits.MATCH_VALUES)]
"""The headers of a request to a service. Their values are secret, because they may be credentials."""

MatchedTexts = Annotated[dict[Token, Annotated[Globs, SECRET]], Meta(max_length=limits.MATCH_VALUES)]
"""Patterns by header name. They are secret, because users select their own requests by their access tokens."""

Body = Annotated[str, Meta(max_length=_FAULT_BODY), OR_DATA]
"""The body of a message."""

SentBody = Annotated[Body, SECRET]
"""The body of a request to a service, which is treated as secret."""
