"""Determines the blast radius of a target: the pods that a fault affects, and whether it affects the node.

A pod can be reached through its processes, its container, its network, its address or its disk. Permissions are
therefore checked against what a target really is on the machine, not against the selector that chose it. A target of an
unknown kind counts as the entire node, which needs the most privileges, so a new fault type is restricted by default.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from raftchaos.errors import NotFound, Refused
from raftchaos.faults.base import NodeContext
from raftchaos.faults.network import names, places, where
from raftchaos.faults.network.rules import Network
from raftchaos.faults.processes import listening, pods, selecting, units
from raftchaos.faults.processes.containers import groups_of
from raftchaos.faults.processes.proc import processes, with_descendants
from raftchaos.model.parameters import Parameters
from raftchaos.model.parameters.network import NamespaceParameters, NetworkParameters, port_range
from raftchaos.model.parameters.selection import ProcessSelection

Finder = Callable[[str, Parameters, NodeContext], "Touched"]
"""Computes the blast radius of one kind of target from its name, the fault's parameters and the node."""

_NETWORK: Final = re.compile(r"netns=(\d+)")


class Touched(NamedTuple):
    """The parts of a Kubernetes node that a fault affects."""

    node: bool = False
    """Whether the fault affects something that belongs to no pod."""
    whole: bool = False
    """Whether the fault affects the entire node, including all of its pods."""
    pods: frozenset[str] = frozenset()
    """The UIDs of the pods that are known to be affected."""
    addresses: tuple[Network, ...] = ()
    """Pods with these addresses are also affected, because the node forwards their traffic."""
    maker: str = ""
    """The API path of a workload controller, such as a Deployment, whose pods are affected on all nodes."""


_WHOLE: Final = Touched(node=True, whole=True)


def touched(target: str, parameters: Parameters, node: NodeContext) -> Touched:
    """Return the current blast radius of a target (`<kind>:<name>`). This reads /proc.

    Raises:
        Refused: If the target leads into a pod that cannot be identified.
    """
    kind, _, name = target.partition(":")
    try:
        return _FOUND.get(kind, _as_chosen)(name, parameters, node)
    except NotFound:  # The target no longer exists, so nothing is affected.
        return Touched()


def _as_chosen(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    return Touched(pods=frozenset(pod.uid for pod in node.pods)) if node.pods else _WHOLE


def _whole(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    return _WHOLE


def _maker(kind: str) -> Finder:
    def find(name: str, parameters: Parameters, node: NodeContext) -> Touched:
        namespace, _, controller_name = name.partition("/")
        return Touched(maker=f"/apis/apps/v1/namespaces/{namespace}/{kind}/{controller_name}")

    return find


def _process(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    return _of([int(name)])


def _selected(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    return _of(_selection(parameters, node))


def _unit(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    return _of(process.pid for process in units.processes_of(name, ()))


def _command(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    """Return the entire node, since a command can do anything, with the pods of the selected processes."""
    selects = isinstance(parameters, ProcessSelection) and parameters.selects
    selected = _of(_selection(parameters, node)) if selects else Touched()
    return _WHOLE._replace(pods=selected.pods)


def _limited(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    """Return the radius of all processes in the cgroups of the selected processes."""
    groups = {_unified(pid) for pid in _selection(parameters, node)}
    return _of(pid for pid in _everybody() if any(units.within(groups_of(pid), group) for group in groups))


def _folder(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    owners = pods.owners_of(name)
    return Touched(node=not node.pods, pods=owners | {pod.uid for pod in node.pods})


def _network(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    interface = parameters.interface if isinstance(parameters, NamespaceParameters) else None
    return _network_traffic(name, parameters, node, interface)


def _network_traffic(name: str, parameters: Parameters, node: NodeContext, interface: str | None) -> Touched:
    """Return the radius of a fault on the traffic of a network namespace.

    A pod's namespace affects all processes in it. The node's namespace also forwards the traffic of pods, so it affects
    the pods that the parameters identify by address or listening port. An interface that leads into a pod is refused.
    """
    if node.pods:
        return _as_chosen(name, parameters, node)
    match = _NETWORK.match(name)
    inode = int(match[1]) if match else places.own().inode
    if inode not in {places.own().inode, *_networks([1])}:
        return _of(pid for pid in _everybody() if _networks([pid]) == {inode})
    if interface and where.leads_out(places.own(), interface):
        raise Refused(
            f"the interface {interface} leads into a pod or a container",
            hint="choose the pod itself, with targetPods, or name it as `namespace`",
        )
    remote_hosts = parameters.remote_hosts if isinstance(parameters, NamespaceParameters) else None
    local_ports = parameters.local_ports if isinstance(parameters, NetworkParameters) else None
    networks, host_names = names.split(remote_hosts or ())
    networks += names.look_up_now(host_names)
    port_ranges = [port_range(port) for port in local_ports or ()]
    listening_pids = listening.on_ports(port_ranges, processes()) if port_ranges else frozenset()
    listeners_radius = _of(listening_pids)
    return _WHOLE._replace(
        pods=listeners_radius.pods, addresses=tuple(network for network in networks if network.prefixlen)
    )


def _interface(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    """Take the interface from the target's name, because it may have been derived from the routes."""
    return _network_traffic(name, parameters, node, name.rpartition(",")[2])


_FOUND: Final[Mapping[str, Finder]] = {
    "command": _command,
    "deployment": _maker("deployments"),
    "interface": _interface,
    "io": _limited,
    "network": _network,
    "node": _whole,
    "path": _folder,
    "process": _process,
    "processes": _selected,
    "replicaset": _maker("replicasets"),
    "statefulset": _maker("statefulsets"),
    "unit": _unit,
}


def _of(pids: Iterable[int]) -> Touched:
    """Return the radius of some processes and their descendants, which may die with them.

    Descendants matter because a pod's containers are children of a container runtime process that is in no pod.
    """
    # A process without cgroups has exited.
    uids = {pods.pod_of(groups) for pid in with_descendants(pids) if (groups := groups_of(pid))}
    return Touched(node=None in uids, pods=frozenset(filter(None, uids)))


def _selection(parameters: Parameters, node: NodeContext) -> list[int]:
    selection = parameters if isinstance(parameters, ProcessSelection) else ProcessSelection()
    return [process.pid for process in selecting.select(selection, (), node.pods)]


def _everybody() -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]


def _unified(pid: int) -> str:
    """Return the path of a process's cgroup in the v2 hierarchy."""
    lines = (groups_of(pid) or "").splitlines()
    return next((line[3:] for line in lines if line.startswith("0::")), "/")


def _networks(pids: Iterable[int]) -> set[int]:
    """Return the inodes of the network namespaces of those processes that can be inspected."""
    inodes = set()
    for pid in pids:
        try:
            inodes.add(Path(f"/proc/{pid}/ns/net").stat().st_ino)
        except OSError:  # The process has exited, or is a kernel thread.
            continue
    return inodes
