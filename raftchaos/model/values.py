"""Values that many parts of a document have."""

from __future__ import annotations

import ipaddress
import re
from typing import Annotated, Final, Literal

from msgspec import Meta

from raftchaos import limits
from raftchaos.model import names
from raftchaos.model.hiding import SECRET
from raftchaos.model.part import ONE_OR_MORE, OR_DATA, Expected, Rule, Schema

_DESCRIPTION: Final = 4 * 1024


Description = Annotated[str, Meta(max_length=_DESCRIPTION)]
"""Free text for people."""

Duration = Annotated[float, Meta(gt=0, le=limits.STEP_DURATION)]
"""Seconds, above 0, at most a day."""

Delay = Annotated[float, Meta(ge=0, le=limits.STEP_DURATION)]
"""Seconds, from 0 to a day."""

WholePercent = Annotated[int, Meta(ge=1, le=100)]
"""A whole number from 1 to 100."""

NodeCount = Annotated[int, Meta(ge=1, le=limits.NODES)]
"""How many nodes: at least one."""


def _text(pattern: str, longest: int) -> Schema:
    """What a schema can say of a text that a rule checks: a regular expression for all of it, and its length."""
    return Schema({"type": "string", "pattern": f"^{pattern}$", "minLength": 1, "maxLength": longest})


Name = Annotated[str, Rule(names.is_name, names.NAME_RULE), _text(names.NAME_LETTERS, limits.NAME)]
"""A DNS label."""

PodName = Annotated[str, Rule(names.is_pod_name, names.POD_NAME_RULE), _text(names.POD_NAME_LETTERS, limits.POD_NAME)]
"""The name of a pod of Kubernetes."""

ProxyName = Annotated[str, Rule(names.is_proxy_name, names.PROXY_NAME_RULE)]
"""The name of a proxy of a node."""

StepName = Annotated[str, Rule(names.is_step_name, names.STEP_NAME_RULE), _text(r"[^/\s]([^/\n]*[^/\s])?", limits.NAME)]
"""Free text in one line."""

Label = Annotated[str, Rule(names.is_label, names.LABEL_RULE)]
"""The key or the value of a label of a node."""

_FAULT_BODY: Final = 4 * 1024  # characters of the answer of an injected error


_HOST_NAME: Final = 200  # characters: files are named after it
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
    """Whether a header can hold it, and it does not begin another one."""
    return text.isascii() and text.isprintable()


def _is_called(text: str) -> bool:
    found = re.fullmatch(_CALLED, text) if len(text) <= _HOST_NAME else None
    return found is not None and 0 < int(found[1] or 1) < 2**16


def _is_path(text: str) -> bool:
    """Whether the path of a request can be like it."""
    return text.startswith(("/", "*")) and "?" not in text


def tells_clients_apart(text: str) -> bool:
    """Whether it is clientAddress, connection, trace, header:NAME or cookie:NAME."""
    kind, _, name = text.partition(":")
    named = kind in ("header", "cookie") and bool(_TOKEN.fullmatch(name))
    return named or text in ("clientAddress", "connection", "trace")


Probability = Annotated[float, Meta(ge=0, le=1)]
"""A chance from 0 (never) to 1 (always)."""

Percent = Annotated[float, Meta(ge=0, le=100)]
"""0 to 100."""

SomePercent = Annotated[float, Meta(gt=0, le=100)]
"""Above 0, at most 100."""

Milliseconds = Annotated[float, Meta(ge=0, le=limits.FAULT_DELAY_MS)]
"""A span of time in milliseconds, from 0 to ten minutes."""

Damage = Annotated[float, Meta(ge=0, le=limits.DAMAGE)]
"""Part of the bytes that are changed."""

Traffic = Annotated[int, Meta(ge=0, le=limits.TRAFFIC_BYTES)]
"""A number of bytes."""

Direction = Literal["downstream", "upstream", "both"]
"""downstream: what the service sends; upstream: what the client sends."""

Client = Annotated[str, Rule(tells_clients_apart, "clientAddress, connection, trace, header:NAME or cookie:NAME")]
"""What tells clients apart."""

Network = Annotated[
    str,
    Meta(max_length=64),
    Rule(_is_network, "an IP address or a network without host bits, as 10.1.2.3 or 10.0.0.0/8"),
]
"""An IP address, or a network in CIDR notation without host bits."""

Token = Annotated[str, Rule(_TOKEN.fullmatch, "a name of letters, digits and hyphens")]
"""A method, or the name of a header (RFC 9110, 5.6.2)."""

Glob = Annotated[str, Meta(min_length=1, max_length=limits.MATCH_TEXT)]
"""A text in which each * stands for any characters, also none."""

PathGlob = Annotated[Glob, Rule(_is_path, "a path that begins with / or *, without its query")]
"""The path of a request, or the service and method of a call."""

HostGlob = Annotated[Glob, Rule(_HOST_GLOB.fullmatch, "a host name, as api.example.com or *.example.com")]
"""The name of a host, or of several."""

Called = Annotated[str, Rule(_is_called, "a host name, or one with a port, as api.example.com or api.example.com:8443")]
"""A service that a client names in its TLS handshake."""

Status = Annotated[
    Annotated[int, Meta(ge=200, le=599)] | Literal["1xx", "2xx", "3xx", "4xx", "5xx"],
    Expected("a status from 200 to 599, or 1xx to 5xx"),
]
"""A status of a response, or a class of them."""

_FEW = Meta(min_length=1, max_length=limits.MATCH_VALUES)

Networks = Annotated[list[Network], _FEW, ONE_OR_MORE]
Tokens = Annotated[list[Token], _FEW, ONE_OR_MORE]
Globs = Annotated[list[Glob], _FEW, ONE_OR_MORE]
Paths = Annotated[list[PathGlob], _FEW, ONE_OR_MORE]
Hosts = Annotated[list[HostGlob], _FEW, ONE_OR_MORE]
Statuses = Annotated[list[Status], _FEW, ONE_OR_MORE]

HeaderValue = Annotated[str, Meta(max_length=limits.HEADER_VALUE), Rule(_is_header_value, "visible ASCII characters")]
"""What may stand behind the name of a header."""

SentHeaders = Annotated[dict[Token, Annotated[HeaderValue, SECRET]], Meta(max_length=limits.MATCH_VALUES)]
"""Headers of a request to a service: they may hold its credentials."""

MatchedTexts = Annotated[dict[Token, Annotated[Globs, SECRET]], Meta(max_length=limits.MATCH_VALUES)]
"""Headers by name with what they have to be: people find their own requests by their tokens."""

Body = Annotated[str, Meta(max_length=_FAULT_BODY), OR_DATA]
"""The body of a message."""

SentBody = Annotated[Body, SECRET]
"""That of a request to a service."""
