"""Tests of faults in pods, measured by their clients: only the chosen pod is affected."""

import contextlib
import json
from contextlib import ExitStack

import pytest

from tests.support.processes.cluster_driver import ApiError, wait_until
from tests.support.real_kubernetes.kubectl import Json
from tests.support.real_kubernetes.pod_cluster import PodCluster
from tests.support.real_kubernetes.pod_shop import NAMESPACE, PodShop, pod_experiment

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(300, func_only=True)]


def step(scenario: str, seconds: float = 60, **parameters: object) -> Json:
    return {"name": scenario, "scenario": scenario, "durationSeconds": seconds, "parameters": parameters}


def test_a_pod_answers_with_errors_and_knows_nothing_of_it(shop: PodShop) -> None:
    faults = [{"type": "http_error", "parameters": {"statusCode": 503}}, {"type": "latency"}]
    service = {"targetServices": [{"name": "web"}]}
    before = [(name, shop.connected(pod)) for name, pod in shop.pods("web").items()]
    task = shop.submit({"name": "errors", "durationSeconds": 60, "faults": faults}, **service)
    chosen = shop.wait_on(task)
    for name, pod in shop.pods("web").items():
        assert shop.ask(pod)[0] == (503 if f"{NAMESPACE}/{name}" == chosen else 200)
    during = [(name, shop.connected(pod)) for name, pod in shop.pods("web").items()]
    final_view = shop.end(task)
    assert {shop.ask(pod) for pod in shop.pods("web").values()} == {(200, f"{name}\n") for name in shop.pods("web")}
    assert all(effect["affected"] for effect in final_view["steps"][0]["effects"])
    (relayed,) = (connection for name, connection in during if f"{NAMESPACE}/{name}" == chosen)
    with contextlib.closing(relayed), contextlib.suppress(ConnectionResetError):
        assert relayed.sock.recv(1) == b"", "no connection stays on the proxy"
    for name, connection in (*before, *during):  # The connections that never passed the proxy keep working.
        if connection is not relayed:
            connection.request("GET", "/index.html")
            assert connection.getresponse().read().decode() == f"{name}\n"
            connection.close()


def test_the_pod_of_a_voter_is_healthy(pods: PodCluster) -> None:
    assert json.loads(pods.peer("doctor", "-o", "json"))["usable"]


def test_a_dry_run_shows_the_pods(shop: PodShop) -> None:
    all_pods = {"targetServices": [{"name": "web", "percent": 100}]}
    preview = shop.peer("POST", "/api/v1/tasks/preview", {"document": pod_experiment([step("partition")], **all_pods)})
    assert preview["accepted"], preview
    assert sorted(preview["steps"][0]["pods"]) == sorted(f"{NAMESPACE}/{name}" for name in shop.pods("web"))


def test_a_user_without_rights_in_a_namespace_reaches_no_pod_there(shop: PodShop) -> None:
    def preview(**impersonation: object) -> Json:
        body = {"document": pod_experiment([step("partition")]), "impersonation": impersonation}
        response: Json = shop.peer("POST", "/api/v1/tasks/preview", body)
        return response

    assert preview(user="ann", groups=["system:masters"])["accepted"]
    refused = preview(user="bob")
    assert not refused["accepted"]
    assert f"bob may not create ChaosOrchestrations in the namespace {NAMESPACE}" in json.dumps(refused)


@pytest.mark.parametrize("scenario", ["partition", "packet_reject", "process_pause"])
def test_one_pod_does_not_answer_while_the_fault_is_on(shop: PodShop, scenario: str) -> None:
    task = shop.submit(step(scenario))
    chosen = shop.wait_on(task)
    assert shop.served("web") == {name: f"{NAMESPACE}/{name}" != chosen for name in shop.pods("web")}
    final_view = shop.end(task)
    shop.wait_served("web", 2)
    assert final_view["steps"][0]["effects"][0]["affected"] > 0


