"""Tests that a verdict names what the kubelet did to a pod, and that the advised part of the manifest prevents it."""

import re
from collections.abc import Iterator
from contextlib import ExitStack

import pytest
import yaml

from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.kubectl import Json
from tests.support.real_kubernetes.pod_cluster import PodCluster
from tests.support.real_kubernetes.pod_shop import NAMESPACE, PodShop

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(900, func_only=True)]

# The page needs `web`. At the first outage, the program takes as many MiB of memory and of disk as its arguments say.
_ORDERS = """
import http.server, os, signal, sys, urllib.request

signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
memory_mib, disk_mib = map(int, sys.argv[1:])
buffers = []

class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        status = 200
        try:
            urllib.request.urlopen("http://web/", timeout=2).read()
        except OSError:
            status = 503
            if not buffers:
                buffers.append(None)
                buffers.append(b"x" * (memory_mib << 20))
                with open("/tmp/spool", "wb") as spool:
                    spool.write(bytes(disk_mib << 20))
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass

http.server.ThreadingHTTPServer(("", 8080), Page).serve_forever()
"""
_CUSTOMER = """
import contextlib, time, urllib.request

while True:
    with contextlib.suppress(OSError):
        urllib.request.urlopen("http://orders/page", timeout=3).read()
    time.sleep(0.3)
"""
_NEEDS_WEB = {"httpGet": {"path": "/healthz", "port": 8080}, "periodSeconds": 2, "timeoutSeconds": 5}
_LISTENS = {"tcpSocket": {"port": 8080}, "periodSeconds": 1}


@pytest.fixture(scope="module", autouse=True)
def customer(shop: PodShop, pods: PodCluster) -> Iterator[None]:
    shop.serve("orders")
    shop.deploy("customer", 1, container={"command": ["python3", "-c", _CUSTOMER], "readinessProbe": None})
    yield
    pods.kubectl("-n", NAMESPACE, "delete", "deployment/customer", "service/orders")


def run_outage(shop: PodShop, pods: PodCluster, container: Json, seconds: int) -> Json:
    """Deploy `orders` with these fields, cut it off from `web`, and return the ended task."""
    pods.kubectl("-n", NAMESPACE, "delete", "deployment", "orders", "--ignore-not-found", "--cascade=foreground")
    shop.deploy("orders", 1, container=container)
    pods.kubectl("-n", NAMESPACE, "rollout", "status", "deployment/orders", "--timeout=2m")
    wait_until(lambda: all(shop.served("orders").values()), 60, "the orders are served", 0.5)
    link = {"service": "orders", "dependency": "web"}
    probe = {"name": "orders", "type": "service", "parameters": link, "during": ["before", "after"]}
    step = {"name": "down", "scenario": "packet_reject", "durationSeconds": seconds, "parameters": link}
    task = shop.submit(step, targetPods={"selector": {"app": "orders"}}, steadyState=[probe], recoveryTimeoutSeconds=40)
    return shop.wait_ended(task, 300)


@pytest.mark.parametrize(
    ("fields", "usage_mib", "seconds", "cause"),
    [
        (
            {"livenessProbe": {**_NEEDS_WEB, "initialDelaySeconds": 10}},
            (0, 0),
            15,
            "its liveness probe GET /healthz got status 503",
        ),
        ({"readinessProbe": _NEEDS_WEB}, (0, 0), 15, "its readiness probe GET /healthz got status 503"),
        ({"resources": {"limits": {"memory": "64Mi"}}}, (70, 0), 10, "(OOMKilled) at its limit of 64Mi"),
        # The kubelet measures the disk only once a minute.
        ({"resources": {"limits": {"ephemeral-storage": "8Mi"}}}, (0, 10), 130, "ephemeral-storage limit of 8Mi"),
    ],
    ids=["liveness", "readiness", "memory", "eviction"],
)
def test_the_cause_is_named_and_its_fragment_prevents_it(
    shop: PodShop,
    pods: PodCluster,
    cleanup: ExitStack,
    fields: Json,
    usage_mib: tuple[int, int],
    seconds: int,
    cause: str,
) -> None:
    cleanup.callback(pods.kubectl, "-n", NAMESPACE, "delete", "deployment", "orders", "--cascade=foreground")
    container = {"command": ["python3", "-c", _ORDERS, *map(str, usage_mib)], "readinessProbe": _LISTENS, **fields}
    weak = run_outage(shop, pods, container, seconds)
    print(weak["verdict"], weak["reason"], weak["service"]["observed"], sep="\n")
    assert cause in weak["reason"]

    (fragment,) = re.findall(r"`(.+?)`", weak["service"]["observed"]["advice"])
    repaired = run_outage(shop, pods, {**container, **yaml.safe_load(fragment)}, seconds)
    print(repaired["verdict"], repaired["reason"], sep="\n")
    assert (repaired["verdict"], shop.restarts("orders")) == ("passed", 0), repaired["reason"]
    assert "pod" not in repaired["reason"]
