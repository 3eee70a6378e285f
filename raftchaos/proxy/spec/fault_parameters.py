"""The shared parameters of the proxy faults, which select the connections and requests that a fault affects.

A *matcher* (`match`) selects traffic by its properties. A `sample` selects a stable percentage of the users, and leaves
the others as a control group. `probability` then selects a random share of the traffic that both have selected. `call`
narrows a fault down to single calls, such as the second COMMIT, in any protocol.
"""

from typing import Annotated, Final, Literal

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.records.record import MAX_INT64
from raftchaos.common.schema.base import INTERNAL, ONE_OR_MORE, UNIQUE_ITEMS, SpecModel
from raftchaos.common.schema.fault_type import FaultParameters, FaultType, Storage
from raftchaos.common.schema.secrets import SECRET
from raftchaos.common.schema.values import (
    ByteCount,
    CalledHost,
    ClientKeySpec,
    DependencyParameter,
    Globs,
    HeaderPatterns,
    Hosts,
    HttpTokens,
    Networks,
    Paths,
    Percent,
    Probability,
    ProxyName,
    ServiceName,
    StatusPatterns,
)
from raftchaos.common.schema.violations import FieldConflict, Violation
from raftchaos.proxy.results.calls import CONNECT_CALL

_CONNECTION_FIELDS: Final = ("client_address", "host")


class ConnectionMatch(SpecModel):
    """Selects connections. All fields must match; a list matches if any of its values does."""

    client_address: Annotated[Networks | None, "IP address or network (CIDR) of the client, or a list of them."] = None
    host: Annotated[
        Hosts | None,
        "Host name that the client sends in its TLS handshake (SNI), such as api.example.com, or a list; * matches "
        "any characters. A connection without TLS does not match.",
    ] = None

    @property
    def needs_http(self) -> bool:
        """Whether a request-level field, such as `path`, is set, so that requests must be parsed."""
        return any(getattr(self, name) is not None for name in self.__struct_fields__ if name not in _CONNECTION_FIELDS)


class BodyRange(SpecModel):
    """A range of body sizes."""

    min: Annotated[ByteCount, "Minimum size, in bytes; default 0."] = 0
    max: Annotated[ByteCount | None, "Maximum size, in bytes; if omitted, there is no limit."] = None


class RequestMatch(ConnectionMatch):
    """Selects requests. All fields must match; a list matches if any of its values does. `*` is a wildcard."""

    method: Annotated[HttpTokens | None, "Request method, such as GET, or a list."] = None
    path: Annotated[
        Paths | None, "Request path without the query string, such as /api/*, or a list; * matches any characters."
    ] = None
    header: Annotated[
        HeaderPatterns | None,
        "Header names, each with its required value or a list of allowed values; * matches any characters.",
    ] = None
    query: Annotated[
        Annotated[dict[str, Annotated[Globs, SECRET]], Meta(max_length=limits.MAX_MATCH_VALUES)] | None,
        "Query parameter names, each with its required value or a list of allowed values; * matches any characters.",
    ] = None
    body_bytes: Annotated[
        BodyRange | None,
        "Size range of the request body: {min, max}. A chunked body never matches, because its size is not known in "
        "advance.",
    ] = None


class HttpMatch(RequestMatch):
    """Selects requests by their own properties and by the status of their responses."""

    status: Annotated[
        StatusPatterns | None,
        "Status of the service's response, such as 200 or 5xx, or a list. With this field, the request reaches the "
        "service before the fault applies.",
    ] = None


class Sample(SpecModel):
    """A percentage of the users. A hash keyed with the task's seed selects the same users on every node."""

    percent: Annotated[Percent, "Size of the sample, in percent, 0 to 100."]
    by: Annotated[
        ClientKeySpec,
        "How users are identified: clientAddress (the default), connection, header:NAME, cookie:NAME, or trace. With "
        "trace, the trace ID in `traceparent` is used, so all faults with the same percent select the same traces at "
        "every proxy. A request that lacks the header or cookie is not in the sample.",
    ] = "clientAddress"

    @property
    def needs_http(self) -> bool:
        """Whether users are identified by something that only HTTP requests contain."""
        return self.by == "trace" or self.by.startswith(("header:", "cookie:"))


