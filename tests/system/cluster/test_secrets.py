"""Plants a marker in the environment of `raftchaos run`, and searches everything that a cluster puts out for it."""

import json
import re
import socket
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from raftchaos.api.routes import ROUTES
from tests.support.processes.cluster_driver import (
    Cluster,
    PeerProcess,
    Shop,
    command_line_of,
    free_port,
    run_raftchaos,
    wait_until,
)

MARKER = "Zq8pLk2vXw9RtB4nYc7M"
EXPERIMENT = """
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: planted}
spec:
  variables:
    echo: {fromEnvironment: ECHO_URL}
    word: {fromEnvironment: WORD}
  description: "about {{ word }}"
  recoveryTimeoutSeconds: 20
  hooks:
    - {name: announce, at: [start], type: http, parameters: {url: "{{ echo }}"}}
  steadyState:
    - name: "echo {{ word }}"
      type: http
      intervalSeconds: 0.2
      parameters: {url: "{{ echo }}?key={{ word }}", headers: {Authorization: "Bearer {{ word }}"}}
      expect: {body: {contains: "{{ word }}"}}
  load:
    - {name: visitors, url: "{{ echo }}/{{ word | upper }}", requestsPerSecond: 5}
  steps:
    - name: "fail {{ word }}"
      scenario: http_error
      durationSeconds: 3
      when: "word != ''"
      parameters: {proxy: web, body: "{{ word }}", match: {path: "/{{ word }}"}}
"""
NIGHTLY = EXPERIMENT + '  schedule: {cron: "0 3 29 2 *"}\n'


class Echo(BaseHTTPRequestHandler):
    """Repeats each request in the body of its response."""

    def do_GET(self) -> None:
        self.server.paths.append(self.path)
        body = f"{self.path} {self.headers['Authorization']}".encode()
        self.send_response(self.server.status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def echo(monkeypatch: pytest.MonkeyPatch) -> Iterator[ThreadingHTTPServer]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Echo) as server:
        server.paths = []
        server.status = 200
        threading.Thread(target=server.serve_forever, daemon=True).start()
        monkeypatch.setenv("ECHO_URL", f"http://127.0.0.1:{server.server_port}/services/hook{MARKER}")
        monkeypatch.setenv("WORD", f"word{MARKER}")
        yield server
        server.shutdown()


def run(peer: PeerProcess, folder: Path, text: str, *options: str) -> str:
    file = folder / "experiment.yaml"
    file.write_text(text)
    result = peer.cli("run", str(file), *options)
    return result.stdout + result.stderr


def read_route(peer: PeerProcess, path: str) -> bytes:
    """Return a response, or as much of an endless one as arrives at once."""
    received = b""
    try:
        with urllib.request.urlopen(
            f"http://127.0.0.1:{peer.api}{path}", timeout=2 if "events" in path else 60
        ) as reply:
            while chunk := reply.read1():
                received += chunk
    except urllib.error.HTTPError as error:
        with error:
            return error.read()
    except TimeoutError:
        assert "events" in path
    return received


def leaks(peer: PeerProcess, task: str) -> list[str]:
    """Return the names of the outputs that contain the marker, or its beginning."""
    outputs = {"log": peer.output().encode()}
    outputs["arguments"] = str([command_line_of(child) for child in peer.children()]).encode()
    targets = {}
    for route in ROUTES:
        if route.method == "GET":
            path = re.sub(r"{\w+}", "planted", route.path.replace("{id}", task))
            query = {"events": "?after=0", "report": "?soFar=true", task: "?includeTask=true"}
            targets[path] = path + query.get(path.rpartition("/")[2], "")
    with ThreadPoolExecutor(4) as pool:  # Some routes watch or wait for seconds.
        outputs.update(zip(targets, pool.map(partial(read_route, peer), targets.values()), strict=True))
    for file in peer.data.rglob("*"):
        # The nodes need the values, so the Raft log has them, and so has the undo record of an active fault.
        if file.is_file() and file.parent.name not in ("raft", "undo"):
            outputs[str(file)] = file.read_bytes()
    assert b"$WORD" in outputs[f"/api/v1/tasks/{task}"]
    assert b"$ECHO_URL" in outputs[f"/api/v1/tasks/{task}/report"]
    assert b"event:" in outputs["/api/v1/events"]
    return [name for name, content in outputs.items() if MARKER[:6].lower().encode() in content.lower()]


