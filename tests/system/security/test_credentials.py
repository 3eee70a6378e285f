"""Tests that no header, query or body that passes through a proxy is stored, logged or shown."""

import contextlib
import http.client
import os
from collections.abc import Iterator

from tests.support.processes.cluster_driver import Cluster, PeerProcess, orchestration, wait_until
from tests.support.processes.http_traffic import Upstream

SECRETS = {where: f"{where}-3e1f" for where in ("bearer", "cookie", "query", "body", "header")}


def send_secrets(port: int) -> int:
    """Send a request with a secret in every possible place, and return its status."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    headers = {
        "Authorization": f"Bearer {SECRETS['bearer']}",
        "Cookie": f"session={SECRETS['cookie']}",
        SECRETS["header"]: "1",
    }
    connection.request("GET", f"/charges?key={SECRETS['query']}", SECRETS["body"], headers)
    response = connection.getresponse()
    response.read()
    connection.close()
    return response.status


def all_output(peer: PeerProcess, task: str) -> Iterator[tuple[str, bytes]]:
    """Yield everything that the peer has written or shows to callers, as pairs of source and content."""
    for folder, _, names in os.walk(peer.data):
        for name in names:
            path = os.path.join(folder, name)
            if os.path.isfile(path):
                # The running peer renames its temporary files.
                with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
                    yield path, file.read()
    yield "log", peer.output().encode()
    for arguments in (("report", task), ("task", "show", task, "-o", "json"), ("proxy", "list", "-o", "json")):
        yield " ".join(arguments), peer.cli(*arguments).stdout.encode()
    api = "/api/v1"
    pages = (
        f"{api}/tasks/{task}",
        f"{api}/tasks/{task}/page",
        f"{api}/analytics/metrics",
        f"{api}/analytics/anomalies",
    )
    for page in ("/metrics", *pages):
        yield page, str(peer.get(page, 30)).encode()


def test_credentials_of_calls_stay_with_them(cluster: Cluster, upstream: Upstream) -> None:
    cluster.extra = ("--log-level", "debug")
    cluster.start(1, lambda name: [{"name": "web", "listen": "127.0.0.1:0", "upstream": f"127.0.0.1:{upstream.port}"}])
    peer = cluster["node-1"]
    port = int(peer.get("/api/v1/proxies")["proxies"][0]["listen"].rpartition(":")[2])
    faults = [
        {"type": "http_error", "parameters": {"proxy": "web", "probability": 0.5, "match": {"query": {"key": "*"}}}},
        {"type": "http_modify", "parameters": {"proxy": "web", "setHeaders": {"X-By": "us"}}},
    ]
    task = cluster.submit(orchestration("parallel", [{"name": "some fail", "faults": faults, "durationSeconds": 5}]))
    wait_until(lambda: send_secrets(port) == 503, 30, "the fault is active")
    while peer.get(f"/api/v1/tasks/{task}")["status"] in ("pending", "running"):
        send_secrets(port)
    cluster.wait_task(task, 60)
    wait_until(lambda: "/charges" in str(peer.get("/api/v1/analytics/metrics", 30)), 60, "the calls are recorded")
    outputs = dict(all_output(peer, task))
    leaks = [
        (where, name) for name, text in outputs.items() for where, secret in SECRETS.items() if secret.encode() in text
    ]
    assert leaks == []
