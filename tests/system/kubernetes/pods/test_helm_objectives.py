"""Tests that objectives from Helm's values get forecasts from a real Prometheus, behind TLS and a token."""

import json
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from raftchaos.common.identity.certificates import create_server_certificate
from raftchaos.faults.netstack import netns
from tests.support.processes.cluster_driver import wait_until
from tests.support.real_kubernetes.kubectl import Json
from tests.support.real_kubernetes.pod_cluster import PodCluster
from tests.support.services.prometheus_server import DAY, PrometheusServer

pytestmark = [pytest.mark.release, pytest.mark.root, pytest.mark.kubernetes, pytest.mark.timeout(1200, func_only=True)]

GATEWAY_PORT = 9443
AUTHORIZATION = "Bearer for-the-voters"
SYNC_SECONDS = 180
"""The kubelet updates a mounted ConfigMap about once a minute."""
POLL_SECONDS = 5
"""Each look starts a process in a pod."""


@contextmanager
def gateway(folder: Path, upstream_port: int) -> Iterator[None]:
    """Serve HTTPS with the key in `folder`, and forward the requests that have the token."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            if self.headers["Authorization"] != AUTHORIZATION:
                self.send_error(401)
                return
            with closing(HTTPConnection("127.0.0.1", upstream_port, timeout=30)) as upstream:
                upstream.request("GET", self.path)
                response = upstream.getresponse()
                body = response.read()
            self.send_response_only(response.status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "ca.pem", folder / "key.pem")
    with ThreadingHTTPServer(("", GATEWAY_PORT), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield
        finally:
            server.shutdown()
            thread.join()


def limits(pods: PodCluster) -> dict[str, float]:
    views = json.loads(pods.peer("objective", "list", "-o", "json"))["objectives"]
    return {view["objective"]["name"]: view["objective"]["below"] for view in views}


def announced_insight(pods: PodCluster, name: str) -> Json | None:
    """Return the worst insight of an objective, once it has a warning."""
    summaries = json.loads(pods.peer("status", "-o", "json")).get("objectives", ())
    return next(
        (summary["worst"] for summary in summaries if summary["name"] == name and summary.get("warningCount")), None
    )


def test_an_objective_gets_a_forecast_and_follows_the_values(
    pods: PodCluster, tmp_path: Path, cleanup: ExitStack
) -> None:
    host = pods.read("-n", "raftchaos", "pod/raftchaos-0")["status"]["hostIP"]
    key, certificate = create_server_certificate([host])
    (tmp_path / "key.pem").write_bytes(key)
    (tmp_path / "ca.pem").write_bytes(certificate)
    pods.kubectl("-n", "raftchaos", "create", "secret", "generic", "metrics", f"--from-literal=token={AUTHORIZATION}")
    pods.kubectl("-n", "raftchaos", "create", "configmap", "metrics", f"--from-file={tmp_path / 'ca.pem'}")
    cleanup.callback(pods.kubectl, "-n", "raftchaos", "delete", "secret/metrics", "configmap/metrics")
    access = {"secrets": {host: "metrics"}, "caConfigMap": "metrics"}
    disks = {
        "name": "disks",
        "kind": "saturation",
        "prometheus": f"https://{host}:{GATEWAY_PORT}",
        "headers": {"Authorization": {"valueFrom": "token"}},
        "caFile": "/etc/raftchaos/ca/ca.pem",
        "query": "disk_used_percent",
        "below": 90,
    }
    with ExitStack() as stack:
        stack.callback(pods.set_helm_values)
        pods.set_helm_values(objectives=[disks, {**disks, "name": "wrong", "query": "sum("}], **access)
        wait_until(
            lambda: limits(pods) == {"disks": 90, "wrong": 90},
            SYNC_SECONDS,
            "applied before Prometheus runs",
            POLL_SECONDS,
        )
        # A `file` probe could read a secret that is open to all users.
        listing = pods.kubectl(
            "-n", "raftchaos", "exec", "raftchaos-0", "--", "ls", "-lL", f"/etc/raftchaos/secrets/{host}/token"
        )
        assert listing.startswith("-r--r-----")

        full_at = time.time() + 3 * DAY

        def start_prometheus() -> None:
            series = {'disk_used_percent{mount="/data"}': lambda at: 90 - 4 * (full_at - at) / DAY}
            series |= {"redis_connected_clients": lambda _: 10, "redis_config_maxclients": lambda _: 100}
            prometheus = stack.enter_context(PrometheusServer(tmp_path, series))
            stack.enter_context(gateway(tmp_path, prometheus.port))

        netns.call_in(pods.node_network(), start_prometheus)
        insight = wait_until(lambda: announced_insight(pods, "disks"), 300, "the full disk is announced", POLL_SECONDS)
        assert "in 3 days" in insight["outlook"]

        discover = {key: disks[key] for key in ("prometheus", "headers", "caFile")}
        discover["catalog"] = {"limits": {"redis-clients": 0.8}}
        pods.set_helm_values(objectives=[{**disks, "below": 95}], discover=discover, **access)
        wait_until(
            lambda: limits(pods) == {"disks": 95, "redis-clients": 0.8},
            SYNC_SECONDS,
            "one is changed, one removed, and one discovered",
            POLL_SECONDS,
        )
    wait_until(lambda: limits(pods) == {}, SYNC_SECONDS, "the last objective is removed", POLL_SECONDS)
