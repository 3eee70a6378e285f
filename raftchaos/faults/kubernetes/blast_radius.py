"""Determines the blast radius of a target: the pods that a fault on it affects, and whether the node is affected.

A fault can affect a pod through the pod's processes, container, network, address or disk. Permissions are therefore
checked against what the fault actually affects on the machine, not against the selector that chose the target.

A target of an unknown kind is assumed to affect the selected pods or, if no pods are selected, the entire node.
Affecting the entire node requires the most privileges, so a new fault type is restricted by default.
"""

import os
import re
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from raftchaos.common.errors import NotFound, Refused
from raftchaos.common.schema.fault_type import Parameters
from raftchaos.faults.base import NodeContext
from raftchaos.faults.machine import pods, procfs, selector, systemd
from raftchaos.faults.machine.containers import read_cgroup_file
from raftchaos.faults.machine.procfs import iter_processes, with_descendants
from raftchaos.faults.netstack import netns
from raftchaos.faults.parameters.network_parameters import port_range
from raftchaos.faults.parameters.process_selector import ProcessSelection
from raftchaos.faults.rules.ruleset import Network
from raftchaos.faults.selection import host_resolver, target_resolver

RadiusFinder = Callable[[str, Parameters, NodeContext], "TargetBlastRadius"]
"""Computes the blast radius of one kind of target from its name, the fault's parameters and the node."""

_NETNS_INODE: Final = re.compile(r"netns=(\d+)")


class TargetBlastRadius(NamedTuple):
    """The parts of a Kubernetes node that a fault affects."""

    affects_node: bool = False
    """Whether the fault affects something that belongs to no pod."""
    affects_all_pods: bool = False
    """Whether the fault affects the entire node, including all of its pods."""
    pod_uids: frozenset[str] = frozenset()
    """The UIDs of the pods that are known to be affected."""
    addresses: tuple[Network, ...] = ()
    """The IP networks whose pods are also affected, because the node forwards the traffic of those pods."""
    controller_path: str | None = None
    """The API path of a workload controller, such as a Deployment, whose pods are affected on all nodes."""


_ENTIRE_NODE: Final = TargetBlastRadius(affects_node=True, affects_all_pods=True)


def find_blast_radius(target: str, parameters: Parameters, node: NodeContext) -> TargetBlastRadius:
    """Return the current blast radius of a target (`<kind>:<name>`). This reads /proc.

    Raises:
        Refused: If the target belongs to a pod that cannot be identified.
    """
    kind, _, name = target.partition(":")
    try:
        return _FINDER_BY_TARGET_KIND.get(kind, _selected_pods_radius)(name, parameters, node)
    except NotFound:  # The target no longer exists, so nothing is affected.
        return TargetBlastRadius()


def _selected_pods_radius(name: str, parameters: Parameters, node: NodeContext) -> TargetBlastRadius:
    """Return a radius of the pods that the experiment selects (`node.pods`), or the entire node if it selects none."""
    return TargetBlastRadius(pod_uids=frozenset(pod.uid for pod in node.pods)) if node.pods else _ENTIRE_NODE


def _node_radius(name: str, parameters: Parameters, node: NodeContext) -> TargetBlastRadius:
    return _ENTIRE_NODE


def _controller_finder(kind: str) -> RadiusFinder:
    def find(name: str, parameters: Parameters, node: NodeContext) -> TargetBlastRadius:
        namespace, _, controller_name = name.partition("/")
        return TargetBlastRadius(controller_path=f"/apis/apps/v1/namespaces/{namespace}/{kind}/{controller_name}")

    return find


def _process_radius(name: str, parameters: Parameters, node: NodeContext) -> TargetBlastRadius:
    return _radius_of_pids([int(name)])


def _selection_radius(name: str, parameters: Parameters, node: NodeContext) -> TargetBlastRadius:
    return _radius_of_pids(_selected_pids(parameters, node))


def _unit_radius(name: str, parameters: Parameters, node: NodeContext) -> TargetBlastRadius:
    return _radius_of_pids(process.pid for process in systemd.unit_processes(name, ()))


def _command_radius(name: str, parameters: Parameters, node: NodeContext) -> TargetBlastRadius:
    """Return the entire node as the radius, because a command can do anything.

    If the parameters also select processes, `pod_uids` lists the pods of those processes.
    """
    selects_processes = isinstance(parameters, ProcessSelection) and parameters.has_selector
    selection_radius = _radius_of_pids(_selected_pids(parameters, node)) if selects_processes else TargetBlastRadius()
    return _ENTIRE_NODE._replace(pod_uids=selection_radius.pod_uids)


def _cgroup_radius(name: str, parameters: Parameters, node: NodeContext) -> TargetBlastRadius:
    """Return the radius of all processes in the cgroups of the selected processes."""
    cgroups = {_cgroup_v2_path(pid) for pid in _selected_pids(parameters, node)}
    return _radius_of_pids(
        pid for pid in _all_pids() if any(systemd.is_in_cgroup(read_cgroup_file(pid), cgroup) for cgroup in cgroups)
    )


