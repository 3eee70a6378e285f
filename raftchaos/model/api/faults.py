"""Faults and proxies, as the API takes and answers them."""

from __future__ import annotations

from typing import Annotated, Any, ClassVar, Final

from msgspec import Meta, field
from msgspec.structs import force_setattr

from raftchaos import limits
from raftchaos.address import parse_address, parse_ports, parse_service
from raftchaos.model.api.parts import END, Address, Answer, Body, Part
from raftchaos.model.proxy_statistics import ProxyStatistics

TOXIPROXY_RUN: Final = "toxiproxy:"
"""With which the undo journal names what callers of the toxiproxy API have set. No id of a task holds a colon."""


class ActiveFault(Part, frozen=True):
    """A fault that is active at a peer now."""

    run: str
    """Id of its run."""
    fault: str
    """Its type."""
    target: str
    """What it is done to, e.g. `proxy:payments`."""
    problem: str = ""
    """Why the last try to revert its run has failed; it is tried again."""


class SeenFault(Part, frozen=True):
    """A fault that is active at a peer, as read back from the world, beside what the undo journal says of it."""

    DORMANT: ClassVar[str] = "dormant"
    """It pulses or repeats, and is off at this moment."""
    MISSING: ClassVar[str] = "missing"
    """The undo journal says that it is active, and it is not there."""
    LEFT_OVER: ClassVar[str] = "leftOver"
    """It is there, and the undo journal does not say so."""
    UNREADABLE: ClassVar[str] = "unreadable"
    """Nobody can tell whether it is there."""

    run: str
    """Id of its run, or what names it if it is of none."""
    fault: str
    target: str
    journal: bool
    """Whether the undo journal holds it."""
    mark: str
    """One of the words above; empty if world and journal agree that it is active."""
    effect: dict[str, int] = field(default_factory=dict)
    """What it has done so far."""
    origin: str = ""
    """By what it was set, as its run tells: `task`, or `toxiproxy`, the API that toxiproxy's clients speak."""

    def __post_init__(self) -> None:
        force_setattr(self, "origin", "toxiproxy" if self.run.startswith(TOXIPROXY_RUN) else "task")


class SeenFaults(Answer, frozen=True):
    """What is active at a peer."""

    node: str
    faults: tuple[SeenFault, ...]


class FaultTypeView(Part, frozen=True):
    """A type of fault."""

    type: str
    kind: str
    summary: str
    needs: tuple[str, ...]
    """What a machine must be able to do for it."""
    protocol: str | None
    """What the proxied bytes must be: `tcp` or `http`; null if it is done by no proxy."""
    revert_seconds: float
    parameters: dict[str, Any]
    """JSON schema of its parameters."""
    why_not: str = ""
    """Why the asked peer's machine cannot do it; empty if it can."""


class FaultTypes(Answer, frozen=True):
    """The types of fault that a peer knows."""

    node: str
    faults: tuple[FaultTypeView, ...]


_FILE = Annotated[
    str,
    Meta(
        max_length=limits.FAULT_PATH,
        pattern=rf"^[^\x00-\x1f\x7f-\x9f]*{END}",
        description=f"a path of at most {limits.FAULT_PATH} characters",
    ),
]


class ProxyBody(Body, frozen=True):
    """Start a proxy. With a certificate and its key (files on the peer's machine) it ends TLS; the
    certificate `auto` is made by the peer, for the host of an `https://` service. To an `https://` service
    it speaks TLS, and verifies its name by the system's CAs, or those of the file `ca`; `clientCertificate` is a file
    with a certificate to show and its key. `cluster` has ports for the servers that the service announces to its
    clients: each gets a proxy, NAME-1, NAME-2 and so on. `tls` is for PostgreSQL and MySQL, which begin TLS within
    their protocol: `starttls` ends it there, `refuse` says that there is none."""

    name: Annotated[
        str,
        Meta(
            min_length=1,
            max_length=limits.PROXY_NAME,
            description=f"a text of at least 1, at most {limits.PROXY_NAME} characters",
        ),
    ]
    listen: Address
    upstream: Address
    certificate: _FILE = ""
    key: _FILE = ""
    ca: _FILE = ""
    client_certificate: _FILE = ""
    tls: Annotated[str, Meta(max_length=16, description="starttls or refuse")] = ""
    cluster: Annotated[str, Meta(max_length=300, description="HOST:FIRST-LAST")] = ""

    def __post_init__(self) -> None:
        parse_address(self.listen, what="the field 'listen'", any_port=True)
        parse_service(self.upstream, what="the field 'upstream'")
        if self.cluster:
            parse_ports(self.cluster, what="the field 'cluster'")


class OperationView(Part, frozen=True):
    """The commands or queries of one name that clients sent through a proxy to a database or a broker."""

    proxy: str
    """`other` for all that have no room of their own."""
    name: str
    """Without any value: `GET`, `update orders`."""
    requests: int
    failed: int
    """Those that were answered with an error, or not at all."""
    p50: float | None
    """Median of the latency of those that were answered, ms; null if none was."""
    p95: float | None
    p99: float | None


class ProxyView(Answer, frozen=True):
    """A proxy of a node."""

    node: str
    name: str
    listen: str
    upstream: str
    stats: ProxyStatistics | None
    """Counters since its process started; null while that is down."""
    certificate: str = ""
    """Path of the certificate with which it ends TLS, or `auto`; empty: it does not."""
    own_certificate: str = ""
    """The one that the peer has made for `auto`, in PEM."""
    cluster: str = ""
    """The ports for the servers that its service announces; empty: addresses are not rewritten."""
    part_of: str = ""
    """The proxy whose `cluster` has its port. Its `upstream` is empty until a server has got that."""
    problems: tuple[str, ...] = ()
    """Why clients may bypass the proxies of its cluster."""
    of_toxiproxy: bool = False
    """Its addresses were set over toxiproxy's API, which has no authentication."""


class Proxies(Answer, frozen=True):
    """The proxies of a node by name."""

    node: str
    proxies: tuple[ProxyView, ...]
    operations: tuple[OperationView, ...] = ()
    """Since the proxy process started, the busiest first."""