class ConnectionSample(Sample):
    """A percentage of the clients or connections.

    A hash keyed with the task's seed selects the same ones on every node.
    """

    by: Annotated[
        Literal["clientAddress", "connection"],
        "What is sampled: clientAddress (the default) selects whole clients; connection selects each connection "
        "independently.",
    ] = "clientAddress"


_CallNumber = Annotated[int, Meta(ge=1, le=MAX_INT64)]


class CallSelection(SpecModel):
    """Selects calls by their names and their order. Each proxy counts over all its connections, from the injection."""

    name: Annotated[
        Globs | None,
        "Name of the call, such as COMMIT, SELECT users, GET (Redis) or POST /charges, or a list; if omitted, any "
        "call. Case is ignored. A * matches any characters, or one segment if it stands alone in a path. The name "
        "connect selects new connections as a whole.",
    ] = None
    after: Annotated[
        Globs | None, "Name of the previous call on the same connection, or a list; if omitted, any or none."
    ] = None
    number: Annotated[_CallNumber, "Position of the first affected call among the matching calls; default 1."] = 1
    count: Annotated[
        _CallNumber | None, "Number of consecutive matching calls that are affected; if omitted, all from `number` on."
    ] = None

    @property
    def is_connect(self) -> bool:
        """Whether new connections are selected, rather than the calls that they carry."""
        return any(name.lower() == CONNECT_CALL for name in self.name or ())

    def validate(self) -> Violation | None:
        if self.is_connect and (len(self.name or ()) > 1 or self.after is not None):
            return FieldConflict("the name connect on its own, without other names and without after")
        return None


class ProxyParameters(FaultParameters):
    """The parameters of any fault that a proxy injects.

    In this class, `probability`, `match` and `sample` select connections. Subclasses redeclare them to select requests
    or messages instead.
    """

    supports_pods = True
    allows_default_pods = True

    proxy: Annotated[
        Annotated[list[ProxyName], Meta(min_length=1, max_length=limits.MAX_PROXIES), UNIQUE_ITEMS, ONE_OR_MORE] | None,
        "Name of one of the node's proxies, or a list; if omitted, all proxies of the node.",
    ] = None
    service: Annotated[
        ServiceName | None,
        "The service whose calls to `dependency` or `externalHost` are affected, as `raftchaos discover` names it; if "
        "omitted, the targeted pods, or else every program on the node but the peer.",
    ] = None
    dependency: DependencyParameter = None
    external_host: Annotated[
        CalledHost | None,
        "Alternative to `dependency`: the called HOST or HOST:PORT, such as api.stripe.com (the port defaults to 443). "
        "If both are omitted, the fault affects the node's proxies, or the incoming calls of the targeted pods.",
    ] = None
    speaks_http: Annotated[
        bool | None,
        "Whether the intercepted calls are known to be HTTP or HTTPS. Their connections may then be closed without "
        "`safety.allow`. If they turn out to be something else, the interception ends.",
    ] = None
    probability: Annotated[
        Probability, "Share of the connections that are affected, 0 to 1; default 1; 0 affects none."
    ] = 1.0
    match: Annotated[
        ConnectionMatch | None,
        "Affects only connections that match all given fields: {clientAddress, host}; if omitted, all connections.",
    ] = None
    sample: Annotated[
        Sample | None,
        "Affects only a sample of the clients: {percent, by}. The sample is the same on every node, and the other "
        "clients form the control group.",
    ] = None
    call: Annotated[
        CallSelection | None,
        "Affects only the selected calls, such as HTTP requests, Redis commands or SQL statements: {name, after, "
        "number, count}. `{}` selects every call. With `call`, `probability` is a share of the selected calls.",
    ] = None
    # The position of this fault among the faults of a proxy. The toxiproxy-compatible API sets it, so that faults
    # created through that API apply in the order of their creation.
    order: Annotated[int, INTERNAL] = 0

    @property
    def selects_connection_attempts(self) -> bool:
        """Whether the parameter `call` counts new connections, rather than the calls that they carry."""
        return self.call is not None and self.call.is_connect

    @property
    def needs_issued_certificate(self) -> bool:
        """Whether the proxies must terminate TLS with certificates that raftchaos itself has issued."""
        return False

    def target_proxies(self, available: list[str]) -> list[str]:
        """Return the names of the targeted proxies.

        If `proxy` is set, its names are returned even if they are not in `available`. Otherwise, all of `available` is
        returned.
        """
        return list(available) if self.proxy is None else list(self.proxy)


