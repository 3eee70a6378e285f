"""Whether a node of Kubernetes and its pods allow what a fault touches there, asked at the moment of the act; and
whether a user may reach what an experiment touches or asks."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Any, Final
from urllib.parse import urlencode

from raftchaos.errors import NotFound, Refused, UsageError
from raftchaos.faults.base import NodeContext
from raftchaos.faults.kubernetes.change import found_pod
from raftchaos.faults.network import names
from raftchaos.faults.targets import Permission
from raftchaos.faults.touched import Touched, touched
from raftchaos.hints import RunCommand
from raftchaos.kubernetes import (
    CONSENT,
    REVIEWS,
    Json,
    Kubernetes,
    consent,
    is_allowed,
    may_not,
    review_of,
    server_of_pod,
)
from raftchaos.model.mandate import Mandate
from raftchaos.model.names import NEVER, PROTECTED
from raftchaos.model.parameters import Parameters
from raftchaos.model.part import Part
from raftchaos.model.probes import PROBES, declared
from raftchaos.model.probes.base import hosts_in
from raftchaos.model.resolved import ResolvedOrchestration, ResolvedStep

Address = IPv4Address | IPv6Address

_SEEN: Final = frozenset({"alert", "health", "prometheus", "traffic"})
"""Probes that read what monitoring and peers have seen anyway."""
_OTHERS: Final = "say more exactly what is meant"
_FILE: Final = "kubernetes.io/config.hash"
"""The annotation by which a pod that a node has from a file is known there, instead of its UID."""


def permission(kubernetes_node: str) -> Permission | None:
    """What is asked before anything is injected on this machine, whatever the fault. Only Kubernetes knows owners of
    what runs on it; elsewhere whoever runs a peer has decided that operators may touch its machine."""

    def ask(target: str, parameters: Parameters, node: NodeContext, step: ResolvedStep) -> None:
        check(touched(target, parameters, node), kubernetes_node, step)

    return ask if kubernetes_node else None


def check(found: Touched, node: str, step: ResolvedStep) -> None:
    """Raises `Refused` unless all of it allows faults, and the step's mandate reaches there; `ApiServerFailed`."""
    try:
        server = Kubernetes(server_of_pod())
    except UsageError as error:
        raise Refused(f"it is unknown whether the node {node} allows faults: {error}", hint=error.hint) from None
    spaces = {""} if found.node else set[str]()
    if found.node and consent(server.get(f"/api/v1/nodes/{node}")) != "enabled":
        raise Refused(f"the node {node} does not allow faults", hint=f"kubectl annotate node {node} {CONSENT}=enabled")
    spared = step.mandate.spared if step.mandate else ()
    asked = _Namespaces(server)
    for pod in _pods(server, found, node, step):
        spaces.add(asked.check(pod, {NEVER, *spared}, ""))
    if found.whole:  # the node speaks for its pods, except those that say no
        for pod in _all_on(server, node):
            asked.check(pod, set(spared).difference(PROTECTED), "enabled")
    if step.mandate is not None:
        _check_user(server, step.mandate, spaces)


def check_asked(server: Kubernetes, wanted: ResolvedOrchestration) -> None:
    """The same right for what its loads, hooks and probes reach, by any name or address; what names neither is asked of
    the node. Raises `Refused` without it, `ApiServerFailed`, and `NotFound`. What was seen anyway is for all."""
    if wanted.mandate is None or not (wanted.mandate.user or wanted.mandate.within):
        return
    probes = (*wanted.steady_state, *(hook.asks for hook in wanted.hooks))
    asks: list[tuple[type[Part] | None, Mapping[str, Any]]] = [
        (declared(probe.type).parameters if probe.type in PROBES else None, probe.parameters)
        for probe in probes
        if probe.type not in _SEEN
    ]
    asks += [(type(load.sends), load.sends.complete()) for load in wanted.load]
    hosts, spaces = set[str](), set[str]()
    for kind, said in asks:
        if found := set(hosts_in(kind, said)):
            hosts |= found
        else:
            spaces.add(str(said.get("namespace", "")))
    _check_user(server, wanted.mandate, spaces | set(_spaces_at(server, hosts)))


