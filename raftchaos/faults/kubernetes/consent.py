"""Authorizes faults, probes, hooks and loads on Kubernetes.

There are two checks. The node and the pods in a fault's blast radius must *consent* to faults through an annotation,
which is read at the time of injection. In addition, the user who applied the experiment must have access to every
namespace that it reaches. In sets of namespaces, "" stands for the node itself.
"""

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
"""The probes that only read data which monitoring or the peers have already collected."""
_OTHERS: Final = "narrow the selection"
_FILE: Final = "kubernetes.io/config.hash"
"""The annotation with the ID that a static pod has on its node in place of its UID."""


def permission(kubernetes_node: str) -> Permission | None:
    """Return the check that precedes every injection on a Kubernetes node, or None outside of Kubernetes.

    Only Kubernetes knows who owns a workload. Elsewhere, running a peer on a machine implies consent to faults on it.
    """

    def authorize(target: str, parameters: Parameters, node: NodeContext, step: ResolvedStep) -> None:
        check(touched(target, parameters, node), kubernetes_node, step)

    return authorize if kubernetes_node else None


def check(radius: Touched, node: str, step: ResolvedStep) -> None:
    """Check that everything in a blast radius consents to faults, and that the step's user may access it.

    Raises:
        Refused: If either check fails.
        ApiServerFailed: If the answer is unknown.
    """
    try:
        server = Kubernetes(server_of_pod())
    except UsageError as error:
        raise Refused(f"it is unknown whether the node {node} allows faults: {error}", hint=error.hint) from None
    namespaces = {""} if radius.node else set[str]()
    if radius.node and consent(server.get(f"/api/v1/nodes/{node}")) != "enabled":
        raise Refused(f"the node {node} does not allow faults", hint=f"kubectl annotate node {node} {CONSENT}=enabled")
    protected = step.mandate.spared if step.mandate else ()
    checker = _Namespaces(server)
    for pod in _pods(server, radius, node, step):
        namespaces.add(checker.check(pod, {NEVER, *protected}, ""))
    if radius.whole:  # The node's consent covers its pods, except those that opt out.
        for pod in _all_on(server, node):
            checker.check(pod, set(protected).difference(PROTECTED), "enabled")
    if step.mandate is not None:
        _check_user(server, step.mandate, namespaces)


def check_asked(server: Kubernetes, experiment: ResolvedOrchestration) -> None:
    """Check that the user may access everything that an experiment's loads, hooks and probes contact.

    A request that names neither a host nor a namespace needs access to the node. Passive probes need no permission.

    Raises:
        Refused: If the user lacks access.
        NotFound: If a host cannot be resolved.
        ApiServerFailed: If the answer is unknown.
    """
    if experiment.mandate is None or not (experiment.mandate.user or experiment.mandate.within):
        return
    probes = (*experiment.steady_state, *(hook.asks for hook in experiment.hooks))
    requests: list[tuple[type[Part] | None, Mapping[str, Any]]] = [
        (declared(probe.type).parameters if probe.type in PROBES else None, probe.parameters)
        for probe in probes
        if probe.type not in _SEEN
    ]
    requests += [(type(load.sends), load.sends.complete()) for load in experiment.load]
    hosts = set[str]()
    namespaces = set[str]()
    for parameter_class, parameters in requests:
        if named_hosts := set(hosts_in(parameter_class, parameters)):
            hosts |= named_hosts
        else:
            namespaces.add(str(parameters.get("namespace", "")))
    _check_user(server, experiment.mandate, namespaces | set(_spaces_at(server, hosts)))


def _spaces_at(server: Kubernetes, hosts: Collection[str]) -> Iterator[str]:
    """Yield the namespaces of the pods and services at the given hosts.

    An address of a node yields "", and an address outside the cluster yields nothing because it needs no permission.

    Raises:
        NotFound: If a host does not resolve yet. The experiment's author could later point it anywhere.
    """
    addresses = {getattr(network[0], "ipv4_mapped", None) or network[0] for network in names.look_up_now(hosts)}
    for address in addresses:
        if address.is_loopback or address.is_unspecified:
            yield ""
        for pod in server.get(f"/api/v1/pods?{urlencode({'fieldSelector': f'status.podIP={address}'})}")["items"]:
            if address in _addresses(pod_ip["ip"] for pod_ip in pod["status"].get("podIPs") or ()):
                yield "" if pod["spec"].get("hostNetwork") else pod["metadata"]["namespace"]
    for service in server.get("/api/v1/services")["items"] if addresses else ():
        if addresses & _addresses(service["spec"].get("clusterIPs") or ()):
            yield service["metadata"]["namespace"]


