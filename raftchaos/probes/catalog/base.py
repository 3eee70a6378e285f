"""The value types and base classes that all probe types share, and `ProbeType`, their catalog entry.

A *polled* probe runs its own check at an interval, instead of evaluating existing traffic.
"""

import ipaddress
import re
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from enum import Enum, auto
from typing import Annotated, Any, Final, NamedTuple, Protocol, get_args, get_origin
from urllib.parse import urlsplit

from msgspec import Meta
lazy from yarl import URL

from raftchaos.common import limits
from raftchaos.common.errors import UsageError
from raftchaos.common.network.address import parse_address
from raftchaos.common.schema.base import Constraint, ErrorMessage, SpecModel, Validator, document_fields
from raftchaos.common.schema.safe_regex import validate_regex
from raftchaos.common.schema.secrets import SECRET_OR_NAME, SECRET_URL
from raftchaos.common.schema.values import HeaderValue, HttpToken
from raftchaos.common.schema.violations import FieldConflict, InvalidValue, Violation
lazy from raftchaos.measurements.probe_failures import ProbeFailure

Share = Annotated[float, Meta(gt=0, lt=1)]
"""A fraction strictly between 0 and 1."""

Latency = Annotated[float, Meta(gt=0, le=limits.MAX_FAULT_DELAY_MS)]
"""A duration in milliseconds, above 0 and at most ten minutes."""


def is_url(text: str) -> bool:
    """Return whether the text is an HTTP or HTTPS URL with a host."""
    try:
        parts = urlsplit(text)
        port = parts.port
    except ValueError:
        return False
    return parts.scheme in ("http", "https") and bool(parts.hostname) and port != 0 and not re.search(r"\s", text)


def _is_address(text: str) -> bool:
    try:
        parse_address(text)
    except UsageError:
        return False
    return True


def _validate_regex(text: str) -> Violation | None:
    problem = validate_regex(text)
    return InvalidValue(f"an RE2 regular expression ({problem})") if problem else None


def _is_absolute_path(text: str) -> bool:
    return text.startswith("/") and text.isprintable() and ".." not in text.split("/")


class ConnectsTo(NamedTuple):
    """An annotation for types whose values name a host that a peer will connect to.

    `find_hosts` collects these hosts, so that the connections to them can be authorized.
    """

    extract_host: Callable[[str], str]
    """A function that takes a value and returns the host in it."""


def find_hosts(annotation: Any, value: Any) -> Iterator[str]:
    """Yield the host from every value whose type is annotated with `ConnectsTo`, searching nested values too.

    Args:
        annotation: The declared type of the value.
        value: The value as plain data, in the form that documents use.
    """
    if value is None:
        return
    type_arguments = get_args(annotation)
    if marker := next((argument for argument in type_arguments if isinstance(argument, ConnectsTo)), None):
        yield marker.extract_host(value)
    elif isinstance(annotation, type) and issubclass(annotation, SpecModel) and isinstance(value, Mapping):
        for field in document_fields(annotation):
            yield from find_hosts(field.type, value.get(field.key))
    elif get_origin(annotation) in (list, dict):
        if isinstance(value, Mapping | list):
            elements = value.values() if isinstance(value, Mapping) else value
            for element in elements:
                yield from find_hosts(type_arguments[-1], element)
    else:
        for argument in type_arguments:
            yield from find_hosts(argument, value)


def _host_of_url(url: str) -> str:
    # Parse the URL with yarl, as peers do when they connect, so that the authorized host is the one they connect to.
    return URL(url).raw_host or ""


CONNECTS_TO_URL: Final = ConnectsTo(_host_of_url)

Text = Annotated[str, Meta(min_length=1, max_length=limits.MAX_PROBE_TEXT_LENGTH)]

Url = Annotated[
    str,
    Meta(max_length=limits.MAX_PROBE_TEXT_LENGTH),
    Constraint(is_url, "a URL, such as http://HOST:PORT or https://HOST/PATH"),
    SECRET_URL,
    CONNECTS_TO_URL,
]
"""An HTTP or HTTPS URL."""

Address = Annotated[
    str,
    Constraint(_is_address, "HOST:PORT, such as redis.example:6379 or [::1]:6379"),
    ConnectsTo(lambda text: parse_address(text)[0]),
]
"""The HOST:PORT address of a service."""

Regex = Annotated[Text, Validator(_validate_regex)]
"""A regular expression that may match anywhere in a text."""

FilePath = Annotated[
    str, Meta(max_length=limits.MAX_PATH_LENGTH), Constraint(_is_absolute_path, "an absolute path without ..")
]
"""The absolute path of a file on the node that runs the probe."""


