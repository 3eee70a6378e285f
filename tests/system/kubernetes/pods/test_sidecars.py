"""Tests of faults in a pod whose server is a native sidecar, that is, an init container that keeps running."""

from collections.abc import Iterator

import pytest

from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.images import RAFTCHAOS_IMAGE
from tests.support.real_kubernetes.kubectl import Json
from tests.support.real_kubernetes.pod_cluster import PodCluster
from tests.support.real_kubernetes.pod_shop import NAMESPACE, PodShop

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(300, func_only=True)]

SELECTOR = {"app": "meshed"}


@pytest.fixture(scope="module")
def pod(shop: PodShop, pods: PodCluster) -> Iterator[Json]:
    """Provide a pod whose sidecar `proxy` serves the named port of its service."""
    sidecar = {
        "name": "proxy",
        "image": RAFTCHAOS_IMAGE,
        "restartPolicy": "Always",
        "command": ["sh", "-c", "echo proxy > /tmp/index.html; exec busybox httpd -f -p 8080 -h /tmp"],
        "ports": [{"name": "http", "containerPort": 8080}],
    }
    application = {"name": "app", "command": ["sleep", "1d"], "readinessProbe": None}
    shop.deploy("meshed", 1, container=application, initContainers=[sidecar])
    shop.serve("meshed", target_port="http")
    shop.wait_served("meshed", 1)
    yield next(iter(shop.pods("meshed").values()))
    pods.kubectl("-n", NAMESPACE, "delete", "deployment,service", "meshed")


def step(scenario: str, **parameters: object) -> Json:
    return {"name": scenario, "scenario": scenario, "durationSeconds": 60, "parameters": parameters}


def test_the_named_port_of_a_sidecar_gets_a_proxy_fault(shop: PodShop, pod: Json) -> None:
    task = shop.begin(step("http_error", statusCode=503, speaksHttp=True), targetServices=[{"name": "meshed"}])
    assert shop.ask(pod)[0] == 503
    shop.end(task)


def test_a_killed_sidecar_counts_as_a_restart(shop: PodShop, pod: Json) -> None:
    probe = {
        "name": "no restarts",
        "type": "kubernetes",
        "parameters": {"namespace": NAMESPACE, "selector": SELECTOR},
        "expect": {"minReady": 0, "maxRestarts": 0},
        "during": ["chaos"],
        "failureThreshold": 1,
        "intervalSeconds": 1,
        "timeoutSeconds": 10,
    }
    target = {"selector": SELECTOR, "container": "proxy"}
    # The second step keeps the probe running until the kubelet has reported the restart.
    steps = (step("process_kill"), {**step("process_pause"), "targetPods": {"selector": SELECTOR}})
    task = shop.submit(*steps, targetPods=target, steadyState=[probe])
    final_view = shop.wait_ended(task, 120)
    assert final_view["status"] == "aborted", final_view
    assert "found 1 container restarts" in final_view["reason"]
    shop.wait_served("meshed", 1)


def test_a_failed_pod_stops_its_sidecar_too(shop: PodShop, pod: Json) -> None:
    task = shop.begin(step("pod_failure"), targetPods={"selector": SELECTOR})
    wait_until(lambda: not shop.answers(pod), 30, "the sidecar has stopped", 0.2)
    shop.end(task)
    shop.wait_served("meshed", 1)
