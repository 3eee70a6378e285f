"""Decides which redirects a selection needs on this node, and what they would do to its traffic.

All calls block."""

import contextlib
import os
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from raftchaos.common.errors import NotFound, Refused
from raftchaos.common.network.address import is_ip_address
from raftchaos.common.system.users import User
from raftchaos.faults.machine import procfs
from raftchaos.faults.netstack import netns
from raftchaos.faults.netstack.netns import NetNamespace
from raftchaos.faults.netstack.sock_diag import Endpoint
from raftchaos.faults.redirect import trial_connections
from raftchaos.faults.redirect.direct_connections import DirectConnections
from raftchaos.faults.selection import host_resolver, outside_hosts, target_resolver
from raftchaos.faults.selection.resolver import ServiceResolver
from raftchaos.faults.spec.resolved import Pod
from raftchaos.faults.spec.traffic_access import Consent, TrafficAccess
from raftchaos.faults.traffic import Client, Selection, Traffic
from raftchaos.proxy.catalog import ALL_PROXY_FAULTS, proxy_fault_type
from raftchaos.proxy.spec.proxy_spec import to_proxy_name
from raftchaos.proxy.tls import pod_certificates

KUBELET_PODS_DIRECTORY = Path("/var/lib/kubelet/pods")
"""The directory in which the kubelet keeps the volumes of the node's pods."""
_CERTIFICATE_VOLUME: Final = "volumes/kubernetes.io~empty-dir/raftchaos"
_ALL_PROGRAMS: Final = "all-programs"
_HTTPS_PORT: Final = 443
_MAX_TRIED_USERS: Final = 3
"""Each user costs trial connections, for which the injection has little time."""


@dataclass(frozen=True, slots=True)
class TlsHost:
    """A host that is selected by the name in a pod's TLS handshakes, because its addresses change and are shared.

    All new connections to the port are redirected, and the proxy reads the name. This applies to port 443, and to hosts
    for which the pod has certificates. All other calls are selected by address.
    """

    name: str
    port: int
    certificates: dict[str, bytes] = field(repr=False)
    """The files with which the proxy terminates TLS, by name. Without any, it relays TLS without decrypting it."""


@dataclass(frozen=True, slots=True)
class RedirectPlan:
    """One redirect: the selected calls of one network namespace, and what may be done to them."""

    selection: Selection
    traffic: Traffic
    tls_host: TlsHost | None = None
    """If set, all calls to its port are redirected, and `traffic` has only the addresses that are known for it."""
    fault_types: frozenset[str] = frozenset()
    consents: frozenset[str] = frozenset()

    @property
    def namespace(self) -> NetNamespace:
        """The network namespace of the clients."""
        return self.traffic.client.namespace

    @property
    def destinations(self) -> frozenset[Endpoint]:
        """The addresses that the clients dial."""
        return self.traffic.destinations or frozenset()

    @property
    def client_label(self) -> str:
        """The clients, as messages name them."""
        return self.namespace.pod or self.selection.service or "all programs"

    @property
    def destination_label(self) -> str:
        """The dependency or external host, as messages name it."""
        return str(self.selection.called).removesuffix(f":{_HTTPS_PORT}")

    @property
    def connections_label(self) -> str:
        """The redirected connections, as messages name them."""
        return f"the connections from {self.client_label} to {self.destination_label}"

    @property
    def host_name(self) -> str | None:
        """The host name that the clients dial, or None if they are selected by an address or a service."""
        host, _ = self.selection.called_address or ("", 0)
        return None if not host or is_ip_address(host) else host

    @property
    def name(self) -> str:
        """The name of the proxy. It has a colon, which the name of a user's proxy cannot have."""
        if self.namespace.pod:
            client = ".".join(reversed(self.namespace.pod.split("/")))
        elif self.namespace.is_own and self.selection.service != _ALL_PROGRAMS:
            client = self.selection.service or _ALL_PROGRAMS
        else:
            client = f"{self.selection.service}.{self.namespace.inode}"
        return to_proxy_name(f"{client}:{self.destination_label}")

    @property
    def sql_protocols(self) -> set[str]:
        """The protocols of the SQL databases whose statements the plan's faults must read."""
        entries = (proxy_fault_type(name) for name in self.fault_types if name in ALL_PROXY_FAULTS)
        return {entry.sql_protocol for entry in entries if entry.sql_protocol}

    @property
    def disables_tls(self) -> bool:
        """Whether the proxy tells the clients of an SQL database that TLS is unavailable."""
        return Consent.DISABLE_TLS in self.consents and bool(self.sql_protocols)

    def overlaps(self, other: RedirectPlan) -> bool:
        """Return whether both may select the same connection by its address, which only one proxy can receive."""
        if self.namespace.inode != other.namespace.inode or (self.tls_host and other.tls_host):
            return False
        owners = {self.traffic.client.owner, other.traffic.client.owner}
        return bool(self.destinations & other.destinations) and (None in owners or len(owners) == 1)

    def direct_connections(self, own_pids: Collection[int], proxy_ports: Collection[int] = ()) -> DirectConnections:
        """Return the means to find and close the selected connections that do not lead to `proxy_ports`."""
        return DirectConnections(self.traffic, own_pids, proxy_ports, self.tls_host.port if self.tls_host else None)

    def client_users(self, own_pids: Collection[int]) -> list[User]:
        """Return some of the users who make the calls, or this process's user if none is known.

        These are the users of the open connections, or else those of the processes of the service or the pod.
        """
        connections = self.direct_connections(own_pids).find_closable()
        pids = self.traffic.client.pids
        owners = procfs.find_socket_owners([connection.inode for connection in connections], pids)
        if pids is None and self.namespace.pod:
            pids = netns.list_processes(self.namespace)
        users = {user for pid in set(owners.values()) or pids or () if (user := procfs.read_user(pid))}
        # A root process usually only starts the workers that make the calls, so it comes last.
        return sorted(users, reverse=True)[:_MAX_TRIED_USERS] or [User(os.geteuid(), os.getegid())]

    @property
    def access(self) -> TrafficAccess:
        """The access to its traffic that the redirect needs, whichever faults it has."""
        return TrafficAccess(
            connections=self.connections_label,
            readable_addresses=frozenset(str(endpoint.address) for endpoint in self.destinations),
            closes_connections=True,
        )


