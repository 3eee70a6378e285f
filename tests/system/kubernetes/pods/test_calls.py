"""Tests of faults on a pod's outgoing HTTPS calls, with the init container of examples/recipes/trust-proxy.yaml."""

import json

import pytest
import yaml

from raftchaos.common.identity.certificates import create_server_certificate
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.api_server import ROOT
from tests.support.real_kubernetes.images import RAFTCHAOS_IMAGE
from tests.support.real_kubernetes.kubectl import Json
from tests.support.real_kubernetes.pod_cluster import PodCluster
from tests.support.real_kubernetes.pod_shop import NAMESPACE, PodShop, pod_experiment

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(300, func_only=True)]

HOST = f"provider.{NAMESPACE}.svc.cluster.local"
CHECKOUT = {"targetPods": {"selector": {"app": "checkout"}}}
SERVE = """
import http.server, os, ssl
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def do_GET(self):
        self.send_response(self.status())
        self.send_header("Content-Length", "0")
        self.end_headers()
server = http.server.ThreadingHTTPServer(("", 8080), Handler)
"""
PROVIDER_PROGRAM = f"""{SERVE}
Handler.status = lambda _: 200
open("/tmp/own.pem", "w").write(os.environ["OWN"])
context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
context.load_cert_chain("/tmp/own.pem")
server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()"""
CHECKOUT_PROGRAM = f"""{SERVE}
import http.client, select
idle_connections = []
def call_provider(_):
    try:
        connection = idle_connections.pop()
    except IndexError:
        connection = http.client.HTTPSConnection("{HOST}", timeout=2)
    if connection.sock and select.select([connection.sock], [], [], 0)[0]:
        connection.close()  # The other side has closed it, and the next request connects again.
    connection.request("GET", "/charges")
    response = connection.getresponse()
    response.read()
    idle_connections.append(connection)
    return response.status
Handler.status = call_provider
server.serve_forever()"""
"""A server that responds with the provider's status, and keeps its connection to the provider open."""


def patch_of_the_guide() -> Json:
    """Return the guide's patch, adapted to the name and the CA of the test's provider."""
    patch: Json = yaml.safe_load((ROOT / "examples" / "recipes" / "trust-proxy.yaml").read_text())
    spec = patch["spec"]["template"]["spec"]
    (init,) = spec["initContainers"]
    init["image"] = RAFTCHAOS_IMAGE
    init["command"][-1] = HOST
    init["volumeMounts"].append({"name": "public", "mountPath": "/etc/ssl/certs"})
    spec["volumes"].append({"name": "public", "configMap": {"name": "public"}})
    return patch


def test_a_pod_sees_its_provider_fail(shop: PodShop, pods: PodCluster) -> None:
    key, certificate = (pem.decode() for pem in create_server_certificate([HOST]))
    metadata = {"name": "public", "namespace": NAMESPACE}
    pods.apply(
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"ca-certificates.crt": certificate}}
    )
    shop.serve("provider", 443)
    provider = {"readinessProbe": None, "env": [{"name": "OWN", "value": key + certificate}]}
    shop.deploy("provider", 1, container={**provider, "command": ["python3", "-c", PROVIDER_PROGRAM]})
    checkout = {"name": "checkout", "readinessProbe": None, "command": ["python3", "-c", CHECKOUT_PROGRAM]}
    shop.deploy("checkout", 1, container=checkout)
    step = {"name": "down", "scenario": "http_error", "durationSeconds": 60}
    step["parameters"] = {"externalHost": HOST, "statusCode": 503, "speaksHttp": True}

    def preview(**impersonation: object) -> str:
        body = {"document": pod_experiment([step], **CHECKOUT), "impersonation": impersonation}
        return json.dumps(shop.peer("POST", "/api/v1/tasks/preview", body))

    try:
        refusal = f"does not trust a raftchaos certificate for {HOST}"
        wait_until(lambda: refusal in preview(), 60, "a pod without the init container is refused", 0.5)
        pods.kubectl("-n", NAMESPACE, "patch", "deployment", "checkout", "--patch", json.dumps(patch_of_the_guide()))
        wait_until(lambda: list(shop.served("checkout").values()) == [True], 120, "it reaches the provider", 0.5)
        (pod,) = shop.pods("checkout").values()
        # The pod gets no private key.
        assert shop.run(pod, "ls", "/raftchaos").split() == ["ca-certificates.crt", "cacerts"]
        assert f"bob may not create ChaosOrchestrations in the namespace {NAMESPACE}" in preview(user="bob")

        task = shop.begin(step, **CHECKOUT)
        wait_until(lambda: shop.ask(pod)[0] == 503, 10, "its kept connection is closed", 0.2)
        listed = json.loads(pods.peer("fault", "list", "-o", "json"))  # The command runs in a voter's pod.
        target = f"proxy:{pod['metadata']['name']}.{NAMESPACE}:{HOST}"
        targets = sorted(fault["target"] for fault in listed["faults"])
        assert (targets, listed["unreachableNodes"]) == ([target, target.replace("proxy:", "redirect:")], {})
        (effect,) = shop.end(task)["steps"][0]["effects"]
        assert (effect["affected"] > 0, "not_redirected" in effect) == (True, False)
        wait_until(lambda: not shop.run(pod, "/usr/sbin/nft", "list", "tables"), 30, "the redirect has drained", 0.5)
        assert shop.ask(pod)[0] == 200
    finally:
        pods.kubectl(
            "-n",
            NAMESPACE,
            "delete",
            "deployment/checkout",
            "deployment/provider",
            "service/provider",
            "configmap/public",
        )
