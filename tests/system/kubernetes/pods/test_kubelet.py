"""Tests that slow pods stay in their service, so that a verdict reflects callers that wait and are not refused."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import pytest

from raftchaos.faults.netstack import netns
from raftchaos.peer.local.local_peer import responds_ok
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.control_plane import program
from tests.support.real_kubernetes.images import ETCD_IMAGE, pack_static_program
from tests.support.real_kubernetes.pod_cluster import PodCluster
from tests.support.real_kubernetes.pod_shop import NAMESPACE, PodShop

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(400, func_only=True)]

_FRONT: Final = """
import http.server, urllib.request

class Front(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        status = 200
        try:
            urllib.request.urlopen("http://payments.shop/", timeout=4).read()
        except OSError:
            status = 502
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

http.server.ThreadingHTTPServer(("", 8080), Front).serve_forever()
"""


@pytest.fixture(scope="module")
def payments(shop: PodShop, pods: PodCluster) -> Iterator[str]:
    """Deploy two payment pods and a frontend that calls them, and wait until they respond through their services."""
    liveness = {"livenessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1}}
    shop.deploy("payments", 2, container=liveness)
    frontend = {"command": ["python3", "-c", _FRONT], "readinessProbe": {"tcpSocket": {"port": 8080}}}
    shop.deploy("front", 1, container=frontend)
    for name in ("payments", "front"):
        shop.serve(name)
    shop.wait_served("payments", 2)
    shop.wait_served("front", 1)
    # A pod responds before it is ready, and its service refuses connections until kube-proxy has seen that it is.
    for name in ("payments", "front"):
        pods.kubectl("-n", NAMESPACE, "rollout", "status", f"deployment/{name}", "--timeout=60s")
    address = f"{pods.read('-n', NAMESPACE, 'service', 'front')['spec']['clusterIP']}:80"
    netns.call_in(
        pods.node_network(), lambda: wait_until(lambda: responds_ok(address, "/"), 60, "the service responds", 0.2)
    )
    yield "payments"
    pods.kubectl("-n", NAMESPACE, "delete", "deployment,service", "payments", "front")


def test_a_caller_that_waits_long_enough_passes(shop: PodShop, payments: str) -> None:
    parameters = {"url": "http://front.shop/"}
    probe = {"name": "up", "type": "http", "parameters": parameters, "timeoutSeconds": 10, "intervalSeconds": 1}
    step = {"name": "slow", "scenario": "latency", "durationSeconds": 15, "parameters": {"latencyMs": 1500}}
    task = shop.submit(step, targetServices=[{"name": payments, "percent": 100}], steadyState=[probe])
    ended = shop.wait_ended(task, 180)
    assert ended["verdict"] == "passed", ended
    assert "not_ready_ms" not in ended["steps"][0]["effects"][0], ended
    assert shop.restarts(payments) == 0


def test_a_client_with_the_address_of_the_kubelet_is_affected(shop: PodShop, payments: str) -> None:
    step = {"name": "slow", "scenario": "latency", "durationSeconds": 60, "parameters": {"latencyMs": 2500}}
    task = shop.begin(step, targetServices=[{"name": payments, "percent": 100}])
    assert list(shop.served(payments).values()) == [False, False], "they do not answer within 2 s"
    effect = shop.end(task)["steps"][0]["effects"][0]
    assert effect["affected"] >= 2
    assert "not_ready_ms" not in effect, effect


def test_grpc_probes_are_spared(shop: PodShop, pods: PodCluster, cleanup: ExitStack, tmp_path: Path) -> None:
    url = "http://0.0.0.0:8080"
    command = ["etcd", "--data-dir=/tmp/data", f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
    pods.import_image(pack_static_program(tmp_path, ETCD_IMAGE, program("etcd"), command))
    probe = {"grpc": {"port": 8080}, "periodSeconds": 1, "timeoutSeconds": 2, "failureThreshold": 1}
    shop.deploy("store", 1, container={"image": ETCD_IMAGE, "command": None, "readinessProbe": probe})
    cleanup.callback(pods.kubectl, "-n", NAMESPACE, "delete", "deployment", "store")
    pods.kubectl("-n", NAMESPACE, "rollout", "status", "deployment/store", "--timeout=60s")

    step = {"name": "slow", "scenario": "latency", "durationSeconds": 6, "parameters": {"latencyMs": 5000}}
    final_view = shop.wait_ended(shop.submit(step, targetPods={"selector": {"app": "store"}, "port": 8080}))

    (effect,) = final_view["steps"][0]["effects"]
    assert (final_view["status"], effect["affected"], "not_ready_ms" in effect) == ("completed", 0, False), final_view

    step = {"name": "cut off", "scenario": "partition", "durationSeconds": 6}
    final_view = shop.wait_ended(shop.submit(step, targetPods={"selector": {"app": "store"}}))

    (effect,) = final_view["steps"][0]["effects"]
    assert (final_view["status"], "not_ready_ms" in effect) == ("completed", False), final_view


@pytest.mark.parametrize(
    ("scenario", "parameters"), [("partition", {}), ("packet_reject", {}), ("network_delay", {"delayMs": 4000})]
)
def test_a_packet_fault_spares_the_probes_but_no_client(
    shop: PodShop, payments: str, scenario: str, parameters: dict[str, int]
) -> None:
    step = {"name": "cut off", "scenario": scenario, "durationSeconds": 10, "parameters": parameters}
    task = shop.begin(step, targetServices=[{"name": payments, "percent": 100}])
    assert list(shop.served(payments).values()) == [False, False]
    effect = shop.wait_ended(task)["steps"][0]["effects"][0]
    assert ("not_ready_ms" in effect, shop.restarts(payments)) == (False, 0), effect
