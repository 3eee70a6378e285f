"""A selection of traffic by names, and the clients and destinations to which it is resolved.

The reaper imports this module, so it must use no third-party libraries.
"""

import re
from dataclasses import dataclass, field
from typing import Final, Self

from raftchaos.faults.netstack.netns import NetNamespace
from raftchaos.faults.netstack.sock_diag import Endpoint

_DEFAULT_PORT: Final = 443
_HOST_AND_PORT: Final = re.compile(r"([\w.-]+|\[[0-9A-Fa-f:]+\]):([0-9]{1,5})")


@dataclass(frozen=True, slots=True)
class Selection:
    """The parameters that select traffic by name. At most one of `dependency` and `external_host` is set."""

    service: str | None = None
    dependency: str | None = None
    external_host: str | None = None
    environment: str = ""
    """The environment of the task. The dependency is not looked for on nodes that are reserved for another."""
    outlasts_restart: bool = False
    """Whether the service is about to be restarted, and the very first packet of its new process must match."""
    instance: int | None = None
    """The number of the only instance of the called end that is selected, counted from 1."""
    reconnected: tuple[str, ...] = ()
    """The other dependencies to which the service's connections are closed."""

    @classmethod
    def of(cls, parameters: object, environment: str = "") -> Self | None:
        """Return the selection in a fault's parameters, or None if they have none."""
        service = getattr(parameters, "service", None)
        dependency = getattr(parameters, "dependency", None)
        external_host = getattr(parameters, "external_host", None)
        if not (service or dependency or external_host):
            return None
        reconnect = getattr(parameters, "reconnect", None)
        return cls(
            service,
            dependency,
            external_host,
            environment,
            instance=getattr(parameters, "instance", None),
            reconnected=() if reconnect is None else tuple(reconnect.dependencies),
        )

    @property
    def called(self) -> str | None:
        """The dependency or external host, or None if all traffic of the service is selected."""
        return self.dependency or self.external_host

    @property
    def called_address(self) -> tuple[str, int] | None:
        """The host and port that are called, or None unless the selection gives an address."""
        if address := _HOST_AND_PORT.fullmatch(self.called or ""):
            return address[1].strip("[]"), int(address[2])
        return None if self.external_host is None else (self.external_host, _DEFAULT_PORT)

    @property
    def label(self) -> str:
        """The selection as a part of a target's name, such as `service=shop,to=redis`."""
        parts = (("service", self.service), ("to", self.called), ("instance", self.instance))
        return ",".join(f"{key}={name}" for key, name in parts if name is not None)


@dataclass(frozen=True, slots=True, order=True)
class Cgroup:
    """A group of the cgroup v2 hierarchy, including its descendants."""

    directory: str
    level: int
    """The distance from the root of the hierarchy."""
    inode: int
    """What a rule really matches. It changes when a restart creates the directory anew."""


@dataclass(frozen=True, slots=True)
class SocketOwner:
    """The cgroups, or else the users, that set a service's sockets apart from the others in a network namespace."""

    cgroups: tuple[Cgroup, ...] = ()
    uids: tuple[int, ...] = ()

    @property
    def levels(self) -> list[int]:
        """The distinct levels of the cgroups, in ascending order."""
        return sorted({cgroup.level for cgroup in self.cgroups})


@dataclass(frozen=True, slots=True)
class Sidecar:
    """A proxy to which NAT leads the calls of the other programs in its network namespace, as in a service mesh."""

    ports: frozenset[int]
    """The ports on loopback at which it receives them."""
    uids: tuple[int, ...]
    intercepted: frozenset[Endpoint]
    """The dialed addresses whose calls it was seen to receive."""
    pids: frozenset[int] = field(default=frozenset(), compare=False)


@dataclass(frozen=True, slots=True)
class Client:
    """The selected programs of one network namespace."""

    namespace: NetNamespace
    owner: SocketOwner | None = None
    """The owner of the selected sockets, or None for all sockets but those of `spared`."""
    spared: SocketOwner | None = None
    """The owner of the peer's sockets, if every other program of its namespace is selected."""
    pids: frozenset[int] | None = field(default=None, compare=False)
    """The processes of the service, or None if no service is named."""
    listeners: frozenset[Endpoint] = frozenset()
    """The addresses at which the service accepts connections. They are set only if all its traffic is selected."""
    name: str | None = None
    """The full name of the service, if the client was found by one."""

    @property
    def is_whole_host(self) -> bool:
        """Whether neither a service nor a pod is selected, so that any program of any user may be a client."""
        return self.pids is None and not self.namespace.pod


@dataclass(frozen=True, slots=True)
class Traffic:
    """The selected traffic of one network namespace."""

    client: Client
    destinations: frozenset[Endpoint] | None
    """The TCP addresses as the client dials them, or None for all of the client's traffic."""
    reconnected: frozenset[Endpoint] = frozenset()
    """The addresses of `Selection.reconnected`."""
    sidecar: Sidecar | None = None
    """The sidecar behind which the traffic is selected, if the client has one."""

    @property
    def sidecar_ports(self) -> frozenset[int]:
        """The ports of that sidecar. There are none without one."""
        return frozenset() if self.sidecar is None else self.sidecar.ports