SECRET_NAME: Final = re.compile(r"[A-Za-z0-9_-][A-Za-z0-9._-]{0,62}")


class SecretReference(SpecModel):
    """A reference to a secret file on the node that runs the probe. The secret never reaches the cluster or its log."""

    value_from: Annotated[
        str,
        Constraint(SECRET_NAME.fullmatch, "the name of a file"),
        "Name of the secret file. The peer has a folder of secrets for each host, and reads the file from the folder "
        "of the request's host. For plain HTTP, which is allowed only on loopback, the folder is named HOST:PORT.",
    ]


ProbeHeaders = Annotated[
    dict[
        HttpToken,
        Annotated[
            HeaderValue | SecretReference,
            ErrorMessage("visible ASCII characters, or {valueFrom: NAME}"),
            SECRET_OR_NAME,
        ],
    ],
    Meta(max_length=limits.MAX_MATCH_VALUES),
]
"""The headers of a probe's request. A value may be a credential or a reference to one."""


def is_loopback_host(host: str) -> bool:
    """Return whether the host of a URL is `localhost` or a loopback address."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def validate_secret_transport(
    url: str, header_names: Iterable[str], *, verify: bool, proxy_url: str | None
) -> Violation | None:
    """Check that a secret in a request can reach only the host of the URL.

    That is certain for HTTPS with a verified certificate, and for a direct connection to this machine.
    """
    # With plain HTTP, no certificate identifies the server, and the author of an experiment may be able to listen on
    # another port. `raftchaos.probes.runtime.secret_files` therefore also ties such a secret to its port.
    if any(name.lower() == "host" for name in header_names):
        return FieldConflict("no Host header together with a secret, which may be sent only to the host of the URL")
    parts = urlsplit(url)
    if parts.scheme == "http" and is_loopback_host(parts.hostname or ""):
        return None if proxy_url is None else FieldConflict("no proxyUrl when sending a secret over plain HTTP")
    if parts.scheme != "https" or not verify:
        return FieldConflict(
            "https and verify: true when sending a secret, or http on 127.0.0.1 or localhost; otherwise another "
            "server could pose as the host"
        )
    return None


class WebParameters(SpecModel):
    """The parameters of any probe that sends HTTP requests."""

    url: Annotated[Url, "URL, such as http://shop.example:8080/health; HTTP redirects are not followed."]
    headers: Annotated[
        ProbeHeaders | None,
        "Request headers, by name. A value may be `{valueFrom: NAME}`, which refers to a secret on the peer that runs "
        "the probe.",
    ] = None
    ca_file: Annotated[
        FilePath | None,
        "PEM file with the CA certificates to trust instead of the system's. The file is on the node that runs the "
        "probe.",
    ] = None
    verify: Annotated[bool, "Whether the server's certificate is verified; default true."] = True
    proxy_url: Annotated[
        Url | None,
        "HTTP proxy through which to reach the server, such as http://proxy.example:3128. The proxy resolves the "
        "server's name.",
    ] = None

    def secret_names(self) -> set[str]:
        """Return the names of the secret files that the requests refer to."""
        return {value.value_from for value in (self.headers or {}).values() if isinstance(value, SecretReference)}

    def validate(self) -> Violation | None:
        if self.ca_file is not None and not self.verify:
            return FieldConflict("caFile or verify: false, not both")
        if not self.secret_names():
            return None
        return validate_secret_transport(self.url, self.headers or {}, verify=self.verify, proxy_url=self.proxy_url)


class MonitoringServerParameters(WebParameters):
    """The parameters of a probe that queries a monitoring server. The probe may reach only that server's API."""

    def validate(self) -> Violation | None:
        if violation := super().validate():
            return violation
        # A ? or # would turn the appended API path into a query or fragment, so the request could go to any path.
        if "?" in self.url or "#" in self.url:
            return InvalidValue("a url without ? and #: the path and query of the request are appended to it")
        return None


DEFAULT_ERROR_SHARE: Final = 0.05
"""The default share of the time during which a probe may fail."""


class PolledExpected(SpecModel):
    """The expectations that all polled probes share."""

    max_error_rate: Annotated[
        Share,
        "Maximum share of the time during which the probe may fail, above 0 and below 1; default 0.05. One burst of "
        "failures of up to `maxOutageSeconds` is not counted.",
    ] = DEFAULT_ERROR_SHARE


