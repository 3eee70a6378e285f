"""The shared parameters of the proxy faults, which select the connections and requests that a fault affects.

A *matcher* (`match`) selects traffic by its properties. A *sample* selects a stable percentage of the users, and leaves
the others as a control group. `probability` then selects a random share of what remains.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Meta

from raftchaos import limits
from raftchaos.model.faults.base import FaultParameters, FaultType
from raftchaos.model.schema.base import INTERNAL, ONE_OR_MORE, UNIQUE_ITEMS, SpecModel
from raftchaos.model.schema.secrets import SECRET
from raftchaos.model.schema.values import (
    ByteCount,
    CalledHost,
    ClientKeySpec,
    Globs,
    HeaderPatterns,
    Hosts,
    HttpTokens,
    Networks,
    Paths,
    Percent,
    Probability,
    ProxyName,
    StatusPatterns,
)
from raftchaos.model.schema.violations import FieldConflict, Violation

_CONNECTION_FIELDS: Final = ("client_address", "host")


class ConnectionMatch(SpecModel):
    """Selects connections. All fields must match; a list matches if any of its values does."""

    client_address: Annotated[Networks | None, "IP address or network (CIDR) of the client, or a list of them."] = None
    host: Annotated[
        Hosts | None,
        "Host that the client names in its TLS handshake (SNI), e.g. api.example.com, or a list; * matches any "
        "characters. A connection without TLS does not match.",
    ] = None

    @property
    def needs_http(self) -> bool:
        """Whether any field is set that goes beyond the connection, so that requests must be parsed."""
        return any(getattr(self, name) is not None for name in self.__struct_fields__ if name not in _CONNECTION_FIELDS)


class BodyRange(SpecModel):
    """A range of body sizes."""

    min: Annotated[ByteCount, "At least this many bytes; default 0."] = 0
    max: Annotated[ByteCount | None, "At most this many bytes; if omitted, any."] = None


class RequestMatch(ConnectionMatch):
    """Selects requests. All fields must match; a list matches if any of its values does. `*` is a wildcard."""

    method: Annotated[HttpTokens | None, "Method of the request, e.g. GET, or a list."] = None
    path: Annotated[
        Paths | None, "Path of the request without its query, e.g. /api/*, or a list; * matches any characters."
    ] = None
    header: Annotated[
        HeaderPatterns | None,
        "Headers by name with the value that they must have, or a list; * matches any characters.",
    ] = None
    query: Annotated[
        Annotated[dict[str, Annotated[Globs, SECRET]], Meta(max_length=limits.MAX_MATCH_VALUES)] | None,
        "Parameters of the query by name with their value, or a list; * matches any characters.",
    ] = None
    body_bytes: Annotated[
        BodyRange | None,
        "Size of the request's body, {min, max}; a chunked body, whose size is not known beforehand, does not match.",
    ] = None


class HttpMatch(RequestMatch):
    """Selects requests by their own properties and by the status of their responses."""

    status: Annotated[
        StatusPatterns | None,
        "Status of the service's response, as 200 or 5xx, or a list; the service has then seen it.",
    ] = None


class Sample(SpecModel):
    """A percentage of the users. A hash keyed with the task's seed selects the same users on every node."""

    percent: Annotated[Percent, "Size of the sample, in percent, 0 to 100."]
    by: Annotated[
        ClientKeySpec,
        "What identifies a user: clientAddress (the default), connection, header:NAME, cookie:NAME, or trace: the "
        "trace id in `traceparent`, with which all faults of the same percent choose the same traces at every proxy. "
        "A request without that header or cookie is not in the sample.",
    ] = "clientAddress"

    @property
    def needs_http(self) -> bool:
        """Whether users are identified by something that only HTTP requests contain."""
        return self.by == "trace" or self.by.startswith(("header:", "cookie:"))


class ConnectionSample(Sample):
    """A percentage of the clients or connections. A hash keyed with the task's seed selects the same on every node."""

    by: Annotated[
        Literal["clientAddress", "connection"], "clientAddress (the default), or connection: drawn anew for each."
    ] = "clientAddress"


