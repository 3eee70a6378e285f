"""Constrained types for the values that occur in many sections of a document: names, durations, HTTP matchers."""

import ipaddress
import re
from typing import Annotated, Final, Literal

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.records.record import is_plain, pack
from raftchaos.common.schema import names
from raftchaos.common.schema.base import ONE_OR_MORE, TEXT_OR_JSON, Constraint, ErrorMessage, SchemaOverride
from raftchaos.common.schema.secrets import SECRET

MAX_MATCH_LENGTH: Final = 256
"""The maximum length of one pattern in a matcher, which selects the requests that a fault affects."""
_MAX_DESCRIPTION_CHARS: Final = 4 * 1024
MAX_BODY_CHARS: Final = 4 * 1024
_MAX_HOST_NAME_CHARS: Final = 200  # Limited because host names become part of file names.
_HOST_AND_PORT = r"(?ai)(?:[a-z0-9][-a-z0-9]*\.)*[a-z](?:[-a-z0-9]*[a-z0-9])?(?::([0-9]{1,5}))?"
_ADDRESS_AND_PORT = re.compile(r"(?:([0-9.]+)|\[([0-9A-Fa-f]*:[0-9A-Fa-f:]+)\]):([0-9]{1,5})")
_LIKE_HOST_AND_PORT = re.compile(r"(?:[\w.-]+|\[.*\]):[0-9]+")
_HOST_GLOB = re.compile(r"[\w.*-]+")
_TOKEN = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]{1,128}")  # RFC 9110, 5.6.2


def fits_variable_limit(value: object) -> bool:
    """Return whether a value is JSON-compatible and within the depth and size limits for an experiment's variables."""
    return is_plain(value, limits.MAX_DOCUMENT_DEPTH) and len(pack(value)) <= limits.MAX_VARIABLES_SIZE


Description = Annotated[str, Meta(max_length=_MAX_DESCRIPTION_CHARS)]
"""Free text for human readers."""

Duration = Annotated[float, Meta(gt=0, le=limits.MAX_STEP_DURATION)]
"""A number of seconds, greater than 0 and at most a day."""

Delay = Annotated[float, Meta(ge=0, le=limits.MAX_STEP_DURATION)]
"""A number of seconds, from 0 to a day."""

WholePercent = Annotated[int, Meta(ge=1, le=100)]
"""A whole number from 1 to 100."""

NodeCount = Annotated[int, Meta(ge=1, le=limits.MAX_NODES)]
"""A number of nodes, at least 1."""


def _string_schema(pattern: str, max_length: int) -> SchemaOverride:
    """Return the JSON schema of a string that fully matches `pattern` and has at most `max_length` characters."""
    return SchemaOverride({"type": "string", "pattern": f"^{pattern}$", "minLength": 1, "maxLength": max_length})


Name = Annotated[
    str, Constraint(names.is_name, names.NAME_RULE), _string_schema(names.NAME_PATTERN, limits.MAX_NAME_LENGTH)
]
"""A DNS label."""

PodName = Annotated[
    str,
    Constraint(names.is_pod_name, names.POD_NAME_RULE),
    _string_schema(names.POD_NAME_PATTERN, limits.MAX_POD_NAME_LENGTH),
]
"""The name of a Kubernetes pod."""

ProxyName = Annotated[str, Constraint(names.is_proxy_name, names.PROXY_NAME_RULE)]
"""The name of a proxy."""

StepName = Annotated[
    str,
    Constraint(names.is_step_name, names.STEP_NAME_RULE),
    _string_schema(r"[^/\s]([^/\n]*[^/\s])?", limits.MAX_NAME_LENGTH),
]
"""A name that may be any short, single line of text without a slash."""

Label = Annotated[str, Constraint(names.is_label, names.LABEL_RULE)]
"""The key or the value of a node's label."""


def _is_network(text: str) -> bool:
    try:
        ipaddress.ip_network(text)
    except ValueError:
        return False
    return True


def _is_header_value(text: str) -> bool:
    """Return whether a string is safe as a header value, so that it cannot inject another header."""
    return text.isascii() and text.isprintable()


def _is_dependency(text: str) -> bool:
    return _is_called_host(text) if _LIKE_HOST_AND_PORT.fullmatch(text) else text.isprintable()


def _is_called_host(text: str) -> bool:
    """Return whether a text is a host name with an optional port, or an IP address with a port."""
    if address := _ADDRESS_AND_PORT.fullmatch(text):
        try:
            ipaddress.ip_address(address[1] or address[2])
        except ValueError:
            return False
        return 0 < int(address[3]) < 2**16
    match = re.fullmatch(_HOST_AND_PORT, text) if len(text) <= _MAX_HOST_NAME_CHARS else None
    return match is not None and 0 < int(match[1] or 1) < 2**16


def _is_path_glob(text: str) -> bool:
    """Return whether a glob could match the path of a request. Paths are matched without their query string."""
    return text.startswith(("/", "*")) and "?" not in text


def is_client_key(text: str) -> bool:
    """Return whether a string is a valid client key, which says how to tell clients apart.

    The valid keys are `clientAddress`, `connection`, `trace`, `header:NAME` and `cookie:NAME`.
    """
    kind, _, name = text.partition(":")
    is_header_or_cookie = kind in ("header", "cookie") and bool(_TOKEN.fullmatch(name))
    return is_header_or_cookie or text in ("clientAddress", "connection", "trace")