def certificate_volume(pod: Pod) -> Path:
    """Return the directory in which the pod's init container, if it has one, stores its certificates."""
    return KUBELET_PODS_DIRECTORY / pod.uid / _CERTIFICATE_VOLUME


def plan_redirects(
    selection: Selection,
    pods: Sequence[Pod],
    resolver: ServiceResolver,
    *,
    fault_types: Collection[str],
    is_poll: bool = False,
) -> list[RedirectPlan]:
    """Return one redirect for each network namespace with selected clients. Raises `NotFound` or `Refused`."""
    tls_hosts = {pod: tls_host for pod in pods if (tls_host := _find_tls_host(selection, pod))}
    plans = [_plan_by_name(selection, pod, tls_host) for pod, tls_host in tls_hosts.items()]
    other_pods = [pod for pod in pods if pod not in tls_hosts]
    if other_pods or not pods:
        plans += [
            RedirectPlan(selection, traffic) for traffic in resolver.resolve(selection, other_pods, is_poll=is_poll)
        ]
    return [replace(plan, fault_types=frozenset(fault_types)) for plan in plans]


def _find_tls_host(selection: Selection, pod: Pod) -> TlsHost | None:
    if selection.called_address is None:
        return None
    host, port = selection.called_address
    _, host_names = host_resolver.split_hosts([host])
    if not host_names:
        return None
    certificates = pod_certificates.read_from_volume(certificate_volume(pod), host.lower())
    return TlsHost(host.lower(), port, certificates) if certificates or port == _HTTPS_PORT else None


def _plan_by_name(selection: Selection, pod: Pod, tls_host: TlsHost) -> RedirectPlan:
    (namespace,) = target_resolver.resolve_namespaces(None, [pod])
    destinations: frozenset[Endpoint] = frozenset()
    with contextlib.suppress(NotFound):  # The pod's program may have another way to resolve the name.
        destinations = outside_hosts.find_endpoints(tls_host.name, tls_host.port, Client(namespace))
    return RedirectPlan(selection, Traffic(Client(namespace), destinations), tls_host)


def check_readable(plan: RedirectPlan, fault_type: str, *, needs_certificate: bool) -> None:
    """Raise `Refused` if the calls are known to be encrypted with TLS that the proxy cannot terminate."""
    if plan.tls_host is None:
        if needs_certificate or {endpoint.port for endpoint in plan.destinations} == {_HTTPS_PORT}:
            raise Refused(
                f"the fault {fault_type} needs to decrypt the calls to {plan.destination_label}, "
                "but a running program does not trust a raftchaos certificate",
                hint="use network_delay or packet_reject, or start the program with `raftchaos exec`",
            )
    elif not plan.tls_host.certificates:
        raise Refused(
            f"the pod {plan.client_label} does not trust a raftchaos certificate for {plan.tls_host.name}, "
            f"but the fault {fault_type} needs to decrypt the traffic",
            hint=f"give the pod the init container `raftchaos proxy trust {plan.tls_host.name}` "
            "(docs/guides/recipes.md), or use a connection-level fault, such as latency",
        )


def needs_plain_sql(plan: RedirectPlan, own_pids: Collection[int]) -> bool:
    """Return whether the plan has a fault for an SQL database whose server offers TLS, or would turn TLS off anyway.

    The first server that answers decides. If none does, the proxy counts TLS as a miss later.
    """
    if plan.disables_tls or not plan.sql_protocols:
        return plan.disables_tls
    user, *_ = plan.client_users(own_pids)
    is_postgresql = "postgresql" in plan.sql_protocols
    for destination in sorted(plan.destinations, key=str):
        offers_tls = trial_connections.offers_tls(plan.namespace, user, destination, is_postgresql=is_postgresql)
        if offers_tls is not None:
            return offers_tls
    return False


def describe_side_effects(plan: RedirectPlan, own_pids: Collection[int]) -> str:
    """Return the phrase for a dry run, with the number of connections that are open now."""
    count = len(plan.direct_connections(own_pids).find_closable())
    noun = "connection" if count == 1 else "connections"
    closing = f"closes {count} open {noun} from {plan.client_label} to {plan.destination_label}"
    return f"{closing}, and turns off TLS on new ones" if plan.disables_tls else closing
