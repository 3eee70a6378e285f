"""Resolves the pod rules of an experiment to concrete Kubernetes pods.

A *pod rule* selects pods by namespace, labels, service or name. The Kubernetes API server lists the pods that match a
rule. The targets are chosen among the pods that are running and have opted in to faults. Among equally busy pods, the
choice depends on the experiment's seed, so it is reproducible.

A pod can be targeted only if a peer runs on the pod's Kubernetes node. On a node that is dedicated to the control
plane, the pod or the node must also be selected by name.

The *default rule* stands in for a missing target (`raftchaos.experiments.validation.default_pods`). Its author has
asked for no pod in particular, so it passes over the pods that another rule would be refused for.
"""

import asyncio
from collections.abc import Container, Iterator, Mapping, Sequence
from functools import cache, partial
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state.targeting import (
    is_spared,
    matches,
    max_nodes,
    schedulable_nodes,
    selection_size,
    sort_by_hash,
)
from raftchaos.common import limits
from raftchaos.common.errors import ApiServerFailed, Refused, UsageError
from raftchaos.common.hints import InspectWith
from raftchaos.common.identity.impersonation import Impersonation
from raftchaos.common.network.kubernetes import (
    CONSENT_ANNOTATION,
    HTTP_NOT_FOUND,
    Json,
    Kubernetes,
    consent_annotation,
    controller_of,
    in_cluster_url,
    is_pod_ready,
    label_selector,
    list_node_names,
    list_pods,
    long_running_containers,
)
from raftchaos.common.node_selection import CONTROL_PLANE_LABEL, NODE_LABEL, ControlPlane, TargetRule
from raftchaos.common.records.record import pack
from raftchaos.common.schema.fault_type import SPEAKS_HTTP_PARAMETER
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.faults.discovery.workloads import pods_named
from raftchaos.faults.kubernetes.authorization import check_cluster_rights
from raftchaos.faults.spec.registry import FAULTS
from raftchaos.faults.spec.resolved import Pod, PodRule, ResolvedFault, ResolvedStep
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.node.kubernetes.confinement import confine
from raftchaos.node.kubernetes.request_authorization import authorize_requests
from raftchaos.proxy.catalog import PROXY_FAULTS
from raftchaos.proxy.spec.kubelet_probes import GRPC_HEALTH_PATH, KUBELET_USER_AGENT, KubeletProbe

_LOOKUP_TIMEOUT_SECONDS: Final = 10.0
"""The time limit for all API requests of one experiment."""
_NODE_PEERS_HINT: Final = "apply the manifests in deploy/kubernetes/nodes, which start a peer on each node"
_HOSTNAME_LABEL: Final = "kubernetes.io/hostname"
_NAME_LABEL: Final = "app.kubernetes.io/name"
_OWN_POD_NAMES: Final = frozenset({"raftchaos", "raftchaos-node", "raftchaos-operator"})
"""The values of `_NAME_LABEL` on the pods of deploy/kubernetes: the voters, the observers and the operators."""


class Workloads(NamedTuple):
    """A namespace with all its pods and services, as the API server returns them."""

    namespace: Json
    pods: Sequence[Json]
    services: Sequence[Json]


