"""Resolve the parameters of a network fault to namespaces, interfaces and target names.

A *target name*, such as `network:eth0,port=80`, identifies what a fault affects.
"""

import contextlib
import ipaddress
import json
import socket
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from raftchaos.common.errors import NotFound, Refused, UsageError
from raftchaos.faults.machine import containers, pods
from raftchaos.faults.machine.procfs import iter_processes, oldest_pid
from raftchaos.faults.machine.selector import make_target_name
from raftchaos.faults.netstack import netns
from raftchaos.faults.netstack.netns import CommandError, NamespaceGoneError, NetNamespace
from raftchaos.faults.parameters.network_parameters import Namespace, NamespaceParameters
from raftchaos.faults.requirements import capabilities
from raftchaos.faults.rules.ruleset import Network
from raftchaos.faults.spec.resolved import Pod
from raftchaos.faults.traffic import Selection, Traffic

_EPHEMERAL_RANGE_FILE: Final = Path("/proc/sys/net/ipv4/ip_local_port_range")


def resolve_namespace(selection: Namespace | None) -> NetNamespace:
    """Return the selected network namespace, or the peer's own if none is selected.

    Raises:
        NotFound: The namespace does not exist.
        Refused: The peer lacks a capability, or the selected container shares the peer's network.
    """
    if selection is None:
        return netns.own_namespace()
    pid = selection.pid or 0
    if selection.container is not None:
        pid = oldest_pid(containers.container_pids(selection.container, iter_processes()))
    try:
        net_namespace = (
            netns.named_namespace(selection.name) if selection.name is not None else netns.namespace_of_process(pid)
        )
    except NamespaceGoneError as error:
        hint = "run `ip netns list` to see the named namespaces, or give a pid"
        raise NamespaceGoneError(str(error), hint=hint) from None
    except PermissionError:
        raise Refused(
            f"cannot inspect the network namespace of process {pid}: this peer lacks the capability CAP_SYS_PTRACE",
            hint="start the peer as root",
        ) from None
    if net_namespace.is_own and selection.container is not None:
        raise Refused(
            f"{selection.container} is in the same network as this peer",
            hint="omit `namespace` to target the whole node",
        )
    unsupported_reason = None if net_namespace.is_own else capabilities.unsupported_reason(["sysAdmin"])
    if unsupported_reason:
        raise Refused(f"the network namespace {selection.label()} cannot be entered: {unsupported_reason}")
    return net_namespace


def resolve_namespaces(selection: Namespace | None, target_pods: Sequence[Pod]) -> list[NetNamespace]:
    """Return the network namespaces of `target_pods`. If there are no pods, return the namespace for `selection`.

    Raises the same errors as `resolve_namespace`. A pod that shares its node's network is refused, because the fault
    would affect the whole node.
    """
    return [_resolve_pod_namespace(pod) for pod in target_pods] if target_pods else [resolve_namespace(selection)]


def _resolve_pod_namespace(pod: Pod) -> NetNamespace:
    namespace = resolve_namespace(Namespace(pid=oldest_pid(pods.pod_pids(pod))))
    uses_host_network = namespace.is_own
    with contextlib.suppress(Refused):  # The peer may lack permission to inspect the init process.
        uses_host_network = uses_host_network or namespace.inode == resolve_namespace(Namespace(pid=1)).inode
    if uses_host_network:
        raise Refused(
            f"the pod {pod} uses the network of its node (hostNetwork): the fault would affect the whole node",
            hint="choose other pods, or use a process fault",
        )
    return replace(namespace, pod=str(pod))


def list_interfaces(namespace: NetNamespace) -> list[str]:
    """Return the sorted interface names of a namespace. Raises `NamespaceGoneError` or `Refused`."""
    return sorted(interface_indexes(namespace))


def interface_indexes(namespace: NetNamespace) -> dict[str, int]:
    """Return the interface indexes of a namespace by name. Raises `NamespaceGoneError` or `Refused`."""
    try:
        return {name: index for index, name in netns.call_in(namespace, socket.if_nameindex)}
    except CommandError as error:
        raise Refused(f"the network namespace {namespace.path} cannot be inspected: {error}") from None


def check_interface(namespace: NetNamespace, name: str) -> None:
    """Raise `NotFound` if the namespace has no interface with this name."""
    available = list_interfaces(namespace)
    if name not in available:
        raise NotFound(
            f"there is no network interface {name}; available interfaces: {', '.join(available)}",
            hint="choose another interface, or omit it to match packets on any interface",
        )


