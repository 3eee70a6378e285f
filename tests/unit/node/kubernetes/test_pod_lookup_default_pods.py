"""Tests of which pods a step without a target gets."""

from collections.abc import Mapping, Sequence
from typing import Any

import pytest
import yaml
from msgspec.structs import replace

from raftchaos.cluster.state.registry import Node
from raftchaos.common import limits
from raftchaos.common.errors import Refused
from raftchaos.common.network.kubernetes import CONSENT_ANNOTATION, Json
from raftchaos.common.node_selection import NODE_LABEL
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.validation.loader import parse_submission
from raftchaos.faults.spec.resolved import Pod
from raftchaos.node.kubernetes.pod_lookup import Workloads, choose_default_pods, resolve_pods
from raftchaos.node.kubernetes.workload_targets import target_workloads
from raftchaos.operator.documents import format_refusal, to_document
from tests.support.core.state_machine_driver import StateMachineDriver
from tests.support.paths import REPOSITORY_ROOT

MANIFESTS = REPOSITORY_ROOT / "deploy" / "kubernetes"
ENABLED = {CONSENT_ANNOTATION: "enabled"}
NODES = {
    name: replace(node, labels={NODE_LABEL: f"worker-{name}"})
    for name, node in StateMachineDriver(4).state.nodes.items()
}


def pod(name: str, node: str = "n1", *, port: int | None = 80, ready: bool = True, **metadata: Any) -> Json:
    container = {"name": "main", "ports": [{"containerPort": port}] if port else []}
    return {
        "metadata": {"name": name, "uid": f"uid-{name}", **metadata},
        "spec": {"nodeName": f"worker-{node}", "containers": [container]},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": str(ready)}]},
    }


def experiment(scenario: str = "latency", **safety: object) -> ResolvedOrchestration:
    spec = {"steps": [{"name": "test", "scenario": scenario}], "safety": safety}
    manifest = {"metadata": {"name": "a", "namespace": "shop"}, "spec": spec}
    return parse_submission(to_document("ChaosOrchestration", manifest), "a")


def choose(
    pods: Sequence[Json],
    orchestration: ResolvedOrchestration | None = None,
    *,
    annotations: Mapping[str, str] = ENABLED,
    services: Sequence[Json] = (),
    nodes: Mapping[str, Node] = NODES,
) -> list[Pod]:
    orchestration = orchestration or experiment()
    workloads = Workloads({"metadata": {"annotations": annotations}}, pods, services)
    return choose_default_pods(orchestration, orchestration.steps[0], workloads, nodes)


def names(pods: Sequence[Pod]) -> list[str]:
    return [chosen.name for chosen in pods]


def test_all_pods_that_allow_faults_are_chosen() -> None:
    pods = [pod("a", annotations=ENABLED), pod("b", "n2"), pod("c", annotations={CONSENT_ANNOTATION: "disabled"})]
    assert names(choose(pods)) == ["a", "b"]
    assert names(choose(pods, annotations={})) == ["a"]


def test_pods_that_cannot_take_the_fault_are_passed_over() -> None:
    on_host = pod("on-host")
    on_host["spec"]["hostNetwork"] = True
    others = [pod("crashing", ready=False), pod("no-peer", "n9"), pod("drained", "n2"), pod("worker", port=None)]
    nodes = {**NODES, "n2": replace(NODES["n2"], drained=True)}
    assert names(choose([pod("web"), on_host, *others], nodes=nodes)) == ["web"]
    assert names(choose([pod("web"), on_host, *others], experiment("packet_loss"), nodes=nodes)) == ["web", "worker"]


def test_a_port_that_is_not_known_to_be_http_is_chosen_only_with_consent() -> None:
    web = pod("web")
    web["spec"]["containers"][0]["ports"].append({"containerPort": 9000})
    web["spec"]["containers"][0]["readinessProbe"] = {"httpGet": {"port": 80}}
    pods = [pod("database", port=5432), web]
    assert [(chosen.name, chosen.ports) for chosen in choose(pods)] == [("web", (80,))]
    with_consent = experiment(allow=["closeDatabaseConnections"])
    assert [chosen.ports for chosen in choose(pods, with_consent)] == [(5432,), (80, 9000)]


def test_the_pods_of_raftchaos_are_never_chosen() -> None:
    resources = [
        resource for file in MANIFESTS.glob("[bn]*/*.yaml") for resource in yaml.safe_load_all(file.read_text())
    ]
    templates = [resource["spec"]["template"] for resource in resources if "template" in resource.get("spec", {})]
    own_pods = [pod(f"own-{index}", **template["metadata"]) for index, template in enumerate(templates)]
    assert len(own_pods) == 3
    assert names(choose([pod("web"), *own_pods])) == ["web"]


def test_the_ports_are_those_that_a_pod_declares_or_its_services_use() -> None:
    ports = [{"port": 80, "targetPort": 8080}, {"port": 53, "protocol": "UDP"}]
    services = [{"spec": {"selector": {"app": "web"}, "ports": ports}}, {"spec": {"ports": [{"port": 1}]}}]
    pods = [pod("a", port=None, labels={"app": "web"}), pod("b", port=9090, labels={"app": "web"}), pod("c")]
    assert [chosen.ports for chosen in choose(pods, services=services)] == [(8080,), (8080, 9090), (80,)]