async def resolve_pods(
    orchestration: ResolvedOrchestration, nodes: Mapping[str, Node], busy_uids: frozenset[str] = frozenset()
) -> ResolvedOrchestration:
    """Return the experiment with the pods that its rules select now, preferring pods that it already targets.

    Args:
        nodes: The raftchaos cluster's records of its peers, by peer name. These are not Kubernetes nodes.
        busy_uids: The pods to prefer if the experiment has none yet.

    Raises:
        Refused: If a rule selects no pods, or the user who submitted the experiment lacks access to the pods.
        ApiServerFailed: If the API server fails or does not respond in time.
    """
    orchestration = confine(orchestration)
    if (user := orchestration.impersonation) is not None and user.is_cluster_wide:
        await _check_saving_user(user)
    if not orchestration.targets_pods:
        return orchestration
    try:
        server = Kubernetes(in_cluster_url())
    except UsageError:
        if all(rule.is_default and not step.services for step in orchestration.steps for rule in step.pod_rules):
            raise Refused(
                "a step without a target acts on pods, but this peer does not run in Kubernetes",
                hint="set targetNodes, or name a proxy in the step's parameters",
            ) from None
        peer_names = (
            ", ".join(_peer_by_kubernetes_node(nodes).values()) or "there is none, see docs/guides/kubernetes.md"
        )
        raise Refused(
            "this peer does not run in Kubernetes, so it cannot look up pods",
            hint=f"use a peer in Kubernetes (--peer): {peer_names}",
        ) from None
    try:
        async with asyncio.timeout(_LOOKUP_TIMEOUT_SECONDS):
            return await asyncio.to_thread(_resolve_steps, server, orchestration, dict(nodes), busy_uids)
    except TimeoutError:
        raise ApiServerFailed(f"the API server did not list the pods within {_LOOKUP_TIMEOUT_SECONDS:.0f} s") from None


async def _check_saving_user(user: Impersonation) -> None:
    """Check a user's rights in all namespaces, which hosts outside of Kubernetes cannot do before an injection."""
    try:
        server = Kubernetes(in_cluster_url())
    except UsageError:
        raise Refused(
            f"this peer does not run in Kubernetes, so it cannot check the rights of {user.user}",
            hint="save the suite or the schedule with a token",
        ) from None
    await asyncio.to_thread(check_cluster_rights, server, user)


def _peer_by_kubernetes_node(nodes: Mapping[str, Node]) -> dict[str, str]:
    return {node.labels[NODE_LABEL]: name for name, node in sorted(nodes.items()) if NODE_LABEL in node.labels}


def _resolve_steps(
    server: Kubernetes, orchestration: ResolvedOrchestration, nodes: Mapping[str, Node], busy_uids: frozenset[str]
) -> ResolvedOrchestration:
    """Return the experiment with the target pods of each step filled in."""
    authorize_requests(server, orchestration)
    peers = _peer_by_kubernetes_node(nodes)
    fetch_workloads = cache(partial(_fetch_workloads, server))
    pods_by_rule: dict[tuple[bytes, bool, tuple[str, ...]], list[Pod]] = {}
    preferred_uids = frozenset(pod.uid for step in orchestration.steps for pod in step.pods) or busy_uids
    steps = []
    for step in orchestration.steps:
        pods_by_uid: dict[str, Pod] = {}
        # Faults that act on the owner of a pod, such as a ReplicaSet, need only one pod of each owner.
        one_per_owner = all(
            fault.type in FAULTS and FAULTS[fault.type].parameters.targets_controllers for fault in step.faults
        )
        for rule in step.pod_rules:
            if rule.is_default:
                default_pods = choose_default_pods(orchestration, step, fetch_workloads(rule.namespace), nodes)
                pods_by_uid |= {pod.uid: pod for pod in default_pods}
                continue
            key = pack(rule), one_per_owner, tuple(step.services)
            if key not in pods_by_rule:
                namespace, candidates, ports = _fetch_candidates(server, rule)
                if step.services:
                    candidates = _narrow_to_services(step, rule, candidates, fetch_workloads(rule.namespace).services)
                candidates = _spare_control_plane(candidates, rule, orchestration.targets, nodes)
                pods_by_rule[key] = choose_pods(
                    rule,
                    namespace,
                    candidates,
                    ports,
                    orchestration.seed,
                    peers,
                    preferred_uids,
                    one_per_owner=one_per_owner,
                )
            pods_by_uid |= {pod.uid: pod for pod in pods_by_rule[key]}
        if len(pods_by_uid) > limits.MAX_STEP_PODS:
            raise Refused(
                f"the step {step.name!r} would affect {len(pods_by_uid)} pods, expected at most {limits.MAX_STEP_PODS}"
            )
        steps.append(replace(step, pods=tuple(pods_by_uid.values())))
    return replace(orchestration, steps=tuple(steps))