def is_veth(namespace: NetNamespace, interface: str) -> bool:
    """Return whether an interface is one end of a veth pair, the virtual link that connects a pod or container."""
    return any(
        link.get("linkinfo", {}).get("info_kind") == "veth"
        for link in _run_ip(namespace, "-d", "link", "show", interface)
    )


def remote_networks(traffic: Traffic) -> list[Network]:
    """Return the networks to which selected traffic may go, for `egress_interfaces`."""
    if traffic.destinations is not None:
        return [ipaddress.ip_network(address) for address in {address for address, _ in traffic.destinations}]
    # Unlike the whole address space, which stands for the default routes, its parts include every unicast route.
    networks = ["0.0.0.0/1", "128.0.0.0/1", "2000::/3", "fc00::/7"]
    if traffic.client.owner is not None:
        networks.append("127.0.0.1")
    return list(map(ipaddress.ip_network, networks))


def egress_interfaces(namespace: NetNamespace, hosts: Sequence[Network]) -> list[str]:
    """Return the interfaces through which packets to `hosts` leave the namespace.

    If `hosts` is empty or includes a network that covers all addresses, the default routes are used.

    Raises:
        UsageError: No route was found.
        Refused: The routes cannot be read.
        NamespaceGoneError: The namespace no longer exists.
    """
    if hosts and all(host.prefixlen > 0 for host in hosts):
        routes = [route for host in hosts for route in _routes_to(namespace, host)]
    else:
        routes = [
            *_run_ip(namespace, "-4", "route", "show", "default"),
            *_run_ip(namespace, "-6", "route", "show", "default"),
        ]
    devices = sorted({str(route["dev"]) for route in routes if "dev" in route})
    if not devices:
        available = ", ".join(list_interfaces(namespace))
        raise UsageError(
            "no interface was given, and none could be determined from the routing table",
            hint=f"specify an interface; available: {available}",
        )
    return devices


def _routes_to(namespace: NetNamespace, host: Network) -> list[dict[str, Any]]:
    """Return the routes to `host`, which is a single address or a network.

    The result includes the route that the kernel would choose for the first host address. For a network, it also
    includes the routes to all of its subnets.
    """
    routes = (
        _run_ip(namespace, f"-{host.version}", "route", "show", "root", str(host)) if host.num_addresses > 1 else []
    )
    # There may be no route, as for an IPv6 address on a machine without IPv6.
    with contextlib.suppress(Refused):
        first_host_address = host[min(1, host.num_addresses - 1)]
        routes += _run_ip(namespace, "route", "get", str(first_host_address))
    return routes


def ephemeral_ports() -> tuple[int, int]:
    """Return the lowest and highest ephemeral port. Outgoing connections take their source port from this range."""
    first, last = _EPHEMERAL_RANGE_FILE.read_text().split()
    return int(first), int(last)


def target_name(
    kind: str, namespace: NetNamespace, parameters: NamespaceParameters, hosts: Sequence[str] | None
) -> str:
    """Return a target's name, made of its namespace, interface, hosts, ports and protocol.

    Faults that select different packets get different target names.
    """
    labels = namespace_labels(namespace)
    if parameters.interface:
        labels.append(parameters.interface)
    labels += hosts or ()
    if selection := Selection.of(parameters):
        labels.append(selection.label)
    for attribute, label in (("ports", "port"), ("local_ports", "localPort"), ("names", "name")):
        labels += [f"{label}={value}" for value in getattr(parameters, attribute, None) or ()]
    if protocol := getattr(parameters, "protocol", None):
        labels.append(protocol)
    return make_target_name(kind, ",".join(labels) or "all")


def interface_target(namespace: NetNamespace, interface: str) -> str:
    """Return the target name `interface:<name>`, or `interface:<namespace>,<name>` outside the peer's namespace."""
    return f"interface:{','.join([*namespace_labels(namespace), interface])}"


def namespace_labels(namespace: NetNamespace) -> list[str]:
    """Return the labels that identify a namespace in a target name.

    The result is one label with the pod's name or the namespace's inode. It is empty for the peer's own namespace.
    """
    if namespace.is_own:
        return []
    return [f"pod={namespace.pod}" if namespace.pod else f"netns={namespace.inode}"]


def _run_ip(namespace: NetNamespace, *arguments: str) -> list[dict[str, Any]]:
    try:
        entries = json.loads(netns.run(namespace, ["ip", "-j", *arguments]) or "[]")
    except (CommandError, ValueError) as error:
        raise Refused(f"the network namespace {namespace.path} cannot be inspected: {error}") from None
    return [entry for entry in entries if isinstance(entry, dict)]