@pytest.mark.timeout(300)
@pytest.mark.parametrize("breaks", [False, True])
def test_no_output_has_a_value_from_the_environment(
    cluster: Cluster, shop: Shop, echo: ThreadingHTTPServer, tmp_path: Path, breaks: bool
) -> None:
    cluster.extra += ("--log-level", "debug", "--insecure")
    peer = cluster.add("node-1", proxies=shop.proxies("node-1"))
    cluster.wait_ready()
    text = EXPERIMENT.replace("durationSeconds: 3", "durationSeconds: 8").replace("[start]", "[start, end]")
    printed = run(peer, tmp_path, NIGHTLY) + run(peer, tmp_path, text, "--dry-run", "-o", "json")
    printed += run(peer, tmp_path, text)
    (row,) = peer.get("/api/v1/tasks")["tasks"]
    task = row["id"]
    wait_until(peer.injected_faults, 60, "the fault is active")
    if breaks:
        echo.status = 500
    assert leaks(peer, task) == []
    view = cluster.wait_task(task, 120)
    assert (view["verdict"] == "failed") is breaks, view["reason"]
    assert leaks(peer, task) == []
    assert f"/services/hook{MARKER}" in echo.paths, "the hook has used the real value"
    assert f"/services/hook{MARKER}/WORD{MARKER.upper()}" in echo.paths
    assert "$WORD" in printed
    assert MARKER not in printed


THROUGH_PROXY = """
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: planted}
spec:
  variables: {word: {fromEnvironment: WORD}}
  hooks:
    - {name: announce, at: [start, end], type: http, parameters: {url: "PROXY/hook/{{ word }}"}}
  steadyState:
    - {name: page, type: http, intervalSeconds: 0.2, parameters: {url: "PROXY/probe/{{ word }}"}}
    - name: visits
      type: traffic
      parameters: {endpoint: "GET /load/{{ word }}"}
      expect: {maxErrorRate: 0.1}
  load:
    - {name: visitors, url: "PROXY/load/{{ word }}", requestsPerSecond: 10}
  steps:
    - {name: slow, scenario: latency, durationSeconds: 5, parameters: {proxy: web, latencyMs: 20}}
"""


