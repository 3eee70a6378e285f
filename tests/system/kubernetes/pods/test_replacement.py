"""A rollout and an eviction lose the requests of a caller, and the fragments in their advice cure that."""

import re
from contextlib import ExitStack

import pytest
import yaml

from raftchaos.cluster.state.seen_services import SeenService
from raftchaos.experiments.cells import FaultKind
from raftchaos.faults.results.inventory import PodController, ServiceKind
from raftchaos.faults.spec.traffic_access import Consent
from raftchaos.suites.planning.service_experiments import plan_experiments
from raftchaos.suites.planning.service_plan import Caller, ServicePlan
from tests.support.real_kubernetes.kubectl import Json
from tests.support.real_kubernetes.pod_cluster import PodCluster
from tests.support.real_kubernetes.pod_shop import NAMESPACE, PodShop

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(590, func_only=True)]

SERVER = """
import http.server, os, signal, time
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        time.sleep(1.5)
        self.send_response(204)
        self.end_headers()
    def log_message(self, *_):
        pass
http.server.ThreadingHTTPServer.request_queue_size = 128
http.server.ThreadingHTTPServer(("", 8080), Handler).serve_forever()"""
CLIENT = """
import contextlib, threading, time, urllib.request
def call():
    with contextlib.suppress(OSError):
        urllib.request.urlopen("http://orders/page", timeout=10).close()
while True:
    threading.Thread(target=call).start()
    time.sleep(0.1)"""
ORDERS = f"{NAMESPACE}/orders"
PLAN = ServicePlan(
    SeenService(ORDERS, ServiceKind.WORKLOAD, ("node",), 0, listens=True, controller=PodController.DEPLOYMENT),
    [],
    consents=frozenset({Consent.REPLACE_PODS}),
    callers=[Caller(f"{NAMESPACE}/buyer", ORDERS)],
)


def test_the_advice_cures_the_lost_requests(shop: PodShop, pods: PodCluster, cleanup: ExitStack) -> None:
    def deploy_orders(replicas: int, **container: Json) -> None:
        readiness = {"tcpSocket": {"port": 8080}, "periodSeconds": 1}
        fields = {"command": ["python3", "-c", SERVER], "readinessProbe": readiness, **container}
        shop.deploy("orders", replicas, container=fields, terminationGracePeriodSeconds=10)
        pods.kubectl("-n", NAMESPACE, "rollout", "status", "deployment/orders", "--timeout=2m")

    def run_task(fault: FaultKind) -> Json:
        document = next(document for position, document in plan_experiments(PLAN) if position.fault is fault)
        return shop.wait_ended(shop.peer("POST", "/api/v1/tasks", {"document": document})["id"], 240)

    def run(fault: FaultKind) -> tuple[str, str, Json]:
        """Return the verdict, the cause, and the fragments of the advice."""
        task = run_task(fault)
        observed = task["service"]["observed"]
        fragments = re.findall(r"`(\w+: [^`]+)`", observed["advice"] or "")
        return task["verdict"], observed["cause"], yaml.safe_load("\n".join(fragments)) or {}

    cleanup.callback(pods.kubectl, "-n", NAMESPACE, "delete", "deployment/orders", "deployment/buyer", "service/orders")
    shop.serve("orders")
    deploy_orders(1)
    shop.deploy("buyer", 1, container={"command": ["python3", "-c", CLIENT], "readinessProbe": None})
    pods.kubectl("-n", NAMESPACE, "rollout", "status", "deployment/buyer", "--timeout=2m")

    before = pods.read("deployment", "orders", "-n", NAMESPACE)
    old_pods = shop.pods("orders").keys()
    verdict, cause, fragments = run(FaultKind.ROLLOUT)
    assert (verdict, cause, list(fragments)) == ("failed", "callsLost", ["lifecycle"])
    assert old_pods.isdisjoint(shop.pods("orders"))
    assert pods.read("deployment", "orders", "-n", NAMESPACE)["spec"] == before["spec"]

    verdict, cause, fragments = run(FaultKind.EVICTION)
    assert (verdict, cause) == ("failed", "callsLost")

    deploy_orders(fragments["replicas"], lifecycle=fragments["lifecycle"])
    budget = {"maxUnavailable": fragments["maxUnavailable"], "selector": {"matchLabels": {"app": "orders"}}}
    metadata = {"name": "orders", "namespace": NAMESPACE}
    document = {"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": metadata}
    pods.apply({**document, "spec": budget})
    cleanup.callback(pods.kubectl, "-n", NAMESPACE, "delete", "poddisruptionbudget/orders")
    for fault in (FaultKind.EVICTION, FaultKind.ROLLOUT):
        assert run(fault) == ("passed", "noRequestLost", {})

    pods.apply({**document, "spec": {**budget, "maxUnavailable": 0}})
    protected_pods = shop.pods("orders").keys()
    task = run_task(FaultKind.EVICTION)
    assert (task["verdict"], shop.pods("orders").keys()) == ("inconclusive", protected_pods)
    assert "disruption budget" in task["reason"]