class ConnectionFaultParameters(ProxyParameters):
    """The parameters of a fault that affects whole connections, regardless of their protocol."""

    sample: Annotated[
        ConnectionSample | None,
        "Affects only a sample of the clients: {percent, by}. The sample is the same on every node, and the other "
        "clients form the control group.",
    ] = None


class ServerErrorParameters(ConnectionFaultParameters):
    """The parameters of a fault that imitates the errors of a database with replicas."""

    only_open_connections: Annotated[
        bool,
        "Whether only the connections that are open at the start are affected, as when a failover leaves them at the "
        "old primary; default false.",
    ] = False


class ConnectionAttemptParameters(ConnectionFaultParameters):
    """The parameters of a fault that acts on the opening or closing of connections, and so cannot affect one call."""

    call: Annotated[
        CallSelection | None,
        "Affects only some of the new connections, which are counted from the injection: {number, count}.",
    ] = None

    @property
    def selects_connection_attempts(self) -> bool:
        return self.call is not None

    def validate(self) -> Violation | None:
        call = self.call
        if call is not None and not call.is_connect and (call.name is not None or call.after is not None):
            return FieldConflict("call with only number and count: this fault affects whole connections, not calls")
        return None


class RequestSelectionParameters(ProxyParameters):
    """The parameters of a fault that selects HTTP requests."""

    probability: Annotated[
        Probability, "Share of the requests that are affected, 0 to 1; default 1; 0 affects none."
    ] = 1.0
    match: Annotated[
        RequestMatch | None,
        "Affects only requests that match all given fields: {clientAddress, host, method, path, header, query, "
        "bodyBytes}; if omitted, all requests.",
    ] = None
    sample: Annotated[
        Sample | None,
        "Affects only a sample of the users: {percent, by}. The sample is the same on every node, and the other users "
        "form the control group.",
    ] = None


class RequestFaultParameters(RequestSelectionParameters):
    """The parameters of a fault that affects HTTP requests without waiting for the service's response."""

    add_fault_header: Annotated[
        bool, "Whether to add the response header Raftchaos-Fault, which names the fault; default false."
    ] = False


class ResponseFaultParameters(RequestFaultParameters):
    """The parameters of a fault that can also select requests by the service's response."""

    match: Annotated[
        HttpMatch | None,
        "Affects only requests that match all given fields: {clientAddress, host, method, path, header, query, "
        "bodyBytes, status}; if omitted, all requests.",
    ] = None


class ConnectionOrRequestParameters(ResponseFaultParameters):
    """The parameters of a fault that affects connections, or single requests if an HTTP-only field is set."""

    probability: Annotated[
        Probability,
        "Share of the connections that are affected, 0 to 1; default 1; 0 affects none. If `match` or `sample` uses "
        "HTTP fields, this is the share of the requests.",
    ] = 1.0

    def needs_http(self) -> bool:
        """Return whether the matcher or the sample requires HTTP requests to be parsed."""
        return (self.match is not None and self.match.needs_http) or (
            self.sample is not None and self.sample.needs_http
        )

    def validate(self) -> Violation | None:
        if self.add_fault_header and not self.needs_http():
            return FieldConflict("addFaultHeader only together with an HTTP matcher, such as match: {path: /*}")
        return None


class ProxyFaultType(FaultType, frozen=True, kw_only=True):
    """The catalog entry of a fault that a proxy injects."""

    parameters: type[ProxyParameters]
    protocol: Literal["tcp", "http"]
    kind: Literal["continuous"] = "continuous"
    needs: tuple[str, ...] = ("proxy",)
    """The capabilities that a node must have to inject the fault."""
    revert_seconds: float = 0.5
    """The maximum time needed to revert the fault."""
    stays_in_pods: bool = True
    stays_on_host: bool = True
    moved_storage: frozenset[Storage] = frozenset()
    affects_calls_unevenly: bool
    call_delay: Literal["latencyMs", "unbounded"] | None
    supports_pod_ports: bool = True
    """Whether the fault can act on the connections that a pod accepts, and not only on those that it opens."""
    may_be_http: bool = True
    """False if the fault is for another protocol, so that the traffic that it selects is certainly not HTTP."""
    sql_protocol: Literal["mysql", "postgresql"] | None = None
    """The protocol of the SQL database whose statements the fault must read, which TLS would prevent."""
