"""Tests of a cluster of two nodes, for each choice of IP families. The second node has the longest possible name."""

import json
import queue
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Final

import pytest

from raftchaos.common.node_selection import peer_name_of
from raftchaos.faults.netstack import netns
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.addresses import IPV4, IPV6
from tests.support.real_kubernetes.images import RAFTCHAOS_IMAGE
from tests.support.real_kubernetes.kubectl import Json
from tests.support.real_kubernetes.local_node import missing_node_requirement
from tests.support.real_kubernetes.pod_cluster import (
    PodCluster,
    container_pid,
    local_pod_cluster,
    missing_pod_cluster_requirement,
)
from tests.support.real_kubernetes.pod_shop import NAMESPACE, PodShop
from tests.support.requirements import require

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(900, func_only=True)]

LONGEST_NAME: Final = ".".join(["node2".ljust(63, "a"), "b" * 63, "c" * 63, "d" * 61])
FAMILIES: Final = {"ipv4": (IPV4,), "ipv6": (IPV6,), "dual-stack": (IPV4, IPV6)}
SLACK_PORT: Final = 8099
POLL_SECONDS: Final = 3
CLIENT_PROGRAM: Final = """
import time, urllib.request
while True:
    try:
        print(urllib.request.urlopen("http://db", timeout=1).status, flush=True)
    except OSError:
        print("failed", flush=True)
    time.sleep(0.2)"""


@pytest.fixture(scope="module", params=FAMILIES)
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[PodCluster]:
    missing = missing_pod_cluster_requirement() or missing_node_requirement()
    require(not missing, missing)
    folder = tmp_path_factory.mktemp("two-nodes")
    with local_pod_cluster(folder, ["node1", LONGEST_NAME], FAMILIES[request.param]) as started:
        started.install_with_helm()
        yield started


def ask(cluster: PodCluster, *words: str) -> Json:
    answer: Json = json.loads(cluster.peer(*words, "-o", "json"))
    return answer


def test_a_link_between_the_nodes_is_discovered_and_gets_a_fault(cluster: PodCluster) -> None:
    metadata = {"name": NAMESPACE, "annotations": {"raftchaos.io/chaos": "enabled"}}
    cluster.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})
    # In a dual-stack cluster, the clients prefer the IPv6 address, which belongs to the second family.
    spec = {"ipFamilyPolicy": "PreferDualStack", "selector": {"app": "db"}, "ports": [{"port": 80, "targetPort": 8080}]}
    metadata = {"name": "db", "namespace": NAMESPACE}
    cluster.apply({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})
    shop = PodShop(cluster)
    shop.deploy("db", 1, nodeName="node1")
    client = {"image": RAFTCHAOS_IMAGE, "readinessProbe": None, "command": ["python3", "-c", CLIENT_PROGRAM]}
    shop.deploy("client", 1, container=client, nodeName=LONGEST_NAME)

    def wait_for_client(outcome: str) -> None:
        logs = ("-n", NAMESPACE, "logs", "deployment/client", "--tail=3")
        wait_until(lambda: cluster.attempt("kubectl", *logs).stdout.split() == [outcome] * 3, 120, outcome, 1)

    wait_for_client("200")
    (link,) = (
        link
        for link in ask(cluster, "discover")["links"]
        if link["dependency"] == "shop/db" and link["port"] == 8080 and link["service"] == "shop/client"
    )
    assert (link["nodes"], link["dependencyNodes"]) == ([peer_name_of(LONGEST_NAME)], ["node1"])

    parameters = {"service": "shop/client", "dependency": "shop/db"}
    step = {"name": "outage", "scenario": "packet_reject", "durationSeconds": 240, "parameters": parameters}
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration"}
    experiment = {"targetPods": {"selector": {"app": "client"}}, "steps": [step]}
    cluster.apply({**document, "metadata": {"name": "outage", "namespace": NAMESPACE}, "spec": experiment})
    wait_for_client("failed")
    cluster.kubectl("-n", NAMESPACE, "delete", "chaos/outage")
    wait_for_client("200")
    cluster.kubectl("delete", "namespace", NAMESPACE, "--wait=false")


def receive_as_slack(cluster: PodCluster, cleanup: ExitStack) -> queue.Queue[str]:
    """Listen on the loopback interface of each voter's pod, and return the bodies that arrive."""
    bodies: queue.Queue[str] = queue.Queue()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            bodies.put(self.rfile.read(int(self.headers["Content-Length"])).decode())
            self.send_response(200)
            self.end_headers()

    for pod in cluster.read("-n", "raftchaos", "pods", "-l", "app.kubernetes.io/name=raftchaos")["items"]:
        network = netns.namespace_of_process(container_pid(pod))
        server = cleanup.enter_context(netns.call_in(network, lambda: HTTPServer(("127.0.0.1", SLACK_PORT), Handler)))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        cleanup.callback(server.shutdown)
    return bodies


@pytest.mark.parametrize("cluster", ["ipv4"], indirect=True)
def test_notifiers_and_voters_apply_until_their_values_are_removed(cluster: PodCluster, cleanup: ExitStack) -> None:
    url = f"http://127.0.0.1:{SLACK_PORT}/secret-path"
    cluster.kubectl("-n", "raftchaos", "create", "secret", "generic", "slack", f"--from-literal=url={url}")
    slack = {"name": "chat", "type": "slack", "secretKeyRef": {"name": "slack", "key": "url"}}
    cluster.set_helm_values(voters=5, notifiers=[slack])
    wait_until(lambda: len(cluster.voters()) == 5, 120, "five peers vote", POLL_SECONDS)
    assert "secret-path" not in cluster.run("helm", "get", "all", "chaos", "-n", "raftchaos")
    bodies = receive_as_slack(cluster, cleanup)
    cluster.peer("halt", "--reason", "a test of the chart")
    wait_until(lambda: "a test of the chart" in bodies.get(timeout=60), 120, "the halt is announced")

    cluster.set_helm_values()
    first_three = {f"raftchaos-{number}" for number in range(3)}
    wait_until(lambda: cluster.voters() == first_three, 120, "three peers vote", POLL_SECONDS)
    assert ask(cluster, "autopilot", "show")["voters"] == 3
    assert "notifier" not in cluster.kubectl("-n", "raftchaos", "get", "pod/raftchaos-0", "-o", "json")
