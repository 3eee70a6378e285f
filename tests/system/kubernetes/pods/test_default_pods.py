"""Tests of resources whose steps have no target, on real pods."""

import json
import time
from contextlib import ExitStack
from datetime import UTC, datetime
from typing import Any

import pytest

from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.kubectl import Json
from tests.support.real_kubernetes.operator_driver import experiment_resource
from tests.support.real_kubernetes.pod_cluster import PodCluster
from tests.support.real_kubernetes.pod_shop import PodShop

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(300, func_only=True)]

LATENCY = {"name": "test", "scenario": "latency"}
DELAY_SECONDS = 0.1
"""The default of the fault `latency`."""


def apply(pods: PodCluster, cleanup: ExitStack, name: str, namespace: str = "shop", **spec: Any) -> None:
    pods.apply(experiment_resource({"name": name, "namespace": namespace}, spec))
    cleanup.callback(pods.kubectl, "-n", namespace, "delete", "chaos", name, "--ignore-not-found", "--timeout=60s")


def final_status(pods: PodCluster, name: str, namespace: str = "shop") -> Json:
    pods.kubectl("-n", namespace, "wait", f"chaos/{name}", "--for=condition=Complete", "--timeout=2m")
    status: Json = pods.read("-n", namespace, "chaos", name)["status"]
    return status


def is_delayed(shop: PodShop, pod: Json) -> bool:
    """Return whether even the fastest of ten requests from outside a pod takes as long as the fault's delay."""
    durations = []
    for _ in range(10):
        start = time.monotonic()
        assert shop.ask(pod)[0] == 200
        durations.append(time.monotonic() - start)
    return min(durations) >= DELAY_SECONDS


def test_latency_alone_delays_the_pods_that_allow_faults(pods: PodCluster, shop: PodShop, cleanup: ExitStack) -> None:
    shop.serve("exempt")
    shop.deploy("exempt", 1)
    cleanup.callback(pods.kubectl, "-n", "shop", "delete", "deployment,service", "exempt")
    shop.wait_served("exempt", 1)
    pods.kubectl("-n", "shop", "annotate", "pods", "-l", "app=exempt", "raftchaos.io/chaos=disabled")
    pods.kubectl("-n", "shop", "wait", "pods", *shop.pods("web"), *shop.pods("exempt"), "--for=condition=Ready")
    (exempt_pod,) = shop.pods("exempt").values()
    web_pods = shop.pods("web")
    assert not any(is_delayed(shop, pod) for pod in web_pods.values())

    apply(pods, cleanup, "slow-shop", steps=[LATENCY])

    wait_until(lambda: all(is_delayed(shop, pod) for pod in web_pods.values()), 45, "both web pods are slow")
    assert not is_delayed(shop, exempt_pod)
    pods.kubectl("-n", "shop", "wait", "chaos/slow-shop", "--for=jsonpath={.status.phase}=Running")
    affected_pods = pods.read("-n", "shop", "chaos", "slow-shop")["status"]["affectedPods"]
    assert {f"shop/{name}" for name in web_pods} <= set(affected_pods)
    pods.kubectl("-n", "shop", "delete", "chaos", "slow-shop", "--timeout=60s")
    assert not any(is_delayed(shop, pod) for pod in web_pods.values())


def test_a_failed_verdict_names_the_pods_in_a_warning(pods: PodCluster, shop: PodShop, cleanup: ExitStack) -> None:
    scenario = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosScenario", "spec": {"faults": [{"type": "http_error"}]}}
    pods.apply({**scenario, "metadata": {"name": "errors", "namespace": "shop"}})
    cleanup.callback(pods.kubectl, "-n", "shop", "delete", "chaosscenario", "errors")
    probe = {"name": "shop", "type": "http", "parameters": {"url": "http://web.shop/"}}
    # Within ten seconds of the previous test's fault, that could be to blame, and the verdict would be inconclusive.
    step = {"name": "test", "scenario": "errors", "durationSeconds": 30, "delayBeforeSeconds": 12}
    apply(pods, cleanup, "failing", steps=[step], steadyState=[probe])

    status = final_status(pods, "failing")

    assert status["verdict"] == "failed", status
    assert "under http_error on the pods shop/" in status["message"]
    tasks = json.loads(pods.peer("task", "list", "-o", "json"))["tasks"]
    assert next(task["pods"] for task in tasks if task["id"] == status["taskId"]) == status["affectedPods"]

    def verdict_events() -> list[tuple[str, str]]:
        events = pods.read("-n", "shop", "events", "--field-selector=involvedObject.name=failing")["items"]
        return [(event["type"], event["message"]) for event in events if event["message"].startswith("verdict")]

    assert wait_until(verdict_events, 30, "the verdict is an event") == [
        ("Warning", f"verdict failed: {status['message']}")
    ]


def test_a_schedule_chooses_its_pods_within_the_limit(pods: PodCluster, shop: PodShop, cleanup: ExitStack) -> None:
    shop.wait_served("web", 2)
    at = datetime.fromtimestamp(time.time() + 15, UTC).isoformat(timespec="seconds")
    apply(pods, cleanup, "timed", steps=[LATENCY], schedule={"at": at}, safety={"maxPods": 1})

    def task_id() -> str:
        return pods.kubectl("-n", "shop", "get", "chaos", "timed", "-o", "jsonpath={.status.taskId}")

    (pod,) = shop.wait_on(wait_until(task_id, 60, "the schedule has fired")).split()
    assert pod.startswith("shop/")


@pytest.mark.parametrize("namespace", ["default", "raftchaos"])
def test_without_pods_of_an_application_it_is_refused(
    pods: PodCluster, shop: PodShop, cleanup: ExitStack, namespace: str
) -> None:
    pods.kubectl("annotate", "namespace", namespace, "raftchaos.io/chaos=enabled")
    cleanup.callback(pods.kubectl, "annotate", "namespace", namespace, "raftchaos.io/chaos-")
    apply(pods, cleanup, "nobody", namespace, steps=[LATENCY])
    status = final_status(pods, "nobody", namespace)
    assert status["phase"] == "Refused"
    assert status["message"].count("targetServices or targetPods") == 1
