"""From parameters to a network namespace, an interface and the name of a target."""

from __future__ import annotations

import contextlib
import json
import socket
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from raftchaos.errors import NotFound, Refused, UsageError
from raftchaos.faults import needs
from raftchaos.faults.network import places
from raftchaos.faults.network.places import CommandFailed, Place, PlaceGone
from raftchaos.faults.network.rules import Network
from raftchaos.faults.processes import containers, pods
from raftchaos.faults.processes.proc import first_of, processes
from raftchaos.faults.processes.selecting import target as shortened
from raftchaos.model.parameters.network import Namespace, NamespaceParameters
from raftchaos.model.resolved import Pod

_EPHEMERAL: Final = Path("/proc/sys/net/ipv4/ip_local_port_range")


def place_of(namespace: Namespace | None) -> Place:
    """The selected namespace. Raises `NotFound`, and `Refused` with the capability that is missing."""
    if namespace is None:
        return places.own()
    pid = namespace.pid or 0
    if namespace.container is not None:
        pid = first_of(containers.processes_in(namespace.container, processes()))
    try:
        place = places.named(namespace.name) if namespace.name is not None else places.of_process(pid)
    except PlaceGone as error:
        raise NotFound(str(error), hint="`ip netns list` shows those with names; or give a pid") from None
    except PermissionError:
        raise Refused(
            f"this peer may not look at the network namespace of process {pid}: it lacks the capability CAP_SYS_PTRACE",
            hint="start the peer as root",
        ) from None
    if place.own and namespace.container is not None:
        raise Refused(
            f"{namespace.container} is in the same network as this peer",
            hint="leave `namespace` out if you mean the whole node",
        )
    lacking = None if place.own else needs.why_not(["sysAdmin"])
    if lacking:
        raise Refused(f"the network namespace {namespace.text()} cannot be entered: {lacking}")
    return place


def places_of(namespace: Namespace | None, inside: Sequence[Pod]) -> list[Place]:
    """The network namespaces of these pods, or the selected one. Raises as `place_of` does, also for a pod that shares
    the network of its node: the fault would be one of the whole node."""
    return [_place_of_pod(pod) for pod in inside] if inside else [place_of(namespace)]


def _place_of_pod(pod: Pod) -> Place:
    place = place_of(Namespace(pid=first_of(pods.processes_of(pod))))
    shared = place.own
    with contextlib.suppress(Refused):  # not everybody may look at the first process of the machine
        shared = shared or place.inode == place_of(Namespace(pid=1)).inode
    if shared:
        raise Refused(
            f"the pod {pod} uses the network of its node (hostNetwork): the fault would be one of the whole node",
            hint="choose other pods, or a fault of processes",
        )
    return replace(place, pod=str(pod))


def interfaces(place: Place) -> list[str]:
    """The network interfaces of a namespace. Raises `Refused` if they cannot be read."""
    return sorted(indexes(place))


def indexes(place: Place) -> dict[str, int]:
    """The numbers of the interfaces of a namespace by name. Raises `Refused` if they cannot be read."""
    try:
        return {name: index for index, name in places.inside(place, socket.if_nameindex)}
    except (CommandFailed, PlaceGone) as error:
        raise Refused(f"the network namespace {place.path} cannot be looked at: {error}") from None


def check_interface(place: Place, name: str) -> None:
    """Raises `NotFound` if the namespace has no such interface."""
    known = interfaces(place)
    if name not in known:
        raise NotFound(
            f"there is no network interface {name}; there are: {', '.join(known)}",
            hint="name another, or leave it out for whatever interface the packets take",
        )


def leads_out(place: Place, interface: str) -> bool:
    """Whether an interface is one end of a pair (veth), whose other end is in a pod or a container."""
    return any(
        one.get("linkinfo", {}).get("info_kind") == "veth" for one in _ask(place, "-d", "link", "show", interface)
    )


def way_out(place: Place, hosts: Sequence[Network]) -> list[str]:
    """The interfaces on the routes to these hosts; those of the default routes if the hosts are none, or all there are.
    Raises `UsageError` if there is none, `Refused` if routes cannot be read."""
    if hosts and all(host.prefixlen for host in hosts):
        routes = [route for host in hosts for route in _routes_to(place, host)]
    else:
        routes = [*_ask(place, "-4", "route", "show", "default"), *_ask(place, "-6", "route", "show", "default")]
    found = sorted({str(route["dev"]) for route in routes if "dev" in route})
    if not found:
        known = ", ".join(interfaces(place))
        raise UsageError(
            "no interface is named, and no route says which one is meant",
            hint=f"say which interface; there are: {known}",
        )
    return found


def _routes_to(place: Place, host: Network) -> list[dict[str, Any]]:
    """For an address the route that the kernel would choose; for a network also routes to parts of it."""
    parts = _ask(place, f"-{host.version}", "route", "show", "root", str(host)) if host.num_addresses > 1 else []
    with contextlib.suppress(Refused):  # there may be no route, as to a name's IPv6 address on a machine without IPv6
        parts += _ask(place, "route", "get", str(host[min(1, host.num_addresses - 1)]))
    return parts


def ephemeral_ports() -> tuple[int, int]:
    """The local ports of outgoing connections, first and last."""
    first, last = _EPHEMERAL.read_text().split()
    return int(first), int(last)


def target(kind: str, place: Place, wanted: NamespaceParameters, hosts: Sequence[str] | None) -> str:
    """The target, in few words: namespace, interface, hosts, ports. Other packets make another target."""
    said = said_of(place)
    said += [wanted.interface] if wanted.interface else []
    said += hosts or ()
    for name, what in (("ports", "port"), ("local_ports", "localPort")):
        said += [f"{what}={port}" for port in getattr(wanted, name, None) or ()]
    said += [protocol] if (protocol := getattr(wanted, "protocol", None)) else []
    return shortened(kind, ",".join(said) or "all")


def interface_target(place: Place, interface: str) -> str:
    """`interface:<name>`, with the namespace before it."""
    return f"interface:{','.join([*said_of(place), interface])}"


def said_of(place: Place) -> list[str]:
    """The namespace part of a target's name: its pod or its inode; nothing for the peer's own."""
    return [] if place.own else [f"pod={place.pod}" if place.pod else f"netns={place.inode}"]


def _ask(place: Place, *words: str) -> list[dict[str, Any]]:
    try:
        found = json.loads(places.run(place, ["ip", "-j", *words]) or "[]")
    except (CommandFailed, PlaceGone, ValueError) as error:
        raise Refused(f"the network namespace {place.path} cannot be looked at: {error}") from None
    return [each for each in found if isinstance(each, dict)]