def test_pods_are_chosen_by_their_name_and_by_their_node(shop: PodShop, pods: PodCluster) -> None:
    name = f"{NAMESPACE}/{max(shop.pods('web'))}"
    node = pods.node_name

    def preview(**target: object) -> Json:
        document = pod_experiment([step("partition")], targetPods=target)
        response: Json = shop.peer("POST", "/api/v1/tasks/preview", {"document": document})
        return response

    assert preview(names=[name.partition("/")[2]])["steps"][0]["pods"] == [name]
    on_node = preview(selector={"app": "web"}, nodeSelector={"kubernetes.io/hostname": node}, percent=100)
    assert len(on_node["steps"][0]["pods"]) == 2
    with pytest.raises(ApiError, match="no node of Kubernetes has the labels zone=eu-9"):
        shop.submit(step("partition"), targetPods={"selector": {"app": "web"}, "nodeSelector": {"zone": "eu-9"}})


def test_one_of_the_containers_of_a_pod_does_not_answer(shop: PodShop, pods: PodCluster, cleanup: ExitStack) -> None:
    shop.deploy("two", 1, ports=(8080, 8081))
    cleanup.callback(pods.kubectl, "-n", NAMESPACE, "delete", "deployment", "two")
    shop.wait_served("two", 1)
    (pod,) = shop.pods("two").values()
    task = shop.submit(step("process_pause"), targetPods={"selector": {"app": "two"}, "container": "on-8081"})
    shop.wait_on(task)
    assert [shop.answers(pod, port) for port in (8080, 8081)] == [True, False]
    shop.end(task)
    assert shop.answers(pod, 8081)


def test_a_run_completes_if_its_pod_is_deleted_during_the_fault(shop: PodShop, pods: PodCluster) -> None:
    task = shop.submit(step("partition", 15))
    chosen = shop.wait_on(task)
    shop.served("web")
    pods.kubectl("-n", NAMESPACE, "delete", "pod", chosen.partition("/")[2], "--grace-period=0", "--force")
    final_view = shop.wait_ended(task)
    assert (final_view["status"], final_view["steps"][0]["effects"][0]["affected"] > 0) == ("completed", True), (
        final_view
    )
    assert (final_view["verdict"], final_view["reasons"][0]["code"]) == ("inconclusive", "targetLost"), final_view
    shop.wait_served("web", 2)


@pytest.mark.parametrize(("scenario", "grace_seconds"), [("latency", 300), ("pod_failure", 1)])
def test_a_deleted_pod_is_a_lost_target(
    shop: PodShop, pods: PodCluster, cleanup: ExitStack, scenario: str, grace_seconds: int
) -> None:
    """This holds even if its grace period outlasts the step, because its service sends it no more clients."""
    shop.deploy("leaving", 1, terminationGracePeriodSeconds=grace_seconds)
    cleanup.callback(pods.kubectl, "-n", NAMESPACE, "delete", "pod", "-l", "app=leaving", "--force", "--wait=false")
    cleanup.callback(pods.kubectl, "-n", NAMESPACE, "delete", "deployment", "leaving")
    shop.wait_served("leaving", 1)
    (name,) = shop.pods("leaving")
    task = shop.begin(step(scenario, 200), targetPods={"selector": {"app": "leaving"}, "port": 8080})
    pods.kubectl("-n", NAMESPACE, "delete", "pod", name, "--wait=false")
    cause = wait_until(lambda: shop.task(task)["steps"][0]["runs"][0]["targetLossCause"], 60, "the pod is lost", 0.2)
    assert f"{NAMESPACE}/{name} was deleted" in cause
    assert shop.end(task)["reasons"][-1]["code"] == "targetLost"


def test_the_replacement_of_a_deleted_pod_gets_its_fault(shop: PodShop, pods: PodCluster) -> None:
    task = shop.submit(step("partition"), retarget="replacements", targetPods={"selector": {"app": "web"}})
    first = shop.wait_on(task)

    def replacement_pod() -> str:
        step_view = shop.task(task)["steps"][0]
        is_active = step_view["pods"] != [first] and any(run["status"] == "active" for run in step_view["runs"])
        return str(step_view["pods"][0]) if is_active else ""

    pods.kubectl("-n", NAMESPACE, "delete", "pod", first.partition("/")[2], "--grace-period=0", "--force")
    chosen = wait_until(replacement_pod, 60, "the fault is on in another pod", 0.2)
    assert shop.served("web")[chosen.partition("/")[2]] is False
    wait_until(lambda: [*shop.served("web").values()].count(True) == 1, 60, "the others answer", 0.3)
    final_view = shop.end(task)
    assert final_view["steps"][0]["effects"][0]["affected"] > 0
    shop.wait_served("web", 2)


