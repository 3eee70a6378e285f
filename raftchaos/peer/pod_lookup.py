"""Finds the pods that an orchestration means, before it is submitted: Kubernetes is asked, and the seed chooses."""

from __future__ import annotations

import asyncio
from collections.abc import Container, Iterator, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core.targeting import by_hash, wanted_of
from raftchaos.errors import ApiServerFailed, Refused, UsageError
from raftchaos.faults.kubernetes.consent import check_asked
from raftchaos.hints import InspectWith
from raftchaos.kubernetes import (
    CONSENT,
    GONE,
    NODE_LABEL,
    Json,
    Kubernetes,
    consent,
    labels_text,
    maker_of,
    nodes_with,
    pods_with,
    server_of_pod,
)
from raftchaos.model.faults import FAULTS
from raftchaos.model.nodes import Node
from raftchaos.model.pod_probes import GRPC, KUBELET, PodProbe
from raftchaos.model.resolved import Pod, PodRule, ResolvedOrchestration
from raftchaos.records.record import pack

_LOOK: Final = 10.0
"""Seconds for all questions that one orchestration needs."""


async def with_pods(orchestration: ResolvedOrchestration, nodes: Mapping[str, Node]) -> ResolvedOrchestration:
    """The orchestration with the pods that its rules choose now: first those that it has already. Raises `Refused` with
    the reason if there are none, or if its user may not reach what it asks, and `ApiServerFailed`."""
    if not orchestration.in_pods:
        return orchestration
    peers = {node.labels[NODE_LABEL]: name for name, node in sorted(nodes.items()) if NODE_LABEL in node.labels}
    try:
        server = Kubernetes(server_of_pod())
    except UsageError:
        raise Refused(
            "this peer does not run in Kubernetes, so it cannot look up pods",
            hint=f"ask one that does (--peer): {', '.join(peers.values()) or 'there is none, see docs/kubernetes.md'}",
        ) from None
    try:
        async with asyncio.timeout(_LOOK):
            return await asyncio.to_thread(_looked_up, server, orchestration, peers)
    except TimeoutError:
        raise ApiServerFailed(f"the API server has not said within {_LOOK:.0f} s which pods are meant") from None


def _looked_up(server: Kubernetes, wanted: ResolvedOrchestration, peers: Mapping[str, str]) -> ResolvedOrchestration:
    check_asked(server, wanted)
    known: dict[tuple[bytes, bool], list[Pod]] = {}
    before = frozenset(pod.uid for step in wanted.steps for pod in step.pods)
    steps = []
    for step in wanted.steps:
        found: dict[str, Pod] = {}
        of_makers = all(fault.type in FAULTS and FAULTS[fault.type].parameters.of_makers for fault in step.faults)
        for rule in step.pod_rules:
            key = pack(rule), of_makers
            if key not in known:
                known[key] = choose(rule, *_asked(server, rule), wanted.seed, peers, before, of_makers=of_makers)
            found |= {pod.uid: pod for pod in known[key]}
        if len(found) > limits.PODS:
            raise Refused(f"the step {step.name!r} would be done to {len(found)} pods, expected at most {limits.PODS}")
        steps.append(replace(step, pods=tuple(found.values())))
    return replace(wanted, steps=tuple(steps))


def _asked(server: Kubernetes, rule: PodRule) -> tuple[Json, Sequence[Json], Sequence[int | str]]:
    """The namespace of a rule, its pods with the right labels, and the numbers or names of the ports that are meant."""
    place = f"/api/v1/namespaces/{rule.namespace}"
    selector, ports = dict(rule.selector), [rule.port] if rule.port else []
    try:
        namespace = server.get(place)
        if rule.service:
            service = server.get(f"{place}/services/{rule.service}")["spec"]
            asked = service.get("selector") or {}
            for key in asked.keys() & selector.keys():
                if asked[key] != selector[key]:
                    found = f"the service {rule.namespace}/{rule.service} selects pods with {key}={asked[key]}"
                    raise Refused(f"{found}, expected {key}={selector[key]}", hint="correct targetServices")
            selector |= asked
            ports = ports or [one.get("targetPort") or one["port"] for one in service.get("ports", [])]
    except ApiServerFailed as error:
        if error.status != GONE:
            raise
        raise Refused(str(error), hint="correct targetPods or targetServices") from None
    if rule.service and not selector:
        raise Refused(f"the service {rule.namespace}/{rule.service} selects no pods", hint="say which: `selector`")
    pods = pods_with(server, rule.namespace, selector)
    if rule.node_selector:
        there = nodes_with(server, rule.node_selector)
        if not there:
            raise Refused(
                f"no node of Kubernetes has the labels {labels_text(rule.node_selector)}",
                hint=InspectWith("kubectl get nodes --show-labels", "them"),
            )
        pods = [pod for pod in pods if pod["spec"].get("nodeName") in there]
    return namespace, pods, ports