def _fetch_candidates(server: Kubernetes, rule: PodRule) -> tuple[Json, Sequence[Json], Sequence[int | str]]:
    """Return a rule's namespace, the pods that match its labels, and the numbers or names of its target ports."""
    namespace_path = f"/api/v1/namespaces/{rule.namespace}"
    selector = dict(rule.selector)
    ports: list[int | str] = [rule.port] if rule.port else []
    try:
        namespace = server.get(namespace_path)
        if rule.service:
            service = server.get(f"{namespace_path}/services/{rule.service}")["spec"]
            service_selector = service.get("selector") or {}
            for key in service_selector.keys() & selector.keys():
                if service_selector[key] != selector[key]:
                    conflict = (
                        f"the service {rule.namespace}/{rule.service} selects pods with {key}={service_selector[key]}"
                    )
                    raise Refused(f"{conflict}, expected {key}={selector[key]}", hint="correct targetServices")
            selector |= service_selector
            ports = ports or [_target_port(port) for port in service.get("ports", [])]
    except ApiServerFailed as error:
        if error.status != HTTP_NOT_FOUND:
            raise
        raise Refused(str(error), hint="correct targetPods or targetServices") from None
    if rule.service and not selector:
        raise Refused(f"the service {rule.namespace}/{rule.service} selects no pods", hint="set `selector`")
    pods = list_pods(server, rule.namespace, selector)
    if rule.node_selector:
        node_names = list_node_names(server, rule.node_selector)
        if not node_names:
            raise Refused(
                f"no node of Kubernetes has the labels {label_selector(rule.node_selector)}",
                hint=InspectWith("kubectl get nodes --show-labels", "them"),
            )
        pods = [pod for pod in pods if pod["spec"].get("nodeName") in node_names]
    return namespace, pods, ports


def _narrow_to_services(
    step: ResolvedStep, rule: PodRule, pods: Sequence[Json], services: Sequence[Json]
) -> Sequence[Json]:
    """Return those of a rule's pods that each `service` of the step names. Raises `Refused` if that leaves none."""
    for name in step.services:
        pods = pods_named(name, pods, services)
        if not pods:
            raise Refused(
                f"the step {step.name!r} targets no pod of {' and '.join(step.services)} "
                f"in the namespace {rule.namespace}",
                hint="name one workload or Service in each step; for another namespace, set targetPods.namespace",
            )
    return pods


def _spare_control_plane(
    pods: Sequence[Json], rule: PodRule, targets: TargetRule, nodes: Mapping[str, Node]
) -> list[Json]:
    """Leave out the pods on nodes that are dedicated to the control plane, unless the pods or the nodes are named.

    Raises:
        Refused: If that leaves none of the pods.
    """
    if rule.names or _HOSTNAME_LABEL in rule.node_selector:
        return list(pods)
    spared_nodes = {
        node.labels[NODE_LABEL]
        for node in nodes.values()
        if NODE_LABEL in node.labels
        and node.labels.get(CONTROL_PLANE_LABEL) == ControlPlane.DEDICATED
        and (is_spared(node, targets) or not matches(node, targets))
    }
    remaining_pods = [pod for pod in pods if pod["spec"].get("nodeName") not in spared_nodes]
    if pods and not remaining_pods:
        raise Refused(
            f"the selected pods in the namespace {rule.namespace} all run on control-plane nodes",
            hint=f"select them with targetPods.names, or their node with the nodeSelector {_HOSTNAME_LABEL}",
        )
    return remaining_pods


def _target_port(service_port: Json) -> int | str:
    """Return the number or name of the pods' port to which a port of a service forwards."""
    target_port: int | str = service_port.get("targetPort") or service_port["port"]
    return target_port


def _fetch_workloads(server: Kubernetes, namespace: str) -> Workloads:
    path = f"/api/v1/namespaces/{namespace}"
    return Workloads(server.get(path), list_pods(server, namespace, {}), server.get(f"{path}/services")["items"])