def test_a_killed_container_starts_again(shop: PodShop) -> None:
    before = shop.restarts("web")
    final_view = shop.wait_ended(shop.submit(step("process_kill")))
    assert final_view["status"] == "completed", final_view
    wait_until(lambda: shop.restarts("web") == before + 1, 30, "the container was started again", 0.3)
    shop.wait_served("web", 2)


def test_pods_can_opt_out_and_max_pods_is_enforced(shop: PodShop, pods: PodCluster) -> None:
    annotate = ("-n", NAMESPACE, "annotate", "pod", "-l", "app=web")
    pods.kubectl(*annotate, "raftchaos.io/chaos=disabled")
    with pytest.raises(ApiError, match="no pod of shop/app=web allows faults"):
        shop.submit(step("partition"))
    pods.kubectl(*annotate, "raftchaos.io/chaos-")
    with pytest.raises(ApiError, match="too many pods: the limit is 1"):
        shop.submit(step("partition"), targetPods={"selector": {"app": "web"}, "count": 2}, safety={"maxPods": 1})


def test_a_pod_in_the_network_of_its_node_has_no_faults_of_the_network(shop: PodShop) -> None:
    shop.deploy("host", 1, hostNetwork=True)
    shop.wait_served("host", 1)
    targets = {"targetPods": {"selector": {"app": "host"}}}
    with pytest.raises(ApiError, match="uses the network of its node"):
        shop.submit(step("partition"), **targets)
    task = shop.submit(step("process_pause"), **targets)
    shop.wait_on(task)
    assert list(shop.served("host").values()) == [False]
    shop.end(task)
    shop.wait_served("host", 1)


MEBI = 1024 * 1024


@pytest.fixture(scope="module")
def small_pod(shop: PodShop) -> Json:
    """Provide a pod with a fifth of a CPU and 96 MiB of memory."""
    shop.deploy("small", 1, {"cpu": "200m", "memory": "96Mi"})
    shop.wait_served("small", 1)
    return next(iter(shop.pods("small").values()))


def test_a_stressor_burns_the_cpu_time_of_a_pod(shop: PodShop, small_pod: Json) -> None:
    def throttled() -> int:
        fields = shop.read_cgroup_file(small_pod, "cpu.stat").split()
        return int(fields[fields.index("nr_throttled") + 1])

    before = throttled()
    task = shop.begin(step("cpu_load"), targetPods={"selector": {"app": "small"}})
    wait_until(lambda: throttled() > before + 5, 30, "the pod has used up its time", 0.2)
    final_view = shop.end(task)
    assert final_view["steps"][0]["effects"][0]["affected"] > 0


def test_a_stressor_holds_the_memory_of_a_pod(shop: PodShop, small_pod: Json) -> None:
    def used() -> int:
        return int(shop.read_cgroup_file(small_pod, "memory.current"))

    before = used()
    task = shop.begin(step("memory_pressure", percent=80), targetPods={"selector": {"app": "small"}})
    wait_until(lambda: used() > 0.95 * 0.8 * 96 * MEBI, 30, "what was asked is held", 0.2)
    shop.end(task)
    wait_until(lambda: used() < before + 10 * MEBI, 10, "it is free again", 0.2)
    assert shop.restarts("small") == 0


def test_a_stressor_ends_with_its_container(shop: PodShop, small_pod: Json) -> None:
    task = shop.begin(step("cpu_load", 10), targetPods={"selector": {"app": "small"}})
    shop.kill(small_pod)
    wait_until(lambda: shop.restarts("small") == 1, 30, "the container was started again", 0.2)
    final_view = shop.wait_ended(task)
    assert (final_view["status"], final_view["reasons"][0]["code"]) == ("completed", "targetLost"), final_view
    shop.wait_served("small", 1)


def test_a_stressor_fills_the_volume_of_a_pod(shop: PodShop) -> None:
    def filled() -> int:
        return max(int(shop.run(pod, "busybox", "du", "-sm", "/tmp").split()[0]) for pod in shop.pods("web").values())

    before = filled()
    fill = step("disk_fill", path="/tmp", bytes=64 * MEBI)
    with pytest.raises(ApiError, match="which holds /"):  # The volume is on the node's own disk.
        shop.submit(fill)
    task = shop.begin(fill, safety={"disableSafeguards": ["selfHarm"]}, targetPods={"selector": {"app": "web"}})
    wait_until(lambda: filled() >= before + 63, 30, "the volume is filled", 0.2)
    shop.end(task)
    assert filled() < before + 32


