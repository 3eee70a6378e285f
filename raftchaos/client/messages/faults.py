"""The API's requests and responses for faults and proxies.

A clustered upstream *announces* the addresses of further servers to its clients.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Annotated, Any

from msgspec import Meta

from raftchaos.common import limits
from raftchaos.common.errors import UsageError
from raftchaos.common.network.address import parse_address, parse_port_range, parse_service
from raftchaos.common.schema.api_body import END_OF_TEXT, Address, ApiObject, ApiRequestBody, ApiResponse
from raftchaos.faults.results.observed_faults import ObservedFault
from raftchaos.measurements.operation_view import OperationView
from raftchaos.proxy.results.proxy_statistics import ProxyStatistics


class ActiveFault(ApiObject, frozen=True):
    """A fault that is currently active on a peer."""

    run: str
    """The ID of the fault's run."""
    fault: str
    """The fault type."""
    target: str
    """The target of the fault, such as `proxy:payments`."""
    problem: str = ""
    """The reason why the last attempt to revert the run failed, if it did. The revert is retried."""


class ObservedFaults(ApiResponse, frozen=True):
    """The faults that were observed on a peer."""

    node: str
    faults: tuple[ObservedFault, ...]


class FaultTypeView(ApiObject, frozen=True):
    """A fault type in the catalog."""

    type: str
    kind: str
    summary: str
    needs: tuple[str, ...]
    """The capabilities that a machine needs for this fault."""
    protocol: str | None
    """The protocol that the proxied traffic must use, `tcp` or `http`; null if the fault does not use a proxy."""
    revert_seconds: float
    parameters: dict[str, Any]
    """The JSON schema of the fault's parameters."""
    unsupported_reason: str = ""
    """The reason why the responding peer's machine does not support the fault, or empty if it does."""
    symptom: str = "other"
    """How the users of a service notice the fault: `slow`, `down`, `wrong`, `overloaded` or `other`."""


class FaultTypes(ApiResponse, frozen=True):
    """The fault types that a peer knows."""

    node: str
    faults: tuple[FaultTypeView, ...]


FilePath = Annotated[
    str,
    Meta(
        max_length=limits.MAX_PATH_LENGTH,
        pattern=rf"^[^\x00-\x1f\x7f-\x9f]*{END_OF_TEXT}",
        description=f"a path of at most {limits.MAX_PATH_LENGTH} characters",
    ),
]


class ProxyBody(ApiRequestBody, frozen=True):
    """A request to start a proxy.

    `certificate` and `key` are files on the peer's machine. If they are given, the proxy terminates TLS. If
    `certificate` is `auto`, the peer issues a certificate for the host of an `https://` upstream.

    The proxy connects to an `https://` upstream with TLS, and verifies the upstream's certificate against the system's
    CAs or those in the file `ca`. `clientCertificate` is a file with a certificate and its key, which the proxy uses to
    authenticate to the upstream.

    `cluster` is a range of ports for the servers that the upstream announces to its clients. Each of those servers gets
    its own proxy, named NAME-1, NAME-2 and so on.

    `tls` is for PostgreSQL and MySQL, which negotiate TLS within their own protocol. With `starttls`, the proxy
    terminates that TLS. With `refuse`, it answers that TLS is not available.
    """

    name: Annotated[
        str,
        Meta(
            min_length=1,
            max_length=limits.MAX_PROXY_NAME_LENGTH,
            description=f"a string of 1 to {limits.MAX_PROXY_NAME_LENGTH} characters",
        ),
    ]
    listen: Address
    upstream: Address
    certificate: FilePath = ""
    key: FilePath = ""
    ca: FilePath = ""
    client_certificate: FilePath = ""
    tls: Annotated[str, Meta(max_length=16, description="starttls or refuse")] = ""
    cluster: Annotated[str, Meta(max_length=300, description="HOST:FIRST-LAST")] = ""

    def __post_init__(self) -> None:
        with _checking("listen") as what:
            parse_address(self.listen, what=what, any_port=True)
        with _checking("upstream") as what:
            parse_service(self.upstream, what=what)
        if self.cluster:
            with _checking("cluster") as what:
                parse_port_range(self.cluster, what=what)


@contextmanager
def _checking(field_name: str) -> Iterator[str]:
    """Yield the words for a field, and name it in the details of an error, so that a form can show that there."""
    try:
        yield f"the field {field_name!r}"
    except UsageError as error:
        error.details["field"] = field_name
        raise


class ProxyView(ApiResponse, frozen=True):
    """A proxy on a node."""

    node: str
    name: str
    listen: str
    upstream: str
    stats: ProxyStatistics | None
    """The counters since the proxy process started, or null while that process is down."""
    certificate: str = ""
    """The path of the certificate with which the proxy terminates TLS, or `auto`; empty if it does not terminate TLS.
    """
    generated_certificate: str = ""
    """The certificate that the peer has issued because `certificate` is `auto`, in PEM format."""
    cluster: str = ""
    """The ports for the servers that the upstream announces, or empty if the proxy does not reroute those servers."""
    part_of: str = ""
    """The name of the proxy whose `cluster` range contains this proxy's port, if any.

    A proxy in such a range has an empty `upstream` until an announced server is assigned to it.
    """
    problems: tuple[str, ...] = ()
    """The reasons why clients may be bypassing the proxies of the `cluster` range."""
    managed_by_toxiproxy: bool = False
    """Whether the addresses were set through the toxiproxy API, which may be open to all local users."""
    temporary: bool = False
    """Whether the proxy exists only while the program runs whose connections it captures.

    If its upstream is a Unix socket, both `listen` and `upstream` have the form `unix:PATH`.
    """
    listen_ipv6: str = ""
    """The second address of a temporary proxy, for clients whose sockets support only IPv6."""


class Proxies(ApiResponse, frozen=True):
    """The proxies of a node, sorted by name."""

    node: str
    proxies: tuple[ProxyView, ...]
    operations: tuple[OperationView, ...] = ()
    """The operations since the peer or its proxy process last started, with the most frequent first."""