def choose_default_pods(
    orchestration: ResolvedOrchestration, step: ResolvedStep, workloads: Workloads, nodes: Mapping[str, Node]
) -> list[Pod]:
    """Choose the pods of a step that has the default rule: as many eligible ones as the blast radius allows.

    A pod is eligible if it allows faults, is ready, and runs on a node whose peer accepts runs. For a fault on
    incoming connections, it also needs a port that it declares or that a service forwards to, and whose connections
    the experiment may close. The pods of raftchaos are never eligible, nor are pods in the node's network, where a
    fault would affect the whole node. With `service`, only its pods are eligible, and only on the nodes that
    `targetNodes` selects.

    Raises:
        Refused: If no pod is eligible.
    """
    (rule,) = step.pod_rules

    def refusal(reason: str, hint: str) -> Refused:
        if step.services:
            return Refused(f"the step {step.name!r} names a service in pods, but {reason}", hint=hint)
        return Refused(f"the step {step.name!r} has no targetServices or targetPods, and {reason}", hint=hint)

    scope = f"of {step.services[0]}" if step.services else f"in the namespace {rule.namespace}"
    namespace_consent = consent_annotation(workloads.namespace)
    manifests = [
        pod
        for pod in _narrow_to_services(step, rule, workloads.pods, workloads.services)
        if _labels(pod).get(_NAME_LABEL) not in _OWN_POD_NAMES
        and not pod["spec"].get("hostNetwork")
        and is_pod_ready(pod)
    ]
    if not manifests and step.services:
        raise refusal(
            f"no pod {scope} is ready and has a network of its own",
            "wait until one is ready; with hostNetwork, use a process fault",
        )
    if not manifests:
        raise refusal(
            f"no application has a ready pod in the namespace {rule.namespace}",
            "create the experiment in the namespace of your application, or name its pods with one of those fields",
        )
    consenting_manifests = [pod for pod in manifests if consent_annotation(pod, namespace_consent) == "enabled"]
    if not consenting_manifests:
        # A pod's own annotation overrides that of its namespace.
        annotated = f"namespace {rule.namespace}"
        if all(map(consent_annotation, manifests)):
            annotated = f"-n {rule.namespace} pod {_metadata(manifests[0])['name']}"
        raise refusal(
            f"no ready pod {scope} allows faults",
            f"kubectl annotate --overwrite {annotated} {CONSENT_ANNOTATION}=enabled",
        )
    consenting_manifests = _spare_control_plane(consenting_manifests, rule, orchestration.targets, nodes)
    peers = _peer_by_kubernetes_node({name: node for name, node in nodes.items() if node.schedulable})
    pods = [
        _to_pod(rule, manifest, _served_ports(manifest, workloads.services), peers)
        for manifest in consenting_manifests
        if manifest["spec"]["nodeName"] in peers
    ]
    if not pods:
        raise refusal(f"no active peer runs on the nodes of the pods in {rule.namespace}", _NODE_PEERS_HINT)
    inbound_faults = [fault for fault in step.faults if fault.type in PROXY_FAULTS and not fault.common.called]
    if inbound_faults:
        pods = [pod for pod in pods if pod.ports]
    if not pods:
        raise refusal(
            f"no pod in the namespace {rule.namespace} that allows faults has a known TCP port",
            "set one of those fields, with a `port`",
        )
    pods = _narrow_to_closable_ports(pods, inbound_faults, orchestration.consents)
    pods = [pod for pod in pods if matches(nodes[pod.node], orchestration.targets)]
    if not pods:
        raise refusal(f"no pod {scope} that allows faults is on the selected nodes", "correct targetNodes")
    if step.services:  # If no pod is in the environment, admission explains why.
        pods = [pod for pod in pods if nodes[pod.node].serves(orchestration.environment)] or pods
    return _limit_to_blast_radius(orchestration, pods, nodes)


def _narrow_to_closable_ports(
    pods: list[Pod], inbound_faults: Sequence[ResolvedFault], consents: Sequence[str]
) -> list[Pod]:
    """Leave out the ports for which a node would refuse the faults, because it may not close their connections.

    If no pod would remain, all are kept, so that the node's refusal says what is missing.
    """
    is_stated_http = all(fault.parameters.get(SPEAKS_HTTP_PARAMETER) for fault in inbound_faults)
    if is_stated_http or Consent.CLOSE_DATABASE_CONNECTIONS in consents:
        return pods
    return [replace(pod, ports=pod.http_ports) for pod in pods if pod.http_ports] or pods