@pytest.mark.parametrize(
    ("safety", "pod_count"),
    [({}, 12), ({"maxPods": 2}, 2), ({"maxNodes": 1}, 3), ({"maxPercent": 50}, 6), ({"maxNodes": 2, "maxPods": 5}, 5)],
)
def test_the_choice_fills_the_blast_radius_and_is_admitted(safety: dict[str, int], pod_count: int) -> None:
    orchestration = experiment(**safety)
    chosen = choose([pod(f"{node}-{number}", node) for node in NODES for number in range(3)], orchestration)
    assert len(chosen) == pod_count
    step = replace(orchestration.steps[0], pods=tuple(chosen))
    StateMachineDriver(4, proxies=()).accept("t", replace(orchestration, steps=(step,)))


def test_a_large_namespace_is_limited_to_what_a_step_can_hold() -> None:
    assert len(choose([pod(f"web-{number}") for number in range(limits.MAX_STEP_PODS + 1)])) == limits.MAX_STEP_PODS


def test_a_later_lookup_keeps_the_pods_that_are_already_targeted() -> None:
    orchestration = experiment(maxPods=1)
    for number in range(5):
        targeted = tuple(choose([pod(f"web-{number}")]))
        running = replace(orchestration, steps=(replace(orchestration.steps[0], pods=targeted),))
        assert tuple(choose([pod(f"web-{other}") for other in range(5)], running)) == targeted


@pytest.mark.parametrize(
    ("pods", "advice"),
    [
        ([], "create the experiment in the namespace of your application"),
        ([pod("a")], "kubectl annotate --overwrite namespace shop raftchaos.io/chaos=enabled"),
        (
            [pod("a", annotations={CONSENT_ANNOTATION: "disabled"})],
            "kubectl annotate --overwrite -n shop pod a raftchaos",
        ),
        ([pod("a", "n9", annotations=ENABLED)], "deploy/kubernetes/nodes"),
        ([pod("a", port=None, annotations=ENABLED)], "with a `port`"),
    ],
)
def test_without_such_pods_the_refusal_names_the_fields_once_and_says_what_to_do(pods: list[Json], advice: str) -> None:
    with pytest.raises(Refused) as refusal:
        choose(pods, annotations={})
    # A skipped firing of a schedule shows only the message, without the hint.
    assert "targetServices or targetPods" in refusal.value.message
    text = format_refusal(refusal.value)
    assert (text.count("targetServices"), text.count("targetPods")) == (1, 1)
    assert advice in text


async def test_a_peer_outside_kubernetes_asks_for_nodes_or_a_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    with pytest.raises(Refused) as refusal:
        await resolve_pods(experiment(), {})
    assert "set targetNodes, or name a proxy" in format_refusal(refusal.value)


def web_pod(name: str, node: str = "n1", **metadata: Any) -> Json:
    owner = {"kind": "StatefulSet", "name": "web", "controller": True}
    return pod(name, node, namespace="shop", labels={"app": "web"}, ownerReferences=[owner], **metadata)


def cut_off(service: str, *other_steps: Json, **spec: Any) -> ResolvedOrchestration:
    """Return an experiment from a file that partitions a service."""
    steps = [{"name": "cut", "scenario": "partition", "parameters": {"service": service}}, *other_steps]
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "a"}}
    return parse_submission({**document, "spec": {"steps": steps, **spec}}, "a")


@pytest.mark.parametrize("name", ["web", "shop/web", "front"])
def test_a_service_selects_those_of_its_pods_that_allow_faults(name: str) -> None:
    exempt = web_pod("c", annotations={CONSENT_ANNOTATION: "disabled"})
    pods = [web_pod("a"), web_pod("b", "n2"), exempt, pod("other", namespace="shop")]
    services = [{"metadata": {"name": "front", "namespace": "shop"}, "spec": {"selector": {"app": "web"}}}]
    orchestration = target_workloads(cut_off(name), {name: "shop/web"})
    assert names(choose(pods, orchestration, services=services)) == ["a", "b"]
    with pytest.raises(Refused, match=f"no ready pod of {name} allows faults"):
        choose(pods, orchestration, services=services, annotations={})
    assert orchestration.digest == cut_off(name).digest


def test_target_nodes_narrow_the_pods_of_a_service() -> None:
    def chosen_with(**target_nodes: Any) -> list[str]:
        orchestration = target_workloads(cut_off("web", targetNodes=target_nodes), {"web": "shop/web"})
        return names(choose([web_pod("a"), web_pod("b"), web_pod("c", "n2")], orchestration))

    assert chosen_with(names=["n2"]) == ["c"]
    assert chosen_with(count=1) in (["a", "b"], ["c"])
    with pytest.raises(Refused, match="on the selected nodes"):
        chosen_with(names=["n3"])


def test_a_service_selects_no_pod_on_a_node_of_another_environment() -> None:
    orchestration = target_workloads(cut_off("web", environment="prod"), {"web": "shop/web"})
    nodes = {**NODES, "n2": replace(NODES["n2"], environment="staging")}
    assert names(choose([web_pod("a"), web_pod("b", "n2")], orchestration, nodes=nodes)) == ["a"]


def test_a_service_in_pods_has_the_restrictions_of_pods() -> None:
    with pytest.raises(Refused, match="never injects faults into kube-system"):
        target_workloads(cut_off("coredns"), {"coredns": "kube-system/coredns"})
    with pytest.raises(Refused, match="has a fault on nodes"):
        target_workloads(cut_off("web", {"name": "load", "scenario": "cpu_load"}), {"web": "shop/web"})


def test_a_service_in_a_resource_stays_in_its_namespace() -> None:
    spec = {"steps": [{"name": "cut", "scenario": "partition", "parameters": {"service": "bank/web"}}]}
    document = to_document("ChaosOrchestration", {"metadata": {"name": "a", "namespace": "shop"}, "spec": spec})
    with pytest.raises(Refused, match="no pod of bank/web in the namespace shop"):
        choose([web_pod("a")], parse_submission(document, "a"))