def _addresses(texts: Iterable[str]) -> set[Address]:
    # A headless service has the address "None".
    return {ip_address(text) for text in texts if text != "None"}


class _Namespaces:
    """Checks the consent of pods, and caches that of their namespaces."""

    def __init__(self, server: Kubernetes) -> None:
        self._server = server
        self._said = dict[str, str]()

    def check(self, pod: Json, protected: Collection[str], default: str) -> str:
        """Return a pod's namespace, or raise `Refused` if it is protected or the pod does not consent.

        Args:
            default: The consent that applies if neither the pod nor its namespace has the annotation.
        """
        namespace = pod["metadata"]["namespace"]
        name = pod["metadata"]["name"]
        if namespace in protected:
            raise Refused(f"the fault would touch the pod {namespace}/{name}, which is protected", hint=_OTHERS)
        if namespace not in self._said:
            self._said[namespace] = consent(self._server.get(f"/api/v1/namespaces/{namespace}"))
        if consent(pod, self._said[namespace] or default) != "enabled":
            hint = f"kubectl annotate namespace {namespace} {CONSENT}=enabled"
            raise Refused(f"the fault would touch the pod {namespace}/{name}, which does not allow faults", hint=hint)
        return str(namespace)


def _check_user(server: Kubernetes, impersonation: Mandate, namespaces: Collection[str]) -> None:
    for namespace in sorted(namespaces):
        if impersonation.within and namespace != impersonation.within:
            home = impersonation.within
            message = f"it is unknown who applied it, so it may not affect anything outside the namespace {home}"
            raise Refused(message, hint=RunCommand("apply it again", "kubectl replace --force -f FILE"))
        if impersonation.user and not is_allowed(server.ask("POST", REVIEWS, review_of(impersonation, namespace))):
            raise Refused(
                may_not(impersonation.user, namespace), hint="contact the administrator of your Kubernetes roles"
            )


def _pods(server: Kubernetes, radius: Touched, node: str, step: ResolvedStep) -> Iterator[Json]:
    """Yield the current resources of the pods in a blast radius, omitting selected pods that no longer exist."""
    if radius.maker:
        labels = urlencode({"labelSelector": server.get(f"{radius.maker}/scale")["status"].get("selector", "")})
        yield from server.get(f"/api/v1/namespaces/{radius.maker.split('/')[5]}/pods?{labels}")["items"]
    selected = {pod.uid: pod for pod in step.pods}
    if not (radius.pods - selected.keys() or radius.addresses):
        for uid in sorted(radius.pods):
            with suppress(NotFound):
                yield found_pod(server, selected[uid])
        return
    unmatched_uids = set(radius.pods - selected.keys())
    for resource in _all_on(server, node):
        uids = {resource["metadata"]["uid"], (resource["metadata"].get("annotations") or {}).get(_FILE, "")}
        addresses = [ip_address(pod_ip["ip"]) for pod_ip in resource["status"].get("podIPs") or ()]
        has_own_network = not resource["spec"].get("hostNetwork")  # Otherwise the pod has the node's address.
        if uids & radius.pods or (
            has_own_network and any(address in network for network in radius.addresses for address in addresses)
        ):
            unmatched_uids -= uids
            yield resource
    if unmatched_uids:
        raise Refused(
            f"the fault would touch a pod that Kubernetes does not list on {node} ({sorted(unmatched_uids)[0]})",
            hint=_OTHERS,
        )


def _all_on(server: Kubernetes, node: str) -> list[Json]:
    pods: list[Json] = server.get(f"/api/v1/pods?fieldSelector=spec.nodeName%3D{node}")["items"]
    return pods
