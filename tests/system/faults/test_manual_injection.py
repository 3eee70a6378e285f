"""Tests of manually injected faults, pulses, plug-ins and fault listings on real peers, measured from outside."""

import contextlib
import http.client
import itertools
import json
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import psutil
import pytest

from raftchaos.common import limits
from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import ApiError, Cluster, PeerProcess, wait_until

REVERT_BOUND_SECONDS = limits.LEASE_SECONDS + limits.REVERT_BUDGET
EXAMPLE = Path(__file__).parents[3] / "examples" / "plugins" / "executables"


class OkHandler(BaseHTTPRequestHandler):
    """A handler that responds at once."""

    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"ok")

    def log_message(self, format: str, *args: object) -> None:
        return


class TwoPeers:
    """Two peers, of which only the first has a proxy in front of a service and allows the example plug-in."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.server = ThreadingHTTPServer(("127.0.0.1", 0), OkHandler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        self.port = free_port()
        self.plugins = folder / "plugins"
        shutil.copytree(EXAMPLE, self.plugins)
        for path in (self.plugins, *self.plugins.rglob("*")):
            path.chmod(0o755)
            # The first python3 on the PATH may be a wrapper that uses up most of a plug-in's time limit.
            if path.is_file():
                path.write_text(path.read_text().replace("/usr/bin/env python3", f"{sys.executable} -IS", 1))
        self.cluster = Cluster(folder)
        self.flag = folder / "flag"

    def start(self) -> TwoPeers:
        upstream = f"127.0.0.1:{self.server.server_port}"
        proxy = {"name": "web", "listen": f"127.0.0.1:{self.port}", "upstream": upstream}
        self.peer = PeerProcess("node-1", self.folder, [proxy])
        self.cluster.peers["node-1"] = self.peer
        self.peer.start(None, ("--plugins", str(self.plugins)))
        wait_until(self.peer.ready, 30, "node-1 is ready")
        self.other = self.cluster.add("node-2", self.peer)
        self.cluster.wait_ready()
        return self

    def command(self, *arguments: str, code: int = 0) -> dict[str, Any]:
        """Run the command line, and return its JSON output."""
        command = [sys.executable, "-m", "raftchaos.cli.main", *arguments, "-o", "json"]
        peer = {"RAFTCHAOS_PEER": f"127.0.0.1:{self.peer.api}"}
        process = subprocess.run(
            command, env={**os.environ, **peer}, capture_output=True, text=True, timeout=60, check=False
        )
        assert process.returncode == code, process.stdout + process.stderr
        output: dict[str, Any] = json.loads(process.stdout)
        return output

    def inject(self, fault: str, *settings: str, duration: float = 120, code: int = 0) -> dict[str, Any]:
        options = [word for setting in settings for word in ("--set", setting)]
        return self.command(
            "fault", "inject", fault, "--node", "node-1", "--duration", str(duration), *options, code=code
        )

    def fault_marks(self) -> dict[tuple[str, str], str]:
        """Return the marks of the listed faults, by fault and target."""
        return {
            (entry["fault"], entry["target"]): entry["driftState"] for entry in self.command("fault", "list")["faults"]
        }

    def request_seconds(self) -> float:
        """Return the duration of a request as the client measures it."""
        began = time.monotonic()
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=10)
        with contextlib.closing(connection):
            connection.request("GET", "/")
            assert connection.getresponse().read() == b"ok"
        return time.monotonic() - began

    def task(self, task: str) -> dict[str, Any]:
        view: dict[str, Any] = self.peer.get(f"/api/v1/tasks/{task}")
        return view

    def set_flag(self) -> str:
        settings = ("plugin=maintenance-page", f"arguments.file={self.flag}")
        task: str = self.inject("custom", *settings)["id"]
        wait_until(self.flag.exists, 15, "the plug-in is on")
        return task

    def close(self) -> None:
        for peer in self.cluster.peers.values():
            peer.end()
        self.server.shutdown()
        self.server.server_close()


@pytest.fixture(scope="module")
def stage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TwoPeers]:
    peers = TwoPeers(tmp_path_factory.mktemp("by-hand"))
    try:
        yield peers.start()
    finally:
        peers.close()


@pytest.mark.timing
def test_a_pulse_alternates_between_slow_and_fast_requests(stage: TwoPeers) -> None:
    settings = ("latencyMs=400", "proxy=web", "pulse.activeSeconds=1", "pulse.dormantSeconds=1")
    task = stage.inject("latency", *settings)["id"]
    was_slow: list[bool] = []
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline and sum(a != b for a, b in itertools.pairwise(was_slow)) < 4:
        was_slow.append(stage.request_seconds() > 0.35)
    assert sum(a != b for a, b in itertools.pairwise(was_slow)) >= 4, was_slow
    assert stage.fault_marks() == {("latency", "proxy:web"): ""}
    assert len(stage.task(task)["steps"][0]["runs"]) == 1
    stage.command("fault", "revert", task)
    wait_until(lambda: stage.task(task)["status"] == "cancelled", 15, "it is cancelled")
    assert all(stage.request_seconds() < 0.3 for _ in range(5))
    (run,) = stage.task(task)["steps"][0]["runs"]
    assert run["effects"][0]["affected"] >= 2
    assert stage.fault_marks() == {}


def test_a_fault_that_touched_nothing_is_inconclusive(stage: TwoPeers) -> None:
    task = stage.inject("http_error", "proxy=web", duration=1)["id"]
    wait_until(lambda: stage.task(task)["status"] == "completed", 20, "it has ended")
    assert stage.task(task)["verdict"] == "inconclusive"
    assert "no request reached proxy web" in stage.task(task)["reason"]


def test_a_task_that_one_node_cannot_run_is_refused_entirely(stage: TwoPeers) -> None:
    step = {"name": "s", "scenario": "latency", "durationSeconds": 1, "parameters": {"proxy": "web"}}
    document = {
        "apiVersion": "raftchaos.io/v1",
        "kind": "ChaosOrchestration",
        "metadata": {"name": "half"},
        "spec": {
            "targetNodes": {"percent": 100},
            "steps": [{**step, "scenario": "custom", "parameters": {"plugin": "maintenance-page"}}],
        },
    }
    with pytest.raises(ApiError, match="node-2: this node cannot inject the fault custom: ") as refused:
        stage.other.post("/api/v1/tasks", {"document": document}, timeout=30)
    assert refused.value.status == 409
    document["spec"]["targetNodes"] = {"names": ["node-1"]}  # type: ignore[index]
    document["spec"]["steps"][0]["parameters"] = {"plugin": "nobody"}  # type: ignore[index]
    with pytest.raises(ApiError, match="node-1 cannot run the step 's': the node node-1 has no plug-in nobody"):
        stage.other.post("/api/v1/tasks", {"document": document}, timeout=30)
    preview = stage.other.post("/api/v1/tasks/preview", {"document": document})
    assert not preview["accepted"]
    assert "no plug-in nobody" in preview["refusals"][0]["error"]
    assert not stage.flag.exists()


def test_a_plugin_is_injected_and_reverted(stage: TwoPeers) -> None:
    task = stage.set_flag()
    assert stage.fault_marks() == {("custom", "plugin:maintenance-page"): "unreadable"}
    stage.command("fault", "revert", f"{task}/1/0/node-1/1")
    wait_until(lambda: not stage.flag.exists(), 10, "it is off")
    wait_until(lambda: stage.task(task)["status"] == "cancelled", 15, "it is cancelled")
    assert stage.task(task)["steps"][0]["runs"][0]["effects"] == [{"affected": 1}]


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
def test_a_plugin_is_reverted_without_the_main_process(stage: TwoPeers, number: int) -> None:
    stage.set_flag()
    stage.peer.signal(number)
    wait_until(lambda: not stage.flag.exists(), REVERT_BOUND_SECONDS + 10, "the reaper has taken it back")
    if number == signal.SIGKILL:
        stage.peer.wait_exit()
        stage.peer.start(None, ("--plugins", str(stage.plugins)))
    else:
        stage.peer.signal(signal.SIGCONT)
        if stage.peer.process is not None and stage.peer.process.poll() is not None:
            stage.peer.start(None, ("--plugins", str(stage.plugins)))
    stage.cluster.wait_ready()


def test_a_plugin_is_reverted_at_the_next_start_if_all_processes_were_killed(stage: TwoPeers) -> None:
    task = stage.set_flag()
    children = stage.peer.children()
    for child in children:
        with contextlib.suppress(psutil.NoSuchProcess):  # The plug-in exits right after it has set the flag.
            child.kill()
    stage.peer.kill()
    if stage.flag.exists():  # Otherwise the reaper was quicker than the kill.
        stage.peer.start(None, ("--plugins", str(stage.plugins)))
        wait_until(lambda: not stage.flag.exists(), 30, "the new start has taken it back")
    else:
        stage.peer.start(None, ("--plugins", str(stage.plugins)))
    stage.cluster.wait_ready()
    wait_until(lambda: stage.task(task)["status"] == "failed", 30, "its task has ended")
    assert stage.task(task)["steps"][0]["runs"][0]["effects"] in ([{"affected": 1}], [])
