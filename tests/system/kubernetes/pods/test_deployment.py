"""Tests of discovery, and of faults by `service` and `dependency`, on a Deployment that is already running."""

import json
import os
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes import images
from tests.support.real_kubernetes.kubectl import Json
from tests.support.real_kubernetes.pod_cluster import PodCluster
from tests.support.real_kubernetes.pod_shop import NAMESPACE, PodShop, pod_experiment
from tests.support.running_containers import CART_PROGRAM, DELAY, ERRORS, Answer, CacheFault, RunningCart

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(600, func_only=True)]


def cart_container(*called_urls: str) -> Json:
    return {
        "command": ["python3", "-c", CART_PROGRAM, *called_urls],
        "env": [{"name": "REDIS", "value": "sessions:16379"}],
        "readinessProbe": {"httpGet": {"path": "/ready", "port": 8080}, "periodSeconds": 1},
    }


def roll_out(pods: PodCluster, deployment: str, consent: str | None = None) -> None:
    """Replace the pods of a Deployment by new ones with a value of the opt-in annotation, or without it."""
    generation = pods.read("-n", NAMESPACE, "deployment", deployment)["metadata"]["generation"]
    annotations = {"raftchaos.io/chaos": consent, "generation": str(generation)}
    patch = {"spec": {"template": {"metadata": {"annotations": annotations}}}}
    pods.kubectl("-n", NAMESPACE, "patch", "deployment", deployment, "--patch", json.dumps(patch))
    pods.kubectl("-n", NAMESPACE, "rollout", "status", "deployment", deployment, "--timeout=2m")


@pytest.fixture(scope="module")
def cart(pods: PodCluster, shop: PodShop) -> Iterator[RunningCart]:
    """Provide carts behind the Service `front`, which reach Redis through the ClusterIP of the Service `sessions`."""

    def shell(script: str) -> str:
        return pods.kubectl("-n", "raftchaos", "exec", "raftchaos-0", "--", "sh", "-c", f"cd /tmp; {script}")

    def expose(deployment: str, name: str, options: str) -> None:
        pods.kubectl("-n", NAMESPACE, "expose", "deployment", deployment, f"--name={name}", *options.split())
        stack.callback(pods.kubectl, "-n", NAMESPACE, "delete", "service", name)

    pods.import_image(images.pack_redis(pods.root))
    with ExitStack() as stack:
        stack.callback(pods.kubectl, "-n", NAMESPACE, "delete", "deployment", "cache", "cart", "--cascade=foreground")
        shop.deploy("cache", 1, container={"image": images.REDIS_IMAGE, "command": None, "readinessProbe": None})
        shop.deploy("cart", 2, container=cart_container())
        expose("cache", "sessions", "--port=16379 --target-port=6379")
        expose("cart", "front", "--port=80 --target-port=8080 --type=NodePort")
        expose("web", "headless", "--port=8080 --cluster-ip=None")
        running = RunningCart(shell)
        address = pods.read("-n", NAMESPACE, "service", "front")["spec"]["clusterIP"]
        stack.enter_context(running.client(pods.node_network(), [address]))
        running.wait_for(Answer.is_healthy)
        yield running


def test_every_kind_of_address_gives_a_link_but_pods_that_are_gone_give_none(
    cart: RunningCart, pods: PodCluster, shop: PodShop, cleanup: ExitStack
) -> None:
    node_port = pods.read("-n", NAMESPACE, "service", "front")["spec"]["ports"][0]["nodePort"]
    node_address = next(iter(shop.pods("cart").values()))["status"]["hostIP"]
    shop.deploy("report", 1, container=cart_container(f"http://{node_address}:{node_port}/", "http://headless:8080/"))
    cleanup.callback(pods.kubectl, "-n", NAMESPACE, "delete", "deployment", "report", "--cascade=foreground")
    pods.kubectl("-n", NAMESPACE, "rollout", "status", "deployment", "report", "--timeout=2m")
    expected = {("cart", "cache"), ("report", "cart"), ("report", "web")}
    print(cart.shell("raftchaos discover"))
    assert cart.links(f"{NAMESPACE}/") == expected
    with ThreadPoolExecutor(1) as thread:
        links_during_rollout = thread.submit(cart.links, f"{NAMESPACE}/", 25)
        roll_out(pods, "web")
        assert links_during_rollout.result() == expected


