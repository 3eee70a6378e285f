"""Tests that slow pods stay in their service, so that a verdict reflects callers that wait and are not refused."""

from __future__ import annotations

from typing import Final

import pytest

from tests.support.real_kubernetes.pod_cluster import Json
from tests.support.real_kubernetes.pod_shop import PodShop

pytestmark = pytest.mark.timeout(400, func_only=True)

PAYMENTS = "10.96.0.40"
FRONT = "10.96.0.41"

_FRONT: Final = f"""
import http.server, urllib.request

class Front(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        status = 200
        try:  # the home page shows no payments if there are none, but waits for them without end
            urllib.request.urlopen("http://{PAYMENTS}/", timeout=4 if self.path == "/checkout" else None).read()
        except OSError:
            status = 502 if self.path == "/checkout" else 200
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

http.server.ThreadingHTTPServer(("", 8080), Front).serve_forever()
"""


@pytest.fixture(scope="module")
def payments(shop: PodShop) -> str:
    """Deploy two payment pods and a frontend that calls them."""
    liveness = {"livenessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1}}
    shop.deploy("payments", 2, container=liveness)
    frontend = {"command": ["python3", "-c", _FRONT], "readinessProbe": {"tcpSocket": {"port": 8080}}}
    shop.deploy("front", 1, container=frontend)
    for name, address in (("payments", PAYMENTS), ("front", FRONT)):
        shop.serve(name, address)
    shop.wait_served("payments", 2)
    shop.wait_served("front", 1)
    return "payments"


def run_slow_payments(shop: PodShop, payments: str, milliseconds: int, page: str, timeout: float) -> Json:
    """Run an experiment that delays all payments while a probe requests a page of the frontend."""
    parameters = {"url": f"http://{FRONT}{page}"}
    probe = {"name": "up", "type": "http", "parameters": parameters, "timeoutSeconds": timeout, "intervalSeconds": 1}
    return shop.wait_ended(
        shop.submit(
            {"name": "slow", "scenario": "latency", "durationSeconds": 25, "parameters": {"latencyMs": milliseconds}},
            targetServices=[{"name": payments, "percent": 100}],
            steadyState=[probe],
        ),
        180,
    )


def test_a_caller_that_waits_long_enough_passes(shop: PodShop, payments: str) -> None:
    ended = run_slow_payments(shop, payments, 2500, "/checkout", 10)
    assert ended["verdict"] == "passed", ended
    assert "not_ready_ms" not in ended["steps"][0]["effects"][0], ended
    assert shop.restarts(payments) == 0


def test_a_caller_without_a_timeout_fails(shop: PodShop, payments: str) -> None:
    ended = run_slow_payments(shop, payments, 15_000, "/home", 2)
    assert ended["verdict"] == "failed", ended


def test_a_client_with_the_address_of_the_kubelet_is_affected(shop: PodShop, payments: str) -> None:
    step = {"name": "slow", "scenario": "latency", "durationSeconds": 60, "parameters": {"latencyMs": 2500}}
    task = shop.begin(step, targetServices=[{"name": payments, "percent": 100}])
    assert list(shop.served(payments).values()) == [False, False], "they do not answer within 2 s"
    effect = shop.end(task)["steps"][0]["effects"][0]
    assert effect["touched"] >= 2
    assert "not_ready_ms" not in effect, effect