class TextExpected(SpecModel):
    """The expected content of a text."""

    contains: Annotated[Text | None, "A string that the text must contain."] = None
    matches: Annotated[
        Regex | None,
        "Regular expression (RE2) that must match somewhere in the text. Prefix it with (?i) to ignore case.",
    ] = None


class EvidenceSource(Enum):
    """Where a probe learns how the service is doing."""

    REQUEST = auto()
    """The probe sends requests to the `url` or `address` in its parameters, and judges nothing but their results.

    A task then passes only if its faults reached these requests, and reports show them as the clients' traffic.
    """
    MONITORING = auto()
    """The probe asks a monitoring server, so it may show a fault only long after that has begun or ended."""
    OWN_MEASUREMENTS = auto()
    """The probe evaluates what raftchaos measures anyway. It makes no check, so it has no prober."""
    INSPECTION = auto()
    """The probe looks at the service in any other way, such as through a file, a command or the list of pods."""


class SampleKind(Enum):
    """What a probe reports to the leader, which evaluates each kind in its own way."""

    CHECK = auto()
    """The result of one check, which describes the present."""
    METRIC = auto()
    """The value of a query, which describes an earlier period. Most checks repeat the previous sample."""
    ALERT = auto()
    """The state of alerts, which may be pending before they fire."""
    TRAFFIC = auto()
    """The counts of one second's requests."""
    SERVICE_ACTIVITY = auto()
    """What a service did in one second. It is compared with the time before the first fault."""


# There is no method for UDP, because the sandbox gets only connected TCP sockets.
class Network(Protocol):
    """The I/O of a `Check`. It works in the sandbox, obeys the peer's address policy, and ends at the probe's timeout.

    If the service cannot be reached, each method raises an error that becomes the result. A check need not catch it.
    """

    async def resolve(self, host: str) -> list[str]:
        """Return the IP addresses of a host name."""
        ...

    async def time_connection(self, address: str) -> float:
        """Open a TCP connection to HOST:PORT, see that it stays open, and return the milliseconds that it took to open.

        This ends the probe's timeout, so it must be the last operation of a check.
        """
        ...

    async def exchange(self, address: str, request: bytes, *, until: bytes) -> bytes:
        """Send bytes to HOST:PORT on a new TCP connection, and read until the answer contains `until` or ends.

        Pass the terminator of any answer, such as a line break, rather than the expected text. An answer that neither
        contains it nor ends counts as no response.
        """
        ...


type Check = Callable[[Any, Any, Network], Awaitable[ProbeFailure | None]]
"""A function that checks a service once. It takes the parameters, the expectation and the network.

It returns one of `raftchaos.measurements.probe_failures`, or None if the check passed.
"""

_SpecModelClass = type[SpecModel]


class ProbeType(NamedTuple):
    """An entry in the catalog of probes. Other code decides how to treat a probe by these traits, not by its name."""

    type: str
    # This trait has no default, because it decides whether a task passes only if its faults reached the probe's
    # requests, and whether the probe needs a user's permission.
    source: EvidenceSource
    parameters: _SpecModelClass
    """The class that describes what the probe checks."""
    expect: _SpecModelClass
    """The class that describes the expected result."""
    summary: str
    example: Mapping[str, Any]
    """The `parameters` and `expect` of a valid probe."""
    found_description: str | None = None
    """A description of the numeric result that the probe exposes, or None if it exposes none.

    The condition of an experiment's step can read that result as `probes.NAME.lastValue`.
    """
    check: Check | None = None
    """The check of a simple type. Any other type that makes checks has a module in `raftchaos.probes.probers`."""
    samples: SampleKind = SampleKind.CHECK
    is_safeguard: bool = False
    """Whether the probe protects the node, and says nothing about the service."""
    only_reads: Callable[[Mapping[str, Any]], bool] = lambda parameters: False
    """A function that tells from the parameters whether a check changes nothing, so that extra checks are harmless."""
    warning: Callable[[Mapping[str, Any], Mapping[str, Any]], str | None] = lambda parameters, expect: None
    """A function that says why a probe would miss a broken service, if so. It takes `parameters` and `expect`."""

    @property
    def contacts_workloads(self) -> bool:
        """Whether the probe does more than read data that monitoring or raftchaos has already collected."""
        return self.source in (EvidenceSource.REQUEST, EvidenceSource.INSPECTION)


UNSUPPORTED_PROBE: Final = ProbeType(
    type="unsupported",
    source=EvidenceSource.INSPECTION,
    parameters=SpecModel,
    expect=SpecModel,
    summary="a probe that requires a newer release",
    example={},
)
"""The traits of a type that this release does not know. Such a probe might do anything, and proves nothing."""
