"""The shared parameters of the kernel-level network faults.

These parameters select a network namespace, an interface, and the packets to affect.
"""

import contextlib
import ipaddress
import re
from typing import Annotated, Final, Literal, Self

from msgspec import Meta
from msgspec.structs import replace

from raftchaos.common.schema.base import ONE_OR_MORE, Constraint, ErrorMessage, SpecModel, Validator
from raftchaos.common.schema.fault_type import FaultParameters
from raftchaos.common.schema.values import CalledHost, DependencyParameter, ServiceName
from raftchaos.common.schema.violations import FieldConflict, InvalidValue, Violation
from raftchaos.faults.parameters.process_selector import Word

_MAX_HOSTS: Final = 64  # Addresses, networks and names in one fault.
_MAX_PORTS: Final = 64  # Ports and port ranges in one fault.
_MAX_PID: Final = 2**22  # Linux's PID_MAX_LIMIT.
MAX_RECONNECTED: Final = 16
"""The most dependencies in `reconnect`. Each has to be looked up on the other nodes."""
MAX_INSTANCES_IN_TURN: Final = 3
"""The most instances of a dependency that a generated experiment fails. Among more, those in use come first."""

HOST_RULE: Final = "an IP address, a network such as 10.1.0.0/16, or a host name"
PORT_RULE: Final = "a port from 1 to 65535, or a range such as 8000-8010"

_INTERFACE: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.@:-]{0,14}")
_NAMESPACE: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}")
_HOST_NAME: Final = re.compile(r"(?=.{1,253}\Z)(?:[A-Za-z0-9_](?:[A-Za-z0-9_-]{0,61}[A-Za-z0-9])?\.)*[A-Za-z][A-Za-z0-9_-]{0,62}\.?")  # fmt: skip # noqa: E501
_PORT_RANGE: Final = re.compile(r"(\d{1,5})-(\d{1,5})")
_SCRAPE_PATH: Final = re.compile(r"/[A-Za-z0-9_./~-]{0,99}")
MAX_DNS_NAME_LENGTH: Final = 200
"""The longest name that a rule can match. Many kernels cannot compare bytes at an offset above 255."""
_MAX_PORT: Final = 65_535