def choose(
    rule: PodRule,
    namespace: Json,
    pods: Sequence[Json],
    ports: Sequence[int | str],
    seed: int,
    peers: Mapping[str, str],
    before: Container[str] = (),
    *,
    of_makers: bool = False,
) -> list[Pod]:
    """The chosen pods of those that match, as Kubernetes describes them. Raises `Refused`.

    `ports` are those that are meant, by number or name; none: all that a pod declares. `peers` are the nodes of this
    cluster by the node of Kubernetes that they are on. Pods of `before`, by their UID, are chosen first. `of_makers`:
    one of those that the same has made is enough.
    """
    said = f"{rule.namespace}/{rule.service or labels_text(rule.selector) or ','.join(rule.names) or '*'}"
    if rule.node_selector:
        said += f" on nodes with {labels_text(rule.node_selector)}"
    running = [pod for pod in pods if pod["status"].get("phase") == "Running" and "deletionTimestamp" not in _meta(pod)]
    if rule.names:
        running = [pod for pod in running if _meta(pod)["name"] in rule.names]
    if not running:
        raise Refused(f"no pod of {said} is running", hint=InspectWith("kubectl get pods", "them"))
    default = consent(namespace)
    allowed = {_meta(pod)["name"]: pod for pod in running if consent(pod, default) == "enabled"}
    if not allowed:
        raise Refused(
            f"no pod of {said} allows faults",
            hint=f"kubectl annotate namespace {rule.namespace} {CONSENT}=enabled",
        )
    wanted = wanted_of(rule, len(allowed))
    if wanted is None and (missing := sorted(set(rule.names) - set(allowed))):
        raise Refused(f"of the pods {said} these do not run or allow no faults: {', '.join(missing)}")
    order = sorted(by_hash(seed, list(allowed)), key=lambda name: _meta(allowed[name])["uid"] not in before)
    names = sorted(order[: wanted or len(rule.names) or 1])
    if of_makers:
        names = sorted({maker_of(_meta(allowed[name])): name for name in names}.values())
    return [_pod(rule, allowed[name], ports, peers) for name in names]


def _pod(rule: PodRule, found: Json, ports: Sequence[int | str], peers: Mapping[str, str]) -> Pod:
    name, node = _meta(found)["name"], found["spec"]["nodeName"]
    containers = [one["name"] for one in found["spec"]["containers"]]
    if rule.container and rule.container not in containers:
        raise Refused(f"the pod {rule.namespace}/{name} has no container {rule.container}: {', '.join(containers)}")
    if node not in peers:
        raise Refused(
            f"the pod {rule.namespace}/{name} is on the node {node}, where no peer of this cluster is",
            hint="deploy/kubernetes/nodes starts one on each node",
        )
    container = rule.container or containers[0]
    open_ports = _ports(found, ports)
    probes = tuple(dict.fromkeys(one for one in _probes(found["spec"]) if one.port in open_ports))
    return Pod(rule.namespace, name, _meta(found)["uid"], container, peers[node], open_ports, probes)


def _ports(pod: Json, wanted: Sequence[int | str]) -> tuple[int, ...]:
    """The numbers of the wanted TCP ports of a pod; of all that its containers declare if none is wanted."""
    declared = [port for one in pod["spec"]["containers"] for port in one.get("ports", [])]
    known = {port.get("name", ""): port["containerPort"] for port in declared if port.get("protocol", "TCP") == "TCP"}
    if not wanted:
        return tuple(sorted({port["containerPort"] for port in declared if port.get("protocol", "TCP") == "TCP"}))
    found = {port if isinstance(port, int) else known.get(port, 0) for port in wanted}
    return tuple(sorted(found - {0}))


def _probes(spec: Json) -> Iterator[PodProbe]:
    """What the kubelet asks the containers of a pod over the network."""
    for container in [*spec["containers"], *spec.get("initContainers", [])]:
        named = {port.get("name", ""): port["containerPort"] for port in container.get("ports", [])}
        for kind in ("startupProbe", "livenessProbe", "readinessProbe"):
            probe = container.get(kind, {})
            http, tcp, grpc = (probe.get(way) for way in ("httpGet", "tcpSocket", "grpc"))
            if (asked := http or tcp or grpc) is None or asked.get("host"):  # that is asked instead of the pod
                continue
            port = asked["port"] if isinstance(asked["port"], int) else named.get(asked["port"], 0)
            if http:
                said = {header["name"].lower(): header["value"] for header in http.get("httpHeaders", [])}
                path = "/" + http.get("path", "").removeprefix("/")
                yield PodProbe(port, path, said.get("user-agent", KUBELET), http.get("scheme") == "HTTPS")
            else:
                yield PodProbe(port, GRPC if grpc else "")


def _meta(resource: Json) -> dict[str, Any]:
    found: dict[str, Any] = resource["metadata"]
    return found
