"""What main wants of the data plane: proxies, and faults on them. The decoder validates them; the receiver need not."""

from __future__ import annotations

from typing import Annotated, Any, Final, NamedTuple

from msgspec import Meta

from raftchaos.address import parse_address, parse_ports, parse_service
from raftchaos.model.pod_probes import PodProbe
from raftchaos.records.record import Record

NODE_LEASE: Final = "node"
"""The lease that the node has from the cluster: runs of tasks are under it."""
MAIN_LEASE: Final = "main"
"""The lease that main renews for as long as it runs, whatever the cluster does: what a caller of the toxiproxy API has
set is under it."""
LEASES: Final = (NODE_LEASE, MAIN_LEASE)

OWN: Final = "auto"
"""In place of a certificate's path: the peer makes one for the host of an `https://` service."""

INNER_TLS: Final = ("starttls", "refuse")
"""A proxy ends the TLS of PostgreSQL and MySQL with its certificate, or tells clients that there is none."""

Text = Annotated[str, Meta(min_length=1, max_length=1024)]
Instant = Annotated[float, Meta(ge=0, lt=1e12)]
"""CLOCK_BOOTTIME seconds."""
LeaseName = Annotated[str, Meta(pattern=f"^({'|'.join(LEASES)})$")]


class TlsFiles(NamedTuple):
    """What a proxy needs for TLS: paths on the peer's machine, empty for none."""

    certificate: str = ""
    """With this one it ends TLS, or with one that the peer makes (`OWN`); empty: it does not."""
    key: str = ""
    """Its key."""
    ca: str = ""
    """The CAs that the certificate of an `https://` service is verified with, in place of the system's."""
    client_certificate: str = ""
    """Shown to such a service, with its key in the same file."""
    tls: str = ""
    """No file, but one of `INNER_TLS`: what becomes of TLS that begins within a protocol; empty: it is relayed."""


class ClusterSpec(Record, frozen=True, forbid_unknown_fields=False):
    """A cluster whose servers announce their addresses to clients, and get a proxy each. Raises UsageError."""

    name: Text
    """Of the proxy to which clients connect first; those of the servers are NAME-1, NAME-2, …"""
    listen: Text
    """The address of that proxy."""
    ports: Text
    """`HOST:FIRST-LAST`: those of the servers' proxies."""
    file: str
    """Path of its `Announced`, which the proxy process writes."""
    closed: tuple[int, ...] = ()
    """The ports of the peer itself, to which none of these proxies leads."""

    def __post_init__(self) -> None:
        parse_address(self.listen)
        parse_ports(self.ports)


class Announced(Record, frozen=True, forbid_unknown_fields=False):
    """What is known of the servers of a cluster."""

    servers: tuple[str, ...] = ()
    """`HOST:PORT` of each, in the order of the ports that they have got."""
    problems: tuple[str, ...] = ()
    """Sentences that say why clients may bypass the proxies."""


class ProxySpec(Record, frozen=True, forbid_unknown_fields=False):
    """A proxy: where it listens (`HOST:PORT`) and to which service it relays (`HOST:PORT`, or `https://HOST[:PORT]`).
    Raises UsageError for others."""

    name: Text
    listen: Text
    upstream: Text
    certificate: str = ""
    """This and the next four: see `TlsFiles`."""
    key: str = ""
    ca: str = ""
    client_certificate: str = ""
    tls: str = ""
    through: bool = False
    """It is in the way of connections that are meant for another, and passes each on to where its client wanted to go,
    in the network namespace of its listening socket."""
    cluster: ClusterSpec | None = None
    """The cluster that it belongs to."""
    number: int = 0
    """Which of the cluster's ports it has, from 1: it relays to the server that gets that one. 0: to `upstream`."""
    calls_of: str = ""
    """With `through`: these connections are all that a pod opens to a port. This names the two; of all proxies with the
    same text, the one whose service a client names gets the connection."""

    def __post_init__(self) -> None:
        parse_address(self.listen, any_port=True)
        parse_service(self.upstream)

    @property
    def learns_pinning(self) -> bool:
        """Whether clients that refuse its certificate can be passed on unread, so that it learns who they are."""
        return bool(parse_service(self.upstream)[2] and self.certificate and not self.tls)


class FaultSpec(Record, frozen=True, forbid_unknown_fields=False):
    """One fault on one proxy. A run's fault on several proxies is several of these."""

    key: Text
    """`<run id>#<index of the fault in its step>@<proxy>`."""
    fault: Text
    """Its type."""
    proxy: Text
    """Name of the proxy."""
    parameters: dict[str, Any]
    """By the names that documents use."""
    seed: int
    lease_end: Instant
    """When its lease ends, as far as was known."""
    began: Instant = 0.0
    """When it began first, by which its pulse goes, also in a process that was started since; 0: now."""
    lease: LeaseName = NODE_LEASE
    """The lease that it is under."""
    spares: tuple[PodProbe, ...] = ()
    """The kubelet's probes that it leaves alone."""

    def same_fault(self, other: FaultSpec) -> bool:
        """Whether both do the same to the same proxy, whatever their leases and beginnings."""
        return (self.key, self.fault, self.proxy, self.seed, self.parameters) == (
            (other.key, other.fault, other.proxy, other.seed, other.parameters)
        )