def _spaces_at(server: Kubernetes, hosts: Collection[str]) -> Iterator[str]:
    """The namespaces of the pods and services at these hosts. What a node itself serves belongs to none; the addresses
    of a service outside of the cluster are for everybody. Raises `NotFound` for a host that leads nowhere yet: whoever
    has applied the experiment may say later where."""
    found = {getattr(each[0], "ipv4_mapped", None) or each[0] for each in names.look_up_now(hosts)}
    for address in found:
        if address.is_loopback or address.is_unspecified:
            yield ""
        for pod in server.get(f"/api/v1/pods?{urlencode({'fieldSelector': f'status.podIP={address}'})}")["items"]:
            if address in _addresses(each["ip"] for each in pod["status"].get("podIPs") or ()):
                yield "" if pod["spec"].get("hostNetwork") else pod["metadata"]["namespace"]
    for service in server.get("/api/v1/services")["items"] if found else ():
        if found & _addresses(service["spec"].get("clusterIPs") or ()):
            yield service["metadata"]["namespace"]


def _addresses(texts: Iterable[str]) -> set[Address]:
    return {ip_address(text) for text in texts if text != "None"}  # that of a headless service


class _Namespaces:
    """What namespaces say, each asked once."""

    def __init__(self, server: Kubernetes) -> None:
        self._server, self._said = server, dict[str, str]()

    def check(self, pod: Json, spared: Collection[str], default: str) -> str:
        """The namespace of a pod. Raises `Refused` if that is spared, or does not allow faults; `default` is what one
        says that says nothing."""
        space, name = pod["metadata"]["namespace"], pod["metadata"]["name"]
        if space in spared:
            raise Refused(f"the fault would touch the pod {space}/{name}, which is protected", hint=_OTHERS)
        if space not in self._said:
            self._said[space] = consent(self._server.get(f"/api/v1/namespaces/{space}"))
        if consent(pod, self._said[space] or default) != "enabled":
            hint = f"kubectl annotate namespace {space} {CONSENT}=enabled"
            raise Refused(f"the fault would touch the pod {space}/{name}, which does not allow faults", hint=hint)
        return str(space)


def _check_user(server: Kubernetes, who: Mandate, spaces: Collection[str]) -> None:
    for space in sorted(spaces):
        if who.within and space != who.within:
            told = f"nobody knows who has applied it, so it may reach nothing outside of the namespace {who.within}"
            raise Refused(told, hint=RunCommand("apply it again", "kubectl replace --force -f FILE"))
        if who.user and not is_allowed(server.ask("POST", REVIEWS, review_of(who, space))):
            raise Refused(may_not(who.user, space), hint="ask who manages the roles of Kubernetes")


def _pods(server: Kubernetes, found: Touched, node: str, step: ResolvedStep) -> Iterator[Json]:
    """The touched pods as they are now. One that was chosen and is gone is not touched any more."""
    if found.maker:
        labels = urlencode({"labelSelector": server.get(f"{found.maker}/scale")["status"].get("selector", "")})
        yield from server.get(f"/api/v1/namespaces/{found.maker.split('/')[5]}/pods?{labels}")["items"]
    chosen = {pod.uid: pod for pod in step.pods}
    if not (found.pods - chosen.keys() or found.addresses):
        for uid in sorted(found.pods):
            with suppress(NotFound):
                yield found_pod(server, chosen[uid])
        return
    left = set(found.pods - chosen.keys())
    for one in _all_on(server, node):
        names = {one["metadata"]["uid"], (one["metadata"].get("annotations") or {}).get(_FILE, "")}
        places = [ip_address(each["ip"]) for each in one["status"].get("podIPs") or ()]
        own = not one["spec"].get("hostNetwork")  # else its address is that of the node
        if names & found.pods or (own and any(place in each for each in found.addresses for place in places)):
            left -= names
            yield one
    if left:
        raise Refused(
            f"the fault would touch a pod that Kubernetes does not list on {node} ({sorted(left)[0]})", hint=_OTHERS
        )


def _all_on(server: Kubernetes, node: str) -> list[Json]:
    found: list[Json] = server.get(f"/api/v1/pods?fieldSelector=spec.nodeName%3D{node}")["items"]
    return found