Probability = Annotated[float, Meta(ge=0, le=1)]
"""A probability from 0 (never) to 1 (always)."""

Percent = Annotated[float, Meta(ge=0, le=100)]
"""A percentage from 0 to 100."""

PositivePercent = Annotated[float, Meta(gt=0, le=100)]
"""A percentage greater than 0 and at most 100."""

Milliseconds = Annotated[float, Meta(ge=0, le=limits.MAX_FAULT_DELAY_MS)]
"""A span of time in milliseconds, from 0 to ten minutes."""

CorruptionRate = Annotated[float, Meta(ge=0, le=limits.MAX_CORRUPTION_RATIO)]
"""The fraction of bytes that are corrupted."""

ByteCount = Annotated[int, Meta(ge=0, le=limits.MAX_TRAFFIC_BYTES)]
"""A number of bytes."""

Direction = Literal["downstream", "upstream", "both"]
"""A direction of traffic: `downstream` is from the service to the client, and `upstream` is the reverse."""

ClientKeySpec = Annotated[
    str, Constraint(is_client_key, "clientAddress, connection, trace, header:NAME or cookie:NAME")
]
"""The property of a connection or request by which clients are distinguished."""

Network = Annotated[
    str,
    Meta(max_length=64),
    Constraint(_is_network, "an IP address or a network without host bits, such as 10.1.2.3 or 10.0.0.0/8"),
]
"""An IP address, or a network in CIDR notation without host bits."""

HttpToken = Annotated[str, Constraint(_TOKEN.fullmatch, "a name of letters, digits and hyphens")]
"""An HTTP method or header name (RFC 9110, 5.6.2)."""

Glob = Annotated[str, Meta(min_length=1, max_length=MAX_MATCH_LENGTH)]
"""A pattern in which `*` matches any sequence of characters, including the empty one."""

PathGlob = Annotated[Glob, Constraint(_is_path_glob, "a path that begins with / or *, without its query")]
"""A pattern for the path of a request, or for the service and method of a gRPC call."""

HostGlob = Annotated[Glob, Constraint(_HOST_GLOB.fullmatch, "a host name, such as api.example.com or *.example.com")]
"""A pattern for host names."""

CalledHost = Annotated[
    str,
    Constraint(_is_called_host, "a host name or HOST:PORT, such as api.example.com, 10.0.0.7:8443 or [fd00::7]:8443"),
]
"""The host that a client calls. A name may go without a port."""

ServiceName = Annotated[
    str,
    Meta(min_length=1, max_length=_MAX_HOST_NAME_CHARS),
    Constraint(str.isprintable, "a name that `raftchaos discover` prints"),
]
"""The name of a running service: its systemd unit, Compose service, Kubernetes workload or program."""

DependencyName = Annotated[
    ServiceName, Constraint(_is_dependency, "a name that `raftchaos discover` prints, or HOST:PORT")
]
"""The name of a running service that others call, or its address."""

DependencyParameter = Annotated[
    DependencyName | None,
    "The service whose incoming calls from `service` are affected, as `raftchaos discover` names it, on any node. It "
    "is followed to new addresses.",
]
"""The parameter `dependency` of network faults and proxy faults."""

StatusPattern = Annotated[
    Annotated[int, Meta(ge=200, le=599)] | Literal["1xx", "2xx", "3xx", "4xx", "5xx"],
    ErrorMessage("a status from 200 to 599, or 1xx to 5xx"),
]
"""An HTTP status code, or a class of codes such as `5xx`."""

_MATCH_LIST_LENGTH = Meta(min_length=1, max_length=limits.MAX_MATCH_VALUES)

Networks = Annotated[list[Network], _MATCH_LIST_LENGTH, ONE_OR_MORE]
HttpTokens = Annotated[list[HttpToken], _MATCH_LIST_LENGTH, ONE_OR_MORE]
Globs = Annotated[list[Glob], _MATCH_LIST_LENGTH, ONE_OR_MORE]
Paths = Annotated[list[PathGlob], _MATCH_LIST_LENGTH, ONE_OR_MORE]
Hosts = Annotated[list[HostGlob], _MATCH_LIST_LENGTH, ONE_OR_MORE]
StatusPatterns = Annotated[list[StatusPattern], _MATCH_LIST_LENGTH, ONE_OR_MORE]

HeaderValue = Annotated[
    str, Meta(max_length=limits.MAX_HEADER_LENGTH), Constraint(_is_header_value, "visible ASCII characters")
]
"""The value of an HTTP header."""

HeaderPatterns = Annotated[dict[HttpToken, Annotated[Globs, SECRET]], Meta(max_length=limits.MAX_MATCH_VALUES)]
"""Glob patterns for header values, by header name.

The patterns are secret, because users may select their own requests by matching an access token.
"""

Body = Annotated[str, Meta(max_length=MAX_BODY_CHARS), TEXT_OR_JSON]
"""The body of a message."""

RequestBody = Annotated[Body, SECRET]
"""The body of a request to a service, which is treated as secret."""
