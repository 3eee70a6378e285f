"""Slow pods stay in their service: a verdict is about callers that wait, not about callers that are refused."""

from __future__ import annotations

from typing import Final

import pytest

from tests.support.real_kubernetes.pod_cluster import Json
from tests.support.real_kubernetes.pod_shop import PodShop

pytestmark = pytest.mark.timeout(400, func_only=True)

PAYMENTS, FRONT = "10.96.0.40", "10.96.0.41"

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
    """Two pods that take payments, and a front that asks them."""
    alive = {"livenessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1}}
    shop.deploy("payments", 2, container=alive)
    asking = {"command": ["python3", "-c", _FRONT], "readinessProbe": {"tcpSocket": {"port": 8080}}}
    shop.deploy("front", 1, container=asking)
    for name, address in (("payments", PAYMENTS), ("front", FRONT)):
        shop.serve(name, address)
    shop.wait_served("payments", 2)
    shop.wait_served("front", 1)
    return "payments"


def slow(shop: PodShop, payments: str, milliseconds: int, page: str, patience: float) -> Json:
    """What comes of an experiment in which all payments take this long, and somebody asks for a page of the front."""
    asked = {"url": f"http://{FRONT}{page}"}
    up = {"name": "up", "type": "http", "parameters": asked, "timeoutSeconds": patience, "intervalSeconds": 1}
    return shop.wait_ended(
        shop.submit(
            {"name": "slow", "scenario": "latency", "durationSeconds": 25, "parameters": {"latencyMs": milliseconds}},
            targetServices=[{"name": payments, "percent": 100}],
            steadyState=[up],
        ),
        180,
    )


def test_a_caller_that_waits_long_enough_passes(shop: PodShop, payments: str) -> None:
    ended = slow(shop, payments, 2500, "/checkout", 10)
    assert ended["verdict"] == "passed", ended
    assert "not_ready_ms" not in ended["steps"][0]["effects"][0], ended
    assert shop.restarts(payments) == 0


def test_one_that_waits_without_end_fails(shop: PodShop, payments: str) -> None:
    ended = slow(shop, payments, 15_000, "/home", 2)
    assert ended["verdict"] == "failed", ended


def test_who_has_the_address_of_the_kubelet_feels_the_fault(shop: PodShop, payments: str) -> None:
    step = {"name": "slow", "scenario": "latency", "durationSeconds": 60, "parameters": {"latencyMs": 2500}}
    task = shop.begin(step, targetServices=[{"name": payments, "percent": 100}])
    assert list(shop.served(payments).values()) == [False, False], "they do not answer within 2 s"
    effect = shop.end(task)["steps"][0]["effects"][0]
    assert effect["touched"] >= 2
    assert "not_ready_ms" not in effect, effect