def _served_ports(pod: Json, services: Sequence[Json]) -> list[int | str]:
    """Return the TCP ports that a pod declares, and those to which its services forward."""
    ports: list[int | str] = [*_tcp_ports(pod, ())]
    for service in services:
        selector = service["spec"].get("selector")
        if selector and selector.items() <= _labels(pod).items():
            service_ports = service["spec"].get("ports", [])
            ports += [_target_port(port) for port in service_ports if port.get("protocol", "TCP") == "TCP"]
    return ports


def _limit_to_blast_radius(
    orchestration: ResolvedOrchestration, pods: Sequence[Pod], nodes: Mapping[str, Node]
) -> list[Pod]:
    """Return as many of the pods as the experiment's limits allow, preferring those that it already targets."""
    # Admission explains a limit of 0, so at least one pod is chosen.
    pod_limit = min(orchestration.limits.max_pods or limits.MAX_STEP_PODS, limits.MAX_STEP_PODS)
    node_limit = max(1, max_nodes(orchestration.limits, len(schedulable_nodes(nodes))))
    requested_nodes = selection_size(orchestration.targets, len({pod.node for pod in pods}))
    node_limit = min(node_limit, requested_nodes or node_limit)
    targeted_uids = {pod.uid for step in orchestration.steps for pod in step.pods}
    pods_by_name = {pod.name: pod for pod in pods}
    shuffled_pods = [pods_by_name[name] for name in sort_by_hash(orchestration.seed, list(pods_by_name))]
    ranked_pods = sorted(shuffled_pods, key=lambda pod: pod.uid not in targeted_uids)
    chosen_nodes = list(dict.fromkeys(pod.node for pod in ranked_pods))[:node_limit]
    return sorted([pod for pod in ranked_pods if pod.node in chosen_nodes][:pod_limit], key=str)


def choose_pods(
    rule: PodRule,
    namespace: Json,
    pods: Sequence[Json],
    ports: Sequence[int | str],
    seed: int,
    peers: Mapping[str, str],
    preferred_uids: Container[str] = (),
    *,
    one_per_owner: bool = False,
) -> list[Pod]:
    """Choose the target pods of a rule from the candidates in `pods`.

    Args:
        ports: The target ports by number or name. If empty, all TCP ports that a pod declares are targeted.
        peers: Maps the name of each Kubernetes node to the name of the peer that runs on it.
        preferred_uids: The UIDs of the pods to choose first.
        one_per_owner: Whether to keep only one pod of each owner, such as a ReplicaSet.

    Raises:
        Refused: If the required pods are not running, do not allow faults, or cannot be targeted.
    """
    description = f"{rule.namespace}/{rule.service or label_selector(rule.selector) or ','.join(rule.names) or '*'}"
    if rule.node_selector:
        description += f" on nodes with {label_selector(rule.node_selector)}"
    running_pods = [
        pod for pod in pods if pod["status"].get("phase") == "Running" and "deletionTimestamp" not in _metadata(pod)
    ]
    if rule.names:
        running_pods = [pod for pod in running_pods if _metadata(pod)["name"] in rule.names]
    if not running_pods:
        raise Refused(f"no pod of {description} is running", hint=InspectWith("kubectl get pods", "them"))
    namespace_consent = consent_annotation(namespace)
    consenting_pods = {
        _metadata(pod)["name"]: pod for pod in running_pods if consent_annotation(pod, namespace_consent) == "enabled"
    }
    if not consenting_pods:
        raise Refused(
            f"no pod of {description} allows faults",
            hint=f"kubectl annotate namespace {rule.namespace} {CONSENT_ANNOTATION}=enabled",
        )
    count = selection_size(rule, len(consenting_pods))
    if count is None and (missing_names := sorted(set(rule.names) - set(consenting_pods))):
        raise Refused(f"these pods of {description} are not running or do not allow faults: {', '.join(missing_names)}")
    ranked_names = sorted(
        sort_by_hash(seed, list(consenting_pods)),
        key=lambda name: _metadata(consenting_pods[name])["uid"] not in preferred_uids,
    )
    # A rule without a count or percentage selects all pods that it names. If it names none, it selects one pod.
    names = sorted(ranked_names[: count or len(rule.names) or 1])
    if one_per_owner:
        names = sorted({controller_of(_metadata(consenting_pods[name])): name for name in names}.values())
    return [_to_pod(rule, consenting_pods[name], ports, peers) for name in names]