@pytest.mark.parametrize("fault", [DELAY, ERRORS], ids=["packets", "protocol"])
def test_a_fault_follows_both_ends(cart: RunningCart, pods: PodCluster, shop: PodShop, fault: CacheFault) -> None:
    with cart.injected(fault, service="front", dependency="sessions"):
        instances = cart.wait_for(fault.shows_in)
        for pod in shop.pods("cart").values():
            shop.kill(pod)
        instances = cart.wait_for(fault.shows_in, other_than=instances)
        roll_out(pods, "cart")
        cart.wait_for(fault.shows_in, other_than=instances)
        roll_out(pods, "cache")
        cart.wait_for(fault.shows_in)
    for pod in shop.pods("cart").values():
        wait_until(lambda pod=pod: not shop.run(pod, "/usr/sbin/nft", "list", "tables"), 30, "no rule is left")


def test_an_experiment_gets_its_verdict_across_a_rollout(cart: RunningCart, pods: PodCluster, shop: PodShop) -> None:
    cart.wait_for(Answer.is_healthy)
    parameters = {"service": "cart", "externalHost": f"sessions.{NAMESPACE}:16379", "delayMs": 500}
    step = {"name": "slow", "scenario": "network_delay", "durationSeconds": 30, "parameters": parameters}
    probe = {"name": "front", "type": "http", "parameters": {"url": f"http://front.{NAMESPACE}/"}}
    task = shop.begin(step, targetNodes={"count": 1}, steadyState=[{**probe, "during": ["before", "after"]}])
    instances = cart.wait_for(Answer.is_delayed)
    roll_out(pods, "cart")
    cart.wait_for(Answer.is_delayed, other_than=instances)
    ended = shop.wait_ended(task, 120)
    assert ended["verdict"] == "passed", ended["reason"]


def test_pods_that_opt_out_are_spared_also_as_replacements(
    cart: RunningCart, pods: PodCluster, cleanup: ExitStack
) -> None:
    cleanup.callback(roll_out, pods, "cart")
    with cart.injected(DELAY):
        instances = cart.wait_for(DELAY.shows_in)
        roll_out(pods, "cart", consent="disabled")
        for _ in range(3):  # This outlasts the search for replacements.
            cart.wait_for(Answer.is_healthy, other_than=instances)
    output = cart.shell("! raftchaos fault inject partition --set service=cart 2>&1")
    assert "no ready pod of cart allows faults" in " ".join(output.split())


@pytest.mark.usefixtures("cart")
@pytest.mark.parametrize("scenario", ["partition", "redis_error"])
def test_a_user_needs_access_to_the_namespace_of_a_service(shop: PodShop, scenario: str) -> None:
    step = {"name": "fault", "scenario": scenario, "parameters": {"service": "cart", "dependency": "cache"}}
    document = pod_experiment([step], targetNodes={"count": 1}, safety={"allow": ["closeDatabaseConnections"]})
    assert shop.peer("POST", "/api/v1/tasks/preview", {"document": document})["accepted"]
    preview = shop.peer("POST", "/api/v1/tasks/preview", {"document": document, "impersonation": {"user": "bob"}})
    assert f"bob may not create ChaosOrchestrations in the namespace {NAMESPACE}" in json.dumps(preview["refusals"])


def test_the_three_commands_give_the_table(cart: RunningCart) -> None:
    cart.check_written_experiments(f"http://front.{NAMESPACE}/")


