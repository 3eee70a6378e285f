"""Tests of the life cycle of an installation. They run last, because they replace its pods and finally remove it."""

import json
import subprocess
from pathlib import Path

import pytest

from raftchaos.faults.netstack import netns
from tests.support.kubernetes_experiments import apply_partition, run_experiment, task_ids
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.images import RAFTCHAOS_IMAGE, UPGRADED_IMAGE
from tests.support.real_kubernetes.kubectl import Json
from tests.support.real_kubernetes.pod_cluster import PodCluster, container_pid
from tests.support.real_kubernetes.pod_shop import NAMESPACE, PodShop

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(600, func_only=True)]

VOTERS = ("raftchaos-0", "raftchaos-1", "raftchaos-2")


def own_pods(pods: PodCluster) -> list[Json]:
    """Return the pods of all peers and operators that are not terminating."""
    selector = "app.kubernetes.io/name in (raftchaos, raftchaos-operator, raftchaos-node)"
    selected_pods = pods.read("pods", "-A", "-l", selector)["items"]
    return [pod for pod in selected_pods if "deletionTimestamp" not in pod["metadata"]]


def wait_replaced(pods: PodCluster, old_uid: str, voter: str) -> None:
    """Wait until a voter has a new pod that is ready."""

    def has_new_pod() -> bool:
        uid = pods.kubectl("-n", "raftchaos", "get", "pod", voter, "--ignore-not-found", "-o=jsonpath={.metadata.uid}")
        return uid not in ("", old_uid)

    wait_until(has_new_pod, 120, f"{voter} has a new pod", 0.5)
    pods.kubectl("-n", "raftchaos", "wait", f"pod/{voter}", "--for=condition=Ready", "--timeout=2m")


@pytest.fixture(scope="module")
def earlier_task(pods: PodCluster) -> str:
    """Provide the ID of a task that the cluster must remember until it is removed."""
    return run_experiment(pods, "earlier")


def test_each_voter_returns_after_an_eviction(pods: PodCluster, earlier_task: str) -> None:
    for voter in VOTERS:
        old_uid = pods.read("-n", "raftchaos", "pod", voter)["metadata"]["uid"]
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": voter}}
        pods.kubectl("-n", "raftchaos", "wait", "pdb/raftchaos", "--for=jsonpath={.status.disruptionsAllowed}=1")
        path = f"/api/v1/namespaces/raftchaos/pods/{voter}/eviction"
        pods.kubectl("create", "--raw", path, "-f", "-", given=json.dumps(eviction))
        wait_replaced(pods, old_uid, voter)
    assert earlier_task in task_ids(pods)


def test_the_first_pod_joins_its_cluster_after_the_loss_of_its_volume(pods: PodCluster, earlier_task: str) -> None:
    old_uid = pods.read("-n", "raftchaos", "pod", "raftchaos-0")["metadata"]["uid"]
    pods.kubectl("-n", "raftchaos", "delete", "pvc/data-raftchaos-0", "pod/raftchaos-0", "--wait=false")
    wait_replaced(pods, old_uid, "raftchaos-0")
    assert "created the cluster" not in pods.kubectl("-n", "raftchaos", "logs", "raftchaos-0")
    assert earlier_task in task_ids(pods)
    wait_until(lambda: pods.voters() == set(VOTERS), 120, "the pod votes again", 2)


def test_the_cluster_returns_after_the_loss_of_all_voters(pods: PodCluster, earlier_task: str) -> None:
    old_pods = pods.read("-n", "raftchaos", "pods", *VOTERS)["items"]
    # Without the group's rights on the root of a volume, the kubelet applies `fsGroup` to all its files again.
    Path(f"/proc/{container_pid(old_pods[0])}/root/data").chmod(0o700)
    pods.kubectl("-n", "raftchaos", "delete", "pod", *VOTERS, "--now", "--wait=false")
    for pod in old_pods:
        wait_replaced(pods, pod["metadata"]["uid"], pod["metadata"]["name"])
    assert earlier_task in task_ids(pods)


def test_an_upgrade_replaces_all_pods_and_keeps_the_tasks(pods: PodCluster, earlier_task: str) -> None:
    pods.upgrade_with_helm(UPGRADED_IMAGE)
    assert [pod["spec"]["containers"][0]["image"] for pod in own_pods(pods)] == [UPGRADED_IMAGE] * 6
    assert {earlier_task, run_experiment(pods, "upgraded")} <= task_ids(pods)


