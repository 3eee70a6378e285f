"""The specifications of proxies and faults that the main process sends to the data plane (the proxy process).

Both processes belong to a peer. The specifications are validated when they are decoded, so the receiver does not have
to check them. Each fault is covered by a lease.
"""

import hashlib
import re
from typing import Annotated, Any, Final, NamedTuple

from msgspec import Meta, structs, to_builtins

from raftchaos.common import limits
from raftchaos.common.network.address import (
    HTTPS_PREFIX,
    parse_address,
    parse_port_range,
    parse_service,
    unix_socket_name,
)
from raftchaos.common.records.record import Record
from raftchaos.common.schema.fault_type import REDIRECT_PARAMETERS, Parameters
from raftchaos.common.schema.names import is_proxy_name
from raftchaos.proxy.spec.kubelet_probes import KubeletProbe

NODE_LEASE: Final = "node"
"""The lease that the raftchaos cluster grants to this peer. It covers the faults of experiments."""
MAIN_LEASE: Final = "main"
"""The lease that the main process renews for as long as it runs, regardless of the cluster.

It covers the faults that are injected through the toxiproxy API.
"""
LEASES: Final = (NODE_LEASE, MAIN_LEASE)

AUTO_CERTIFICATE: Final = "auto"
"""A special value for a certificate path. It tells the peer to generate a certificate for the `https://` upstream."""

INNER_TLS_MODES: Final = ("starttls", "refuse")
"""The ways to handle TLS that starts inside a PostgreSQL or MySQL connection.

With `starttls`, the proxy terminates TLS. With `refuse`, it tells clients that TLS is unavailable.
"""

Text = Annotated[str, Meta(min_length=1, max_length=1024)]
BootTime = Annotated[float, Meta(ge=0, lt=1e12)]
"""A time in seconds of CLOCK_BOOTTIME."""
LeaseName = Annotated[str, Meta(pattern=f"^({'|'.join(LEASES)})$")]


class TlsFiles(NamedTuple):
    """The TLS settings of a proxy. Paths refer to the peer's machine, and are empty if unused."""

    certificate: str = ""
    """The certificate with which the proxy terminates TLS, or `AUTO_CERTIFICATE`."""
    key: str = ""
    """The certificate's private key."""
    ca: str = ""
    """The CA certificates with which to verify an `https://` upstream. They replace the system's CAs."""
    client_certificate: str = ""
    """The certificate that the proxy presents to an `https://` upstream, with its key in the same file."""
    tls: str = ""
    """How to handle TLS that starts inside a connection: one of `INNER_TLS_MODES`, or empty to relay it unchanged."""


class ClusterSpec(Record, frozen=True, forbid_unknown_fields=False):
    """A proxied cluster: a service whose servers announce their addresses to clients, so each server needs a proxy.

    The constructor raises `UsageError` if an address is invalid.
    """

    name: Text
    """The name of the bootstrap proxy, to which clients connect first. The servers' proxies are NAME-1, NAME-2, etc."""
    listen: Text
    """The address of the bootstrap proxy."""
    ports: Text
    """The port range for the servers' proxies, as `HOST:FIRST-LAST`."""
    file: str
    """The path of the file to which the data plane writes `AnnouncedServers`."""

    def __post_init__(self) -> None:
        parse_address(self.listen)
        parse_port_range(self.ports)


class AnnouncedServers(Record, frozen=True, forbid_unknown_fields=False):
    """The servers that a proxied cluster has announced."""

    servers: tuple[str, ...] = ()
    """The `HOST:PORT` of each server, in the order of their assigned proxy ports."""
    problems: tuple[str, ...] = ()
    """Sentences that say why clients may bypass the proxies."""