def run_events(cart: RunningCart, *events: str, exit_code: int = 0) -> Json:
    """Write the experiments without a page, run those of some events, and return the report."""
    options = "--allow restartDependency --dns-name cache sessions --outage-seconds 15"
    print(cart.shell(f"raftchaos init events --service cart --force {options}"))
    files = " ".join(f"events/experiments/*-{event}.yaml" for event in events)
    print(cart.shell(f"raftchaos run {files} --report report.json; [ $? = {exit_code} ]"))
    report: Json = json.loads(cart.shell("cat report.json"))
    return report


def change_cart(pods: PodCluster, cleanup: ExitStack, **fields: object) -> None:
    """Replace fields of the cart's container until the end of the test."""

    def patch(changes: Json) -> None:
        template = {"spec": {"containers": [{"name": "on-8080", **changes}]}}
        pods.kubectl(
            "-n", NAMESPACE, "patch", "deployment/cart", "--patch", json.dumps({"spec": {"template": template}})
        )
        pods.kubectl("-n", NAMESPACE, "rollout", "status", "deployment/cart", "--timeout=2m")

    cleanup.callback(patch, {name: cart_container().get(name) for name in fields})
    patch(fields)


def test_the_service_probe_agrees_with_a_client_about_each_event(cart: RunningCart, shop: PodShop) -> None:
    instances = cart.wait_for(Answer.is_healthy)
    caches = shop.pods("cache").keys()
    report = run_events(cart, "short-outage", "down", "restart", "failover", "new-address")
    cells = report["matrix"]
    assert [(cell["verdict"], cell["outcome"]) for cell in cells] == [("passed", "degradedAndRecovered")] * 5
    for entry in report["reports"]:
        task = entry["task"]
        during = [answer for answer in cart.answers if task["startedMs"] <= 1000 * answer.started_at <= task["endedMs"]]
        assert any(map(Answer.is_error, during)), task
    assert caches.isdisjoint(shop.pods("cache"))
    assert cart.wait_for(Answer.is_healthy) == instances


def test_a_pod_that_keeps_the_old_address_fails(cart: RunningCart, pods: PodCluster, cleanup: ExitStack) -> None:
    address = pods.read("-n", NAMESPACE, "service", "sessions")["spec"]["clusterIP"]
    change_cart(pods, cleanup, env=[{"name": "REDIS", "value": f"{address}:16379"}])
    cart.wait_for(Answer.is_healthy)
    task = run_events(cart, "new-address", exit_code=1)["task"]
    assert task["service"]["observed"]["result"] == "notRecovered"


def test_a_restart_by_the_kubelet_is_shown(
    cart: RunningCart, pods: PodCluster, shop: PodShop, cleanup: ExitStack
) -> None:
    needs_cache = {"httpGet": {"path": "/", "port": 8080}, "periodSeconds": 2, "timeoutSeconds": 10}
    change_cart(pods, cleanup, livenessProbe={**needs_cache, "initialDelaySeconds": 5})
    cart.wait_for(Answer.is_healthy)
    observed = run_events(cart, "down", exit_code=1)["task"]["service"]["observed"]
    assert observed["cause"] == "crashed"
    assert observed["restarts"] == shop.restarts("cart") > 0
    assert "liveness" in observed["advice"]


@pytest.mark.parametrize("fault", ["dead_connections", "address_change --set name=sessions"])
def test_a_killed_peer_leaves_no_fault(cart: RunningCart, pods: PodCluster, shop: PodShop, fault: str) -> None:
    def rules() -> str:
        return "".join(shop.run(pod, "/usr/sbin/nft", "list", "tables") for pod in shop.pods("cart").values())

    instances = cart.wait_for(Answer.is_healthy)
    task = cart.read(f"fault inject {fault} --set service=cart --set dependency=cache --duration 5m")["id"]
    wait_until(rules, 60, "the fault is active", 0.5)
    os.kill(pods.node_peer_pid(), signal.SIGKILL)  # Its container ends, with the reaper.
    cart.shell(f"raftchaos task cancel {task}; raftchaos task watch {task}; true")
    assert cart.wait_for(Answer.is_healthy) == instances
    wait_until(lambda: not rules(), 60, "no rule is left", 0.5)
    pods.wait_ready()
