"""Plants a marker in the environment of `raftchaos run`, and searches everything that a cluster puts out for it."""

from __future__ import annotations

import json
import re
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from raftchaos.peer.api.routes import ROUTES
from tests.support.processes.cluster_driver import (
    Cluster,
    PeerProcess,
    Shop,
    command_line_of,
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
