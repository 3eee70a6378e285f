"""What a fault touches: found on the machine from its targets, not from the words by which they were chosen.

A pod has many names: its processes, its container, its network, its address, its disk. Code that asks whether something
may be touched asks it of what is found here. A target of which nothing more can be found is the whole node, which needs
the most rights; so a type of fault that says little gets no more than one that says all.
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
"""What one kind of target is: from its name, the parameters of the fault, and the node with the chosen pods."""

_NETWORK: Final = re.compile(r"netns=(\d+)")


class Touched(NamedTuple):
    """What is touched on a node of Kubernetes."""

    node: bool = False
    """What belongs to no pod."""
    whole: bool = False
    """All of the node, and so its pods, too."""
    pods: frozenset[str] = frozenset()
    """UIDs of pods of which something was found."""
    addresses: tuple[Network, ...] = ()
    """Pods at these addresses, too: the node passes on what they send and get."""
    maker: str = ""
    """The path of what makes and removes pods, as Kubernetes has it: all of its pods, on any node."""


_WHOLE: Final = Touched(node=True, whole=True)


def touched(target: str, parameters: Parameters, node: NodeContext) -> Touched:
    """What a target (`<what>:<name>`) of a fault with these parameters is, now. Takes some looks at /proc. Raises
    `Refused` for a way into a pod that does not tell which one."""
    what, _, name = target.partition(":")
    try:
        return _FOUND.get(what, _as_chosen)(name, parameters, node)
    except NotFound:  # it has ended, so nothing of it is touched
        return Touched()


def _as_chosen(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    return Touched(pods=frozenset(pod.uid for pod in node.pods)) if node.pods else _WHOLE


def _whole(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    return _WHOLE


def _maker(kind: str) -> Finder:
    def found(name: str, parameters: Parameters, node: NodeContext) -> Touched:
        namespace, _, own = name.partition("/")
        return Touched(maker=f"/apis/apps/v1/namespaces/{namespace}/{kind}/{own}")

    return found


def _process(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    return _of([int(name)])


def _selected(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    return _of(_selection(parameters, node))


def _unit(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    return _of(each.pid for each in units.processes_of(name, ()))


def _command(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    """It may do anything on the node; what it restarts is selected."""
    selects = isinstance(parameters, ProcessSelection) and parameters.selects
    selected = _of(_selection(parameters, node)) if selects else Touched()
    return _WHOLE._replace(pods=selected.pods)


def _limited(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    """The control groups of the selected processes, with all that is in them."""
    groups = {_unified(pid) for pid in _selection(parameters, node)}
    return _of(pid for pid in _everybody() if any(units.within(groups_of(pid), one) for one in groups))


def _folder(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    owners = pods.owners_of(name)
    return Touched(node=not node.pods, pods=owners | {pod.uid for pod in node.pods})


def _network(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    interface = parameters.interface if isinstance(parameters, NamespaceParameters) else None
    return _network_traffic(name, parameters, node, interface)


def _network_traffic(name: str, parameters: Parameters, node: NodeContext, interface: str | None) -> Touched:
    """All that is in a network namespace. In that of the node, which passes on what pods send, those that are named:
    by their addresses, by a port on which they listen, or by the interface that leads to them."""
    if node.pods:
        return _as_chosen(name, parameters, node)
    found = _NETWORK.match(name)
    inode = int(found[1]) if found else places.own().inode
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
    ranges = [port_range(port) for port in local_ports or ()]
    users = listening.on_ports(ranges, processes()) if ranges else frozenset()
    inside = _of(users)
    return _WHOLE._replace(pods=inside.pods, addresses=tuple(each for each in networks if each.prefixlen))


def _interface(name: str, parameters: Parameters, node: NodeContext) -> Touched:
    """The interface may follow from the routes to the hosts."""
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
"""By what a target is."""


def _of(found: Iterable[int]) -> Touched:
    """Processes by their numbers, and those below them, which may end with them: the containers of a pod are below a
    process of the container runtime, which is in no pod."""
    uids = {pods.pod_of(groups) for pid in with_descendants(found) if (groups := groups_of(pid))}  # else it has ended
    return Touched(node=None in uids, pods=frozenset(filter(None, uids)))


def _selection(parameters: Parameters, node: NodeContext) -> list[int]:
    selection = parameters if isinstance(parameters, ProcessSelection) else ProcessSelection()
    return [each.pid for each in selecting.select(selection, (), node.pods)]


def _everybody() -> list[int]:
    return [int(name) for name in os.listdir("/proc") if name.isdigit()]


def _unified(pid: int) -> str:
    """The path of its group in cgroup v2."""
    lines = (groups_of(pid) or "").splitlines()
    return next((line[3:] for line in lines if line.startswith("0::")), "/")


def _networks(pids: Iterable[int]) -> set[int]:
    """The network namespaces of processes, as far as they can be told."""
    found = set()
    for pid in pids:
        try:
            found.add(Path(f"/proc/{pid}/ns/net").stat().st_ino)
        except OSError:  # it has ended, or is a kernel thread
            continue
    return found