def _to_pod(rule: PodRule, manifest: Json, ports: Sequence[int | str], peers: Mapping[str, str]) -> Pod:
    name = _metadata(manifest)["name"]
    kubernetes_node = manifest["spec"]["nodeName"]
    container_names = [entry["name"] for entry in long_running_containers(manifest["spec"]).values()]
    if rule.container and rule.container not in container_names:
        raise Refused(
            f"the pod {rule.namespace}/{name} has no container {rule.container}; "
            f"its containers are {', '.join(container_names)}"
        )
    if kubernetes_node not in peers:
        raise Refused(
            f"the pod {rule.namespace}/{name} is on the node {kubernetes_node}, which runs no peer of this cluster",
            hint=_NODE_PEERS_HINT,
        )
    container = rule.container or container_names[0]
    target_ports = _tcp_ports(manifest, ports)
    probes = tuple(dict.fromkeys(probe for probe in _kubelet_probes(manifest["spec"]) if probe.port in target_ports))
    return Pod(
        namespace=rule.namespace,
        name=name,
        uid=_metadata(manifest)["uid"],
        container=container,
        node=peers[kubernetes_node],
        ports=target_ports,
        probes=probes,
    )


def _tcp_ports(pod: Json, requested_ports: Sequence[int | str]) -> tuple[int, ...]:
    """Return the numbers of the requested TCP ports of a pod, or of all declared ones if none is requested."""
    containers = long_running_containers(pod["spec"]).values()
    declared_ports = [port for container in containers for port in container.get("ports", [])]
    ports_by_name = {
        port.get("name", ""): port["containerPort"] for port in declared_ports if port.get("protocol", "TCP") == "TCP"
    }
    if not requested_ports:
        return tuple(sorted({port["containerPort"] for port in declared_ports if port.get("protocol", "TCP") == "TCP"}))
    numbers = {port if isinstance(port, int) else ports_by_name.get(port, 0) for port in requested_ports}
    return tuple(sorted(numbers - {0}))


def _kubelet_probes(spec: Json) -> Iterator[KubeletProbe]:
    """Yield the network probes that the kubelet sends to the containers of a pod."""
    for container in long_running_containers(spec).values():
        ports_by_name = {port.get("name", ""): port["containerPort"] for port in container.get("ports", [])}
        for kind in ("startupProbe", "livenessProbe", "readinessProbe"):
            probe = container.get(kind, {})
            http, tcp, grpc = (probe.get(field) for field in ("httpGet", "tcpSocket", "grpc"))
            # A probe that sets `host` is sent to that host instead of the pod.
            if (handler := http or tcp or grpc) is None or handler.get("host"):
                continue
            port = handler["port"] if isinstance(handler["port"], int) else ports_by_name.get(handler["port"], 0)
            if http:
                headers = {header["name"].lower(): header["value"] for header in http.get("httpHeaders", [])}
                path = "/" + http.get("path", "").removeprefix("/")
                yield KubeletProbe(
                    port, path, headers.get("user-agent", KUBELET_USER_AGENT), http.get("scheme") == "HTTPS"
                )
            else:
                yield KubeletProbe(port, GRPC_HEALTH_PATH if grpc else "")


def _labels(resource: Json) -> Mapping[str, str]:
    return _metadata(resource).get("labels") or {}


def _metadata(resource: Json) -> dict[str, Any]:
    metadata: dict[str, Any] = resource["metadata"]
    return metadata