def test_a_deleted_pod_is_replaced(shop: PodShop) -> None:
    before = set(shop.pods("web"))
    final_view = shop.wait_ended(shop.submit(step("pod_kill", graceSeconds=0)))
    assert (final_view["status"], final_view["steps"][0]["effects"][0]["affected"]) == ("completed", 1)
    shop.wait_served("web", 2)
    assert len(before & set(shop.pods("web"))) == 1


def test_pods_are_deleted_again_and_again(shop: PodShop) -> None:
    pod_names = set(shop.pods("web"))
    task = shop.submit(step("pod_kill", graceSeconds=0, every={"seconds": 1}))

    def has_seen_four_pods() -> bool:
        pod_names.update(shop.pods("web"))
        return len(pod_names) >= 4

    wait_until(has_seen_four_pods, 60, "two pods were replaced", 0.2)
    shop.end(task)
    shop.wait_served("web", 2)


def test_a_pod_fails_and_runs_again(shop: PodShop) -> None:
    names = set(shop.pods("web"))
    task = shop.submit(step("pod_failure"))
    chosen = shop.wait_on(task)
    wait_until(lambda: shop.served("web") == {name: f"{NAMESPACE}/{name}" != chosen for name in names}, 30, "one fails")
    assert shop.end(task)["steps"][0]["effects"][0]["affected"] == 1
    shop.wait_served("web", 2)
    assert set(shop.pods("web")) == names


def test_the_changes_of_a_lost_node_are_reverted(shop: PodShop, pods: PodCluster) -> None:
    task = shop.submit(step("scale", replicas=0))
    shop.wait_on(task)
    wait_until(lambda: not shop.pods("web"), 30, "there are no pods", 0.2)
    (note,) = pods.read("-n", "raftchaos-nodes", "configmaps", "-l", "raftchaos.io/undo")["items"]
    shop.end(task)
    shop.wait_served("web", 2)
    assert not pods.read("-n", "raftchaos-nodes", "configmaps", "-l", "raftchaos.io/undo")["items"]
    # Simulate a node that was lost during the fault.
    pods.kubectl("-n", NAMESPACE, "scale", "deployment/web", "--replicas=0")
    for name, data in {"a-stranger": {"step": "{}"}, "left": note["data"]}.items():
        metadata = {"name": name, "namespace": "raftchaos-nodes", "labels": {"raftchaos.io/undo": "gone"}}
        pods.apply({**note, "metadata": metadata, "data": data})
    shop.wait_served("web", 2)
    (remaining,) = pods.read("-n", "raftchaos-nodes", "configmaps", "-l", "raftchaos.io/undo")["items"]
    assert remaining["metadata"]["name"] == "a-stranger", "it is not removed: a person looks at it"
    pods.kubectl("-n", "raftchaos-nodes", "delete", "configmap", "a-stranger")


def test_a_node_that_opts_in_is_drained(shop: PodShop, pods: PodCluster) -> None:
    node = pods.node_name
    targets = {"targetPods": {"selector": {"app": "web"}}}
    pods.kubectl("annotate", "node", node, "raftchaos.io/chaos-")
    with pytest.raises(ApiError, match="does not allow faults"):
        shop.submit(step("node_drain"), **targets)
    pods.kubectl("annotate", "node", node, "raftchaos.io/chaos=enabled")
    before = set(shop.pods("web"))
    task = shop.submit(step("node_drain"), **targets)
    wait_until(lambda: not before & set(shop.pods("web")), 60, "the pods are evicted", 0.2)
    replacements = wait_until(lambda: shop.pods("web"), 30, "the pods have replacements", 0.2)
    assert {pod["status"]["phase"] for pod in replacements.values()} == {"Pending"}
    assert shop.end(task)["steps"][0]["effects"][0]["evicted"] >= 2
    pods.kubectl("annotate", "node", node, "raftchaos.io/chaos-")
    shop.wait_served("web", 2)
    pods.wait_ready()
