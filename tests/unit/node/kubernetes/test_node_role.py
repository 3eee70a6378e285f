"""Tests that a control-plane node of Kubernetes gets a fault only if it is selected by name."""

import asyncio
from types import SimpleNamespace

import pytest

from raftchaos.common.errors import ApiServerFailed, HostEnvironmentError, Refused
from raftchaos.common.network.kubernetes import CONSENT_ANNOTATION, Kubernetes
from raftchaos.common.node_selection import CONTROL_PLANE_LABEL, NODE_LABEL, ControlPlane, TargetRule
from raftchaos.experiments.validation.loader import parse_submission
from raftchaos.node.kubernetes.node_role import NodeRole, control_plane_of
from raftchaos.node.kubernetes.pod_lookup import resolve_pods
from raftchaos.operator.documents import to_document
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration

ROLE = "node-role.kubernetes.io/control-plane"


def kubernetes_node(labels=(), taints=(), effect="NoSchedule"):
    spec = {"taints": [{"key": key, "effect": effect} for key in taints]} if taints else {}
    return {"metadata": {"labels": dict.fromkeys(labels, "")}, "spec": spec}


@pytest.mark.parametrize(
    ("node", "role"),
    [
        (kubernetes_node(), None),
        (kubernetes_node(["node-role.kubernetes.io/worker"], ["CriticalAddonsOnly", "gpu"]), None),
        (kubernetes_node([ROLE]), ControlPlane.SHARED),
        (kubernetes_node([ROLE], ["node.kubernetes.io/unschedulable"]), ControlPlane.SHARED),
        (kubernetes_node([ROLE], [ROLE], "PreferNoSchedule"), ControlPlane.SHARED),
        (kubernetes_node([ROLE], [ROLE]), ControlPlane.DEDICATED),
        (kubernetes_node([ROLE], ["CriticalAddonsOnly"], "NoExecute"), ControlPlane.DEDICATED),
        (kubernetes_node([], ["node-role.kubernetes.io/master"]), ControlPlane.DEDICATED),
    ],
)
def test_the_role_of_a_node(node, role):
    assert control_plane_of(node) is role


@pytest.mark.usefixtures("virtual_clock")
async def test_the_role_is_never_guessed_and_its_change_ends_the_peer():
    answers = [None, kubernetes_node([ROLE]), None, kubernetes_node([ROLE]), kubernetes_node([ROLE], [ROLE])]

    def get(_):
        if (node := answers.pop(0)) is None:
            raise ApiServerFailed("no response in time")
        return node

    role = NodeRole(SimpleNamespace(get=get), "master")
    await role.load()
    assert role.labels == {CONTROL_PLANE_LABEL: "shared"}
    with pytest.raises(HostEnvironmentError, match="have changed"):
        await asyncio.wait_for(role.watch(), 100)
    assert not answers


def cluster(role=ControlPlane.DEDICATED):
    driver = StateMachineDriver(1)
    driver.add_node("worker", zone="a", **{NODE_LABEL: "worker"})
    driver.add_node("master", zone="a", **{NODE_LABEL: "master", CONTROL_PLANE_LABEL: role.value})
    return driver


@pytest.mark.parametrize("role", ControlPlane)
@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, ("n1", "worker")),
        ({"targets": TargetRule(percent=100)}, ("n1", "worker")),
        ({"targets": TargetRule(count=3)}, ("n1", "worker")),
        ({"targets": TargetRule(selector={"zone": "a"})}, ("worker",)),
        ({"service_nodes": ("master", "worker")}, ("worker",)),
        ({"targets": TargetRule(names=("master",))}, ("master",)),
        ({"targets": TargetRule(selector={NODE_LABEL: "master"})}, ("master",)),
    ],
)
def test_only_its_name_selects_the_node(role, fields, expected):
    driver = cluster(role)
    driver.accept("task", orchestration(**fields))
    assert driver.state.tasks["task"].targets == expected


def test_a_refusal_says_why_the_node_is_left_out():
    result = cluster().submit("task", orchestration(targets=TargetRule(selector={CONTROL_PLANE_LABEL: "dedicated"})))
    assert "master is a control-plane node that is not selected by name" in result["error"]


async def chosen_pods(monkeypatch, spec, role=ControlPlane.DEDICATED, nodes=("master", "worker")):
    def get(_, path):
        if path.startswith("/api/v1/nodes?"):
            return {"items": [{"metadata": {"name": "master"}}]}
        if path.endswith("/services"):
            return {"items": []}
        if "/pods?" not in path:
            return {"metadata": {"annotations": {CONSENT_ANNOTATION: "enabled"}}}
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        pods = [
            {
                "metadata": {"name": f"on-{node}", "uid": node},
                "spec": {"nodeName": node, "containers": [{"name": "main"}]},
                "status": status,
            }
            for node in nodes
        ]
        return {"items": pods}

    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setattr(Kubernetes, "get", get)
    steps = [{"name": "test", "scenario": "packet_loss"}]
    manifest = {"metadata": {"name": "a", "namespace": "shop"}, "spec": {"steps": steps, **spec}}
    experiment = parse_submission(to_document("ChaosOrchestration", manifest), "a")
    (step,) = (await resolve_pods(experiment, cluster(role).state.nodes)).steps
    return [pod.name for pod in step.pods]


ALL_PODS = {"targetPods": {"namespace": "shop", "selector": {"app": "agent"}, "percent": 100}}


@pytest.mark.parametrize("spec", [{}, ALL_PODS], ids=["default", "selector"])
async def test_pods_are_spared_on_a_dedicated_node_only(monkeypatch, spec):
    assert await chosen_pods(monkeypatch, spec) == ["on-worker"]
    assert await chosen_pods(monkeypatch, spec, ControlPlane.SHARED) == ["on-master", "on-worker"]
    with pytest.raises(Refused, match="all run on control-plane nodes"):
        await chosen_pods(monkeypatch, spec, nodes=["master"])


@pytest.mark.parametrize("rule", [{"names": ["on-master"]}, {"nodeSelector": {"kubernetes.io/hostname": "master"}}])
async def test_a_name_selects_a_pod_on_a_dedicated_node(monkeypatch, rule):
    assert await chosen_pods(monkeypatch, {"targetPods": {"namespace": "shop", **rule}}) == ["on-master"]