def test_helm_leaves_the_data_but_no_fault_and_no_finalizer(pods: PodCluster, shop: PodShop, earlier_task: str) -> None:
    def replicas() -> int:
        return int(pods.read("-n", NAMESPACE, "deployment", "web")["spec"]["replicas"])

    # Reverting this fault takes rights that Helm deletes.
    step = {"name": "one is left", "scenario": "scale", "durationSeconds": 600, "parameters": {"replicas": 1}}
    common = {"apiVersion": "raftchaos.io/v1", "metadata": {"name": "held", "namespace": NAMESPACE}}
    experiment = {
        **common,
        "kind": "ChaosOrchestration",
        "spec": {"targetServices": [{"name": "web"}], "steps": [step]},
    }
    pods.apply(experiment, {**common, "kind": "ChaosSuite", "spec": {"experiments": [experiment]}})
    pods.kubectl("-n", NAMESPACE, "wait", "chaossuite/held", "--for=jsonpath={.status.phase}=Saved", "--timeout=1m")
    wait_until(lambda: replicas() == 1, 60, "the fault is active", 0.5)
    pods.run("helm", "uninstall", "chaos", "-n", "raftchaos", "--wait")
    assert replicas() == 2
    pods.kubectl("-n", NAMESPACE, "delete", "chaos/held", "chaossuite/held", "--timeout=10s")
    # Even with --wait, Helm may return before everything is gone.
    pods.kubectl("wait", "--for=delete", "namespace/raftchaos-nodes", "--timeout=2m")
    wait_until(lambda: not own_pods(pods), 120, "the pods of the release are gone", 0.5)
    pods.install_with_helm()
    assert {earlier_task, run_experiment(pods, "reinstalled")} <= task_ids(pods)
    assert json.loads(pods.peer("suite", "list", "-o", "json"))["suites"] == []


def test_a_removal_amid_an_experiment_leaves_nothing(pods: PodCluster, shop: PodShop) -> None:
    node_network = pods.node_network()
    apply_partition(pods, "last", seconds=600)

    def node_firewall() -> str:
        return netns.call_in(node_network, lambda: subprocess.check_output(["nft", "list", "tables"], text=True))

    wait_until(lambda: "raftchaos" in node_firewall(), 60, "the fault is active", 0.2)
    pods.remove()
    kinds = "namespaces,crd,clusterroles,clusterrolebindings,mutatingwebhookconfigurations"
    assert "raftchaos" not in pods.kubectl("get", kinds, "-o", "name")
    assert "raftchaos" not in node_firewall()
    shop.wait_served("web", 2)


def test_kustomize_installs_a_new_cluster_after_the_removal(pods: PodCluster, earlier_task: str) -> None:
    """The node's peer joins the new cluster only if the removal has also deleted its data."""
    pods.install_with_kustomize()
    task = run_experiment(pods, "new")
    assert task in task_ids(pods)
    assert earlier_task not in task_ids(pods)


@pytest.mark.timeout(1800, func_only=True)
def test_helm_upgrades_release_0_4_0_whose_tokens_are_then_unused(pods: PodCluster) -> None:
    if pods.local_node is None:
        pytest.skip("the image of 0.4.0 is built only on the Debian 12 that runs the tests' own cluster")
    pods.remove()
    pods.install_release_0_4_0()
    old_task = run_experiment(pods, "old")
    apply_partition(pods, "yearly", seconds=1, schedule="0 0 29 2 *")

    def owners() -> list[str]:
        return [entry["savedBy"] for entry in json.loads(pods.peer("schedule", "list", "-o", "json"))["schedules"]]

    wait_until(lambda: owners() == ["kubernetes"], 60, "the schedule is saved with the operator's token", 2)
    pods.upgrade_with_helm(RAFTCHAOS_IMAGE)
    assert [pod["spec"]["containers"][0]["image"] for pod in own_pods(pods)] == [RAFTCHAOS_IMAGE] * 6
    wait_until(lambda: owners() == ["raftchaos/raftchaos-operator"], 60, "the operator has taken over", 2)
    pods.remove_tokens_of_0_4_0()
    assert {old_task, run_experiment(pods, "upgraded")} <= task_ids(pods)


def test_the_script_removes_what_helm_has_left(pods: PodCluster) -> None:
    pods.remove()
    pods.install_with_helm()
    run_experiment(pods, "left")
    pods.run("helm", "uninstall", "chaos", "-n", "raftchaos")
    pods.remove()
    assert "raftchaos" not in pods.kubectl("get", "namespaces,crd,clusterroles,clusterrolebindings", "-o", "name")