def _path_radius(name: str, parameters: Parameters, node: NodeContext) -> TargetBlastRadius:
    owner_uids = pods.pods_owning_path(name)
    return TargetBlastRadius(affects_node=not node.pods, pod_uids=owner_uids | {pod.uid for pod in node.pods})


def _network_radius(name: str, parameters: Parameters, node: NodeContext) -> TargetBlastRadius:
    return _traffic_radius(name, parameters, node, getattr(parameters, "interface", None))


def _traffic_radius(name: str, parameters: Parameters, node: NodeContext, interface: str | None) -> TargetBlastRadius:
    """Return the radius of a fault on the traffic of a network namespace.

    A fault in a pod's namespace affects all processes in that namespace. The node's namespace also forwards the traffic
    of pods, so a fault there affects the pods that the parameters identify by address or listening port.

    Raises:
        Refused: If `interface` is a veth interface, which connects the node to a pod.
    """
    if node.pods:
        return _selected_pods_radius(name, parameters, node)
    match = _NETNS_INODE.match(name)
    inode = int(match[1]) if match else netns.own_namespace().inode
    if inode not in {netns.own_namespace().inode, *_netns_inodes([1])}:
        return _radius_of_pids(pid for pid in _all_pids() if _netns_inodes([pid]) == {inode})
    if interface and target_resolver.is_veth(netns.own_namespace(), interface):
        raise Refused(
            f"the interface {interface} leads into a pod or a container",
            hint="choose the pod itself, with targetPods, or select its network with `namespace`",
        )
    # Use `getattr`, because a plug-in may declare these parameters without subclassing a built-in parameter class.
    remote_hosts = getattr(parameters, "hosts", None) or getattr(parameters, "servers", None)
    local_ports = getattr(parameters, "local_ports", None)
    networks, host_names = host_resolver.split_hosts(remote_hosts or ())
    networks += host_resolver.resolve_names_blocking(host_names)
    port_ranges = [port_range(port) for port in local_ports or ()]
    listening_pids = procfs.pids_listening_on_ports(port_ranges, iter_processes()) if port_ranges else frozenset()
    listeners_radius = _radius_of_pids(listening_pids)
    return _ENTIRE_NODE._replace(
        pod_uids=listeners_radius.pod_uids, addresses=tuple(network for network in networks if network.prefixlen > 0)
    )


def _interface_radius(name: str, parameters: Parameters, node: NodeContext) -> TargetBlastRadius:
    """Return the radius of a network interface.

    The interface's name is taken from the target, because the parameters may omit it.
    """
    return _traffic_radius(name, parameters, node, name.rpartition(",")[2])


_FINDER_BY_TARGET_KIND: Final[Mapping[str, RadiusFinder]] = {
    "command": _command_radius,
    "deployment": _controller_finder("deployments"),
    "interface": _interface_radius,
    "io": _cgroup_radius,
    "network": _network_radius,
    "node": _node_radius,
    "path": _path_radius,
    "process": _process_radius,
    "processes": _selection_radius,
    "replicaset": _controller_finder("replicasets"),
    "statefulset": _controller_finder("statefulsets"),
    "unit": _unit_radius,
}


def _radius_of_pids(pids: Iterable[int]) -> TargetBlastRadius:
    """Return the radius of some processes and their descendants.

    Descendants are included because they may die with their ancestor. For example, the container runtime belongs to no
    pod, but the containers of pods are its children.
    """
    # Processes without a cgroup file have exited and are skipped. The UID is None for a process outside any pod.
    uids = {pods.parse_pod_uid(cgroup_text) for pid in with_descendants(pids) if (cgroup_text := read_cgroup_file(pid))}
    return TargetBlastRadius(affects_node=None in uids, pod_uids=frozenset(filter(None, uids)))


def _selected_pids(parameters: Parameters, node: NodeContext) -> list[int]:
    selection = parameters if isinstance(parameters, ProcessSelection) else ProcessSelection()
    return [process.pid for process in selector.select(selection, (), node.pods)]


def _all_pids() -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]


def _cgroup_v2_path(pid: int) -> str:
    """Return the path of a process's cgroup in the v2 hierarchy."""
    lines = (read_cgroup_file(pid) or "").splitlines()
    return next((line.removeprefix("0::") for line in lines if line.startswith("0::")), "/")


def _netns_inodes(pids: Iterable[int]) -> set[int]:
    """Return the inodes of the processes' network namespaces, skipping processes that cannot be inspected."""
    inodes = set()
    for pid in pids:
        try:
            inodes.add(Path(f"/proc/{pid}/ns/net").stat().st_ino)
        except OSError:  # The process has exited, or is a kernel thread.
            continue
    return inodes