@pytest.mark.timeout(300)
def test_no_name_that_a_proxy_takes_from_its_traffic_has_a_value_from_the_environment(
    cluster: Cluster, shop: Shop, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    word = "plumtree"
    monkeypatch.setenv("WORD", word)
    cluster.extra += ("--insecure",)
    with socket.create_server(("127.0.0.1", 0)) as redis:
        cache_port = free_port()
        cache = {
            "name": "cache",
            "listen": f"127.0.0.1:{cache_port}",
            "upstream": f"127.0.0.1:{redis.getsockname()[1]}",
        }
        peer = cluster.add("node-1", proxies=[*shop.proxies("node-1"), cache])
        cluster.wait_ready()
        printed = run(peer, tmp_path, THROUGH_PROXY.replace("PROXY", f"http://127.0.0.1:{shop.ports['node-1']}"))
        assert peer.get("/api/v1/tasks")["tasks"], printed
        wait_until(peer.injected_faults, 60, "the fault is active")
        # The service passes the value on, as the name of a command.
        redis.settimeout(10)
        with socket.create_connection(("127.0.0.1", cache_port), timeout=10) as client:
            client.sendall(f"*1\r\n${len(word)}\r\n{word}\r\n".encode())
            with redis.accept()[0] as server:
                server.recv(100)
                server.sendall(b"+OK\r\n")
                assert client.recv(100) == b"+OK\r\n"
    (row,) = peer.get("/api/v1/tasks")["tasks"]
    view = cluster.wait_task(row["id"], 120)
    assert view["verdict"] == "passed", view["reason"]
    probes = peer.get(f"/api/v1/tasks/{row['id']}/report", 30)["probes"]
    (visits,) = (probe for probe in probes if probe["name"] == "visits")
    assert visits["total"] >= 20, "the probe has found the endpoint by its real name"

    def read_outputs() -> dict[str, bytes]:
        paths = ("/metrics", "/api/v1/analytics/metrics", "/api/v1/proxies", f"/api/v1/tasks/{row['id']}/report")
        outputs = {path: read_route(peer, path) for path in paths}
        for file in peer.data.rglob("*"):
            if file.is_file() and file.parent.name not in ("raft", "undo"):
                outputs[str(file)] = file.read_bytes()
        assert [name for name, content in outputs.items() if word.encode() in content.lower()] == []
        return outputs

    wait_until(lambda: b"GET /hook/***" in read_outputs()["/api/v1/analytics/metrics"], 60, "it is recorded", 1)
    outputs = read_outputs()
    assert b'endpoint="GET /probe/***"' in outputs["/metrics"]
    assert b'operation="***"' in outputs["/metrics"]

    # The proxy process outlives the main process, and the next one does not know the value.
    peer.kill()
    wait_until(peer.start(extra=cluster.extra).ready, 60, "the peer is ready again")
    with urllib.request.urlopen(f"http://127.0.0.1:{shop.ports['node-1']}/", timeout=10) as response:
        assert response.status == 200
    wait_until(lambda: re.search(rb'status\w*="2xx"} [1-9]', read_outputs()["/metrics"]), 30, "it has the totals", 1)
    assert peer.stop() == 0
    recordings = [file.read_bytes() for file in peer.data.rglob("*") if file.is_file() and file.parent.name != "raft"]
    assert not any(word.encode() in content for content in recordings)


def test_a_restored_schedule_names_its_secrets_and_stays_suspended(
    cluster: Cluster, shop: Shop, echo: ThreadingHTTPServer, tmp_path: Path
) -> None:
    old = cluster.add("old", proxies=shop.proxies("old"))
    cluster.wait_ready()
    run(old, tmp_path, NIGHTLY)
    task = old.post("/api/v1/schedules/planted/trigger", {}, timeout=30)["id"]
    file = tmp_path / "cluster.backup"
    assert old.cli("backup", str(file)).returncode == 0
    assert MARKER.encode() not in file.read_bytes()
    cluster.end()

    new = cluster.peers["new"] = PeerProcess("new", tmp_path, shop.proxies("new"))
    arguments = ("--data-dir", str(new.data), "--name", "new", "--raft-listen", f"127.0.0.1:{new.raft}")
    restored = json.loads(run_raftchaos("restore", str(file), *arguments, "-o", "json").stdout)
    assert restored["missingSecrets"] == {"planted": ["ECHO_URL", "WORD"]}
    assert restored["tasksEnded"] == [task]
    wait_until(new.start().ready, 30, "the restored peer is ready")
    for action in ("resume", "trigger"):
        refusal = new.cli("schedule", action, "planted")
        assert refusal.returncode == 5
        assert "ECHO_URL, WORD" in refusal.stderr
    assert "ECHO_URL, WORD" in new.cli("schedule", "show", "planted").stdout
    assert new.get("/api/v1/schedules/planted")["suspended"]

    run(new, tmp_path, NIGHTLY, "--replace")
    schedule = new.get("/api/v1/schedules/planted")
    assert "missingSecrets" not in schedule
    new.post("/api/v1/schedules/planted/resume", {})