def parse_network(text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network | None:
    """Parse an IP address or a CIDR network. Return None for a host name.

    Raises:
        ValueError: The text is not an address, a network or a host name. This is also raised for a network with host
            bits set, and for an address with an IPv6 scope ID.
    """
    if "/" not in text and _HOST_NAME.fullmatch(text):
        return None
    # An IPv6 scope ID can contain arbitrary characters, which would end up in the firewall script that `nft` runs.
    if "%" in text:
        raise ValueError("IPv6 scope IDs are not supported")
    return ipaddress.ip_network(text)


def _validate_host(text: str) -> Violation | None:
    """Check an address, network or host name. If a network has host bits set, suggest the two likely corrections."""
    with contextlib.suppress(ValueError):
        parse_network(text)
        return None
    if "%" in text:
        return InvalidValue(HOST_RULE)
    try:
        network = ipaddress.ip_network(text, strict=False)
    except ValueError:
        return InvalidValue(HOST_RULE)
    address = text.partition("/")[0]
    return InvalidValue(
        f"a network without host bits: {network} for the whole network, or {address} for the single address"
    )


def _validate_network(text: str) -> Violation | None:
    if _HOST_NAME.fullmatch(text):
        return InvalidValue("an IP address, or a network such as 10.1.0.0/16")
    return _validate_host(text)


def is_dns_name(text: str) -> bool:
    """Return whether the text is a host name whose lookups a rule can match."""
    return len(text) <= MAX_DNS_NAME_LENGTH and _HOST_NAME.fullmatch(text) is not None


def _is_port(value: int | str) -> bool:
    first, last = port_range(value)
    return 1 <= first <= last <= _MAX_PORT


def port_range(value: int | str) -> tuple[int, int]:
    """Return a port or a port range as the pair (first, last), or (0, 0) if the value is neither."""
    if isinstance(value, int):
        return value, value
    match = _PORT_RANGE.fullmatch(value)
    return (int(match[1]), int(match[2])) if match else (0, 0)


Hosts = Annotated[
    list[Annotated[str, Validator(_validate_host)]], Meta(min_length=1, max_length=_MAX_HOSTS), ONE_OR_MORE
]
"""One or more addresses, networks or host names. After validation, it is always a list."""

Networks = Annotated[
    list[Annotated[str, Validator(_validate_network)]], Meta(min_length=1, max_length=_MAX_HOSTS), ONE_OR_MORE
]
"""One or more addresses or networks. After validation, it is always a list."""

Ports = Annotated[
    list[Annotated[int | str, Constraint(_is_port, PORT_RULE), ErrorMessage(PORT_RULE)]],
    Meta(min_length=1, max_length=_MAX_PORTS),
    ONE_OR_MORE,
]
"""One or more ports or port ranges. After validation, it is always a list."""

Interface = Annotated[
    str, Constraint(_INTERFACE.fullmatch, "the name of a network interface, such as eth0 (at most 15 characters)")
]
"""The name of a network interface."""

Direction = Literal["both", "incoming", "outgoing"]


class Namespace(SpecModel):
    """A network namespace on the node, identified by its name or by a process or container inside it."""

    name: Annotated[
        Annotated[str, Constraint(_NAMESPACE.fullmatch, "the name of a network namespace, as `ip netns list` shows it")]
        | None,
        "Name of the namespace, as `ip netns list` shows it.",
    ] = None
    pid: Annotated[
        Annotated[int, Meta(ge=1, le=_MAX_PID)] | None,
        "ID of a process in the namespace, such as the first process of a container.",
    ] = None
    container: Annotated[
        Word | None, "Name of a container or Compose service on this host, or at least 12 characters of its ID."
    ] = None

    def validate(self) -> Violation | None:
        if len(self.to_document()) != 1:
            return FieldConflict("exactly one of name, pid and container")
        return super().validate()

    def label(self) -> str:
        """Return a short label without spaces, such as `netns=blue` or `pid=42`."""
        return f"netns={self.name}" if self.name is not None else f"pid={self.pid}"


class Reconnect(SpecModel):
    """The connections that a service loses as a fault begins, so that it calls what it needs only for connecting."""

    dependencies: Annotated[
        Annotated[list[ServiceName], Meta(min_length=1, max_length=MAX_RECONNECTED), ONE_OR_MORE],
        "Other dependencies of the service, each written as `dependency` is.",
    ]
    speaks_http: Annotated[
        bool, "Whether all of them speak HTTP; default false, which needs the opt-in closeDatabaseConnections."
    ] = False


class NamespaceParameters(FaultParameters):
    """The parameters of a fault in one network namespace, on one interface or on all except loopback."""

    supports_pods = True
    allows_default_pods = True

    namespace: Annotated[
        Namespace | None,
        "The network namespace, as {name}, {pid} or {container}; if omitted, the peer's namespace, or the pod's when "
        "targeting pods.",
    ] = None
    interface: Annotated[
        Interface | None, "The network interface whose traffic is affected; if omitted, any interface."
    ] = None

    @property
    def remote_hosts(self) -> list[str] | None:
        """The addresses, networks and host names whose packets are affected; None for all."""
        return None

    def with_remote_hosts(self, addresses: list[str]) -> Self:
        """Return a copy in which `remote_hosts` is replaced by `addresses`, the result of resolving the host names.

        This base class has no remote hosts to replace, so it returns itself.
        """
        return self


class NetworkParameters(NamespaceParameters):
    """Selects the packets that match all given fields.

    The remote end is called the *host*. `ports` are ports of that host, and `localPorts` are ports of the node.
    """

    service: Annotated[
        ServiceName | None,
        "The service whose packets are affected, as `raftchaos discover` names it. Without `dependency` or "
        "`externalHost`, these are both its calls and the calls to it. If omitted, every program but the peer.",
    ] = None
    dependency: DependencyParameter = None
    external_host: Annotated[
        CalledHost | None, "Alternative to `dependency`: the called HOST or HOST:PORT (the port defaults to 443)."
    ] = None
    instance: Annotated[
        Annotated[int, Meta(ge=1, le=_MAX_HOSTS)] | None,
        "Affects only this instance of the dependency, with all its ports, or only this address of its host name. "
        "They count from 1 in the order of their addresses; among more than three, those in use come first.",
    ] = None
    may_be_needed: Annotated[
        bool | None,
        "Whether no other `instance` may be able to replace this one, as with shards. A failure under "
        "`until: recovered` is then inconclusive.",
    ] = None
    reconnect: Annotated[
        Reconnect | None,
        "Closes the service's connections to other dependencies once the fault is in place: {dependencies, "
        "speaksHttp}. This reaches a server that is called only on reconnecting, such as Sentinel.",
    ] = None
    hosts: Annotated[
        Hosts | None,
        "Remote hosts: an IP address, a network (10.1.0.0/16), a host name, or a list of these. Host names are "
        "resolved repeatedly while the fault is active. If omitted, all hosts except loopback.",
    ] = None
    ports: Annotated[
        Ports | None, "Remote ports, for services that this node calls: a number, a range (8000-8010), or a list."
    ] = None
    local_ports: Annotated[
        Ports | None, "Local ports, for services that run on this node: a number, a range (8000-8010), or a list."
    ] = None
    protocol: Annotated[
        Literal["tcp", "udp", "icmp"] | None,
        "The protocol whose packets are affected (icmp includes ICMPv6); if omitted, any protocol.",
    ] = None
    exclude_hosts: Annotated[
        Networks | None, "Remote hosts that are spared: an IP address, a network (10.1.0.0/16), or a list."
    ] = None
    exclude_ports: Annotated[
        Ports | None, "Ports that are spared, whether local or remote: a number, a range (8000-8010), or a list."
    ] = None
    spare_ssh: Annotated[
        bool, "Whether a fault that names no port and no dependency spares the node's port 22; default true."
    ] = True
    spare_scrapes: Annotated[
        bool,
        "Whether a fault that names no port and no dependency spares the queries of the task's `prometheus` and "
        "`alert` probes, and the scrapes that they need; default true.",
    ] = True
    scrape_path: Annotated[
        Annotated[str, Constraint(_SCRAPE_PATH.fullmatch, "a path of at most 100 characters, such as /metrics")],
        "The path by which a scrape over plain HTTP is recognized; default /metrics. For HTTPS, use `excludePorts`.",
    ] = "/metrics"

    @property
    def selects_all_ports(self) -> bool:
        """Whether the fault affects TCP or UDP without naming a port, and so could cut off a whole host."""
        names_ports = self.ports or self.local_ports or self.dependency or self.external_host
        return not names_ports and self.protocol != "icmp"

    @property
    def remote_hosts(self) -> list[str] | None:
        """The parameter `hosts`."""
        return self.hosts

    def with_remote_hosts(self, addresses: list[str]) -> Self:
        """Return a copy with these addresses as its `hosts`."""
        return replace(self, hosts=addresses)

    def validate(self) -> Violation | None:
        if self.protocol == "icmp" and (self.ports or self.local_ports):
            return FieldConflict("no ports when protocol is icmp, because ICMP has no ports")
        is_call = self.dependency is not None or self.external_host is not None
        if (is_call or self.service is not None) and (self.hosts or self.namespace):
            return FieldConflict("neither hosts nor namespace together with service, dependency or externalHost")
        if is_call and self.protocol not in (None, "tcp"):
            return FieldConflict("hosts and ports for this protocol, because dependency and externalHost select TCP")
        if (self.instance is not None or self.reconnect is not None) and not (is_call and self.service):
            return FieldConflict("instance and reconnect only together with service, and dependency or externalHost")
        if self.may_be_needed and self.instance is None:
            return FieldConflict("mayBeNeeded only together with instance")
        return super().validate()