class ProxySpec(Record, frozen=True, forbid_unknown_fields=False):
    """A proxy that listens on `HOST:PORT` and forwards to `HOST:PORT` or `https://HOST[:PORT]`.

    The constructor raises `UsageError` if an address is invalid.
    """

    name: Text
    listen: Text
    upstream: Text
    certificate: str = ""
    """See `TlsFiles` for this field and the next four."""
    key: str = ""
    ca: str = ""
    client_certificate: str = ""
    tls: str = ""
    is_transparent: bool = False
    """Whether the proxy is transparent.

    A transparent proxy intercepts connections and forwards each to its original destination, in the network namespace
    of its listening socket.
    """
    is_outbound: bool = False
    """Whether a transparent proxy is beside its clients, and receives their connections through NAT."""
    cluster: ClusterSpec | None = None
    """The proxied cluster that this proxy belongs to."""
    server_number: int = 0
    """The proxy's position in `cluster.ports`, starting at 1. Proxy N forwards to the Nth announced server.

    If the number is 0, the proxy forwards to `upstream` instead.
    """
    pod_port_group: str = ""
    """For a transparent proxy that intercepts a pod's outgoing connections to one port, the name of its group.

    All proxies for the same pod and port form a group, with one proxy per destination host. Each connection is handed
    to the proxy whose host the client names in its TLS ClientHello.
    """
    is_temporary: bool = False
    """Whether the proxy serves a captured program. Its upstream may then change, and may be a Unix socket."""
    extra_cas: tuple[str, ...] = ()
    """For a temporary proxy or that of a scan, the files with the CAs that it trusts in addition to the system's."""
    forward_proxy: str = ""
    """For a temporary proxy, the URL of the HTTP proxy through which it reaches its upstream, if any."""
    forbidden_ports: tuple[int, ...] = ()
    """The peer's own ports, to which the proxy never connects at any address of this machine."""

    def __post_init__(self) -> None:
        if not self.unix_upstream:
            parse_address(self.listen, any_port=True)
            parse_service(self.upstream)

    def has_same_settings(self, other: ProxySpec) -> bool:
        """Return whether the specs are equal apart from `forbidden_ports`, which a running proxy can change."""
        return structs.replace(other, forbidden_ports=self.forbidden_ports) == self

    @property
    def unix_upstream(self) -> str | None:
        """The name of the Unix socket to which a temporary proxy forwards, or None if the upstream uses TCP."""
        return unix_socket_name(self.upstream) if self.is_temporary else None

    @property
    def detects_pinning(self) -> bool:
        """Whether the proxy detects certificate pinning: clients that reject the proxy's certificate.

        The traffic of such clients is relayed without decryption.
        """
        return bool(self.upstream.startswith(HTTPS_PREFIX) and self.certificate and not self.tls)


class FaultSpec(Record, frozen=True, forbid_unknown_fields=False):
    """A fault on a single proxy. A fault that targets several proxies has one specification for each."""

    key: Text
    """A unique key of the form `<run ID>#<index of the fault in its step>@<proxy>`."""
    fault: Text
    """The fault's type."""
    proxy: Text
    """The name of the proxy."""
    parameters: dict[str, Any]
    """The fault's parameters, with the names that experiment documents use."""
    seed: int
    lease_end: BootTime
    """The expiry time that the lease had when this specification was created."""
    first_injected_at: BootTime = 0.0
    """The time at which the fault was first injected, or 0 if this is the first injection.

    A fault that switches on and off periodically uses this time to keep its schedule if the data plane restarts.
    """
    lease: LeaseName = NODE_LEASE
    """The lease that covers the fault."""
    exempt_probes: tuple[KubeletProbe, ...] = ()
    """The kubelet probes that are exempt from the fault."""
    must_be_http: bool = False
    """Whether the fault's redirect has to end if one of its connections turns out not to be HTTP."""
    forbids_link_local: bool = False
    """Whether the proxy must not connect to a link-local address while it has this fault."""

    def is_same_fault(self, other: FaultSpec) -> bool:
        """Return whether both specify the same fault on the same proxy, ignoring leases and start times."""
        return (self.key, self.fault, self.proxy, self.seed, self.parameters) == (
            (other.key, other.fault, other.proxy, other.seed, other.parameters)
        )


def to_proxy_name(name: str) -> str:
    """Return a generated name, changed if it is too long or otherwise invalid for a proxy.

    A changed name starts with a digest of the full name. Otherwise, a user could choose a pod name that collides with
    another after the change, and so inject faults into the other pod's proxy.
    """
    if is_proxy_name(name):
        return name
    digest = hashlib.sha256(name.encode()).hexdigest()[:16]
    tail = name[len(digest) + 1 - limits.MAX_PROXY_NAME_LENGTH :]
    return f"{digest}.{re.sub(r'[^A-Za-z0-9.:-]', '_', tail)}".rstrip(".:-")


def encode_for_proxy(parameters: Parameters) -> dict[str, Any]:
    """Encode parameters for the data plane, including the internal ones that users cannot set in an experiment.

    The parameters that choose the proxy are left out, because `FaultSpec` has a separate field for the proxy.
    """
    encoded: dict[str, Any] = to_builtins(parameters)
    return {
        name: value
        for name, value in encoded.items()
        if value is not None and name not in ("proxy", *REDIRECT_PARAMETERS)
    }