class ProxyParameters(FaultParameters):
    """The parameters of any fault that a proxy injects.

    Here, `probability`, `match` and `sample` select connections. Subclasses redeclare them to select something else.
    """

    supports_pods = True

    proxy: Annotated[
        Annotated[list[ProxyName], Meta(min_length=1, max_length=limits.MAX_PROXIES), UNIQUE_ITEMS, ONE_OR_MORE] | None,
        "Name of one of the node's proxies, or a list; if omitted, all proxies of the node.",
    ] = None
    calls: Annotated[
        CalledHost | None,
        "In pods: the fault affects their TLS calls to this HOST or HOST:PORT (default 443), e.g. api.stripe.com; "
        "if omitted, their incoming calls.",
    ] = None
    probability: Annotated[
        Probability, "Share of the connections that are affected, 0 to 1; default 1; 0 affects none."
    ] = 1.0
    match: Annotated[
        ConnectionMatch | None, "Only connections for which all fields match: {clientAddress, host}; if omitted, all."
    ] = None
    sample: Annotated[
        Sample | None,
        "Affect only a sample of the clients, the same on every node: {percent, by}; the others are counted as "
        "the control group.",
    ] = None
    # The toxiproxy API sets this, so that its toxics apply in the order of their creation.
    order: Annotated[int, INTERNAL] = 0

    @property
    def needs_issued_certificate(self) -> bool:
        """Whether the proxies must terminate TLS with certificates that the peer has issued."""
        return False

    def target_proxies(self, available: list[str]) -> list[str]:
        """Return the names of the targeted proxies. The result includes named proxies that are not `available`."""
        return list(available) if self.proxy is None else list(self.proxy)


class ConnectionFaultParameters(ProxyParameters):
    """The parameters of a fault that affects whole connections, regardless of their protocol."""

    sample: Annotated[
        ConnectionSample | None,
        "Affect only a sample of the clients, the same on every node: {percent, by}; the others are counted as "
        "the control group.",
    ] = None


class RequestSelectionParameters(ProxyParameters):
    """The parameters of a fault that selects HTTP requests."""

    probability: Annotated[
        Probability, "Share of the requests that are affected, 0 to 1; default 1; 0 affects none."
    ] = 1.0
    match: Annotated[
        RequestMatch | None,
        "Only requests for which all fields match: {clientAddress, host, method, path, header, query, bodyBytes}; "
        "if omitted, all.",
    ] = None
    sample: Annotated[
        Sample | None,
        "Affect only a sample of the users, the same on every node: {percent, by}; the others are counted as the "
        "control group.",
    ] = None


class RequestFaultParameters(RequestSelectionParameters):
    """The parameters of a fault that affects HTTP requests without waiting for the service's response."""

    name_fault: Annotated[bool, "Whether the response header Raftchaos-Fault names the fault; default false."] = False


class ResponseFaultParameters(RequestFaultParameters):
    """The parameters of a fault that can also select requests by the service's response."""

    match: Annotated[
        HttpMatch | None,
        "Only requests for which all fields match: {clientAddress, host, method, path, header, query, bodyBytes, "
        "status}; if omitted, all.",
    ] = None


class ConnectionOrRequestParameters(ResponseFaultParameters):
    """The parameters of a fault that affects connections, or single requests if an HTTP-only field is set."""

    probability: Annotated[
        Probability,
        "Share of the connections (with a matcher or sample of HTTP: of the requests) that are affected, 0 to 1; "
        "default 1; 0 affects none.",
    ] = 1.0

    def needs_http(self) -> bool:
        """Return whether the matcher or the sample requires HTTP requests to be parsed."""
        return (self.match is not None and self.match.needs_http) or (
            self.sample is not None and self.sample.needs_http
        )

    def validate(self) -> Violation | None:
        if self.name_fault and not self.needs_http():
            return FieldConflict("nameFault together with a matcher of HTTP, as match: {path: /*}")
        return None


class ProxyFaultType(FaultType, frozen=True, kw_only=True):
    """The catalog entry of a fault that a proxy injects."""

    parameters: type[ProxyParameters]
    protocol: Literal["tcp", "http"]
    kind: Literal["continuous"] = "continuous"
    needs: tuple[str, ...] = ("proxy",)
    revert_seconds: float = 0.5
