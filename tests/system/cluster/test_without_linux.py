"""Tests of the fallbacks for other POSIX systems. Every child process runs without the Linux-only calls."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import psutil
import pytest

from raftchaos.common.identity import unix_socket
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system.files import is_locked
from raftchaos.experiments.statuses import FINAL_TASK_STATUSES
from tests.support.paths import REPOSITORY_ROOT
from tests.support.processes.cluster_driver import PeerProcess, command_line_of, run_raftchaos, wait_until
from tests.support.processes.http_traffic import Upstream, probe
from tests.support.processes.peer_failures import unreverted_runs

WAIT_SECONDS = 60


@pytest.fixture(scope="module", autouse=True)
def _without_linux() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", str(REPOSITORY_ROOT / "tests/support/without_linux"), prepend=os.pathsep)
        # This process must look for the peer's socket under the same name as its children.
        patch.setattr(unix_socket, "_NETWORK_NAMESPACE", Path("/"))
        yield


@dataclass
class Laptop:
    """A peer with the proxy `web`, which listens on `port`."""

    peer: PeerProcess
    port: int

    def status(self) -> int | str:
        return probe(self.port)[2]

    def wait_for_status(self, status: int) -> None:
        wait_until(lambda: self.status() == status, WAIT_SECONDS, f"the status {status} through the proxy")

    def inject_errors(self) -> None:
        result = self.peer.cli("fault", "inject", "http_error", "--set", "statusCode=503", "--duration", "10m")
        assert result.returncode == 0, result.stderr
        self.wait_for_status(503)

    def helper(self, module: str) -> psutil.Process:
        (process,) = (child for child in self.peer.children() if module in command_line_of(child))
        return process


def _start_laptop(folder: Path) -> Iterator[Laptop]:
    upstream = Upstream()
    port = free_port()
    root = folder / ("long" * 20)  # The paths of the peer's sockets are too long for the kernel.
    root.mkdir()
    proxy = {"name": "web", "listen": f"127.0.0.1:{port}", "upstream": f"127.0.0.1:{upstream.port}"}
    peer = PeerProcess("laptop", root, [proxy])
    (folder / "plugins").mkdir(mode=0o755)
    (folder / "plugins/succeed").write_text("#!/bin/sh\n")
    (folder / "plugins/succeed").chmod(0o755)
    try:
        peer.start(extra=("--plugins", str(folder / "plugins")))
        wait_until(lambda: peer.ready() or peer.process.poll() is not None, WAIT_SECONDS, "a ready peer")
        assert peer.ready(), peer.output()
        yield Laptop(peer, port)
        assert "Traceback" not in peer.output()
    finally:
        peer.end()
        upstream.close()


@pytest.fixture(scope="module")
def laptop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Laptop]:
    yield from _start_laptop(tmp_path_factory.mktemp("laptop"))


@pytest.fixture
def own_laptop(tmp_path: Path) -> Iterator[Laptop]:
    """A peer that the test may kill."""
    yield from _start_laptop(tmp_path)


def test_an_experiment_runs_with_probes_and_a_load(laptop: Laptop, tmp_path: Path) -> None:
    url = f"http://127.0.0.1:{laptop.port}/"
    probes = [
        {"type": "http", "parameters": {"url": url}},
        {"type": "file", "parameters": {"path": "/etc/passwd"}, "expect": {"contains": "root"}},
        {"type": "command", "parameters": {"command": ["succeed"]}},
    ]
    spec = {
        "load": [{"name": "users", "url": url, "requestsPerSecond": 20}],
        "steadyState": [
            {"name": check["type"], "intervalSeconds": 0.5, "timeoutSeconds": 20, **check} for check in probes
        ],
        "steps": [{"name": "slow", "scenario": "latency", "durationSeconds": 3, "parameters": {"latencyMs": 20}}],
    }
    document = {"apiVersion": "raftchaos.io/v1", "kind": "ChaosOrchestration", "metadata": {"name": "slow"}}
    file = tmp_path / "slow.yaml"
    file.write_text(json.dumps({**document, "spec": spec}))
    result = laptop.peer.cli("run", str(file), "--wait")
    assert result.returncode == 0, result.stdout + result.stderr
    assert "passed" in result.stdout.lower()


def test_doctor_and_the_peer_say_what_needs_linux(laptop: Laptop) -> None:
    report = json.loads(laptop.peer.cli("doctor", "--output", "json").stdout)
    assert report["usable"]
    limited = {check["name"] for check in report["checks"] if check["observed"] == "needs Linux"}
    assert limited == {"host faults", "capture", "sandbox"}
    assert "host faults need Linux" in laptop.peer.cli("fault", "inject", "process_pause", "--set", "name=none").stderr


def test_a_peer_serves_only_its_own_user_on_loopback(laptop: Laptop, tmp_path: Path) -> None:
    options = ("--listen", "192.0.2.1:7480", "--insecure", "--toxiproxy-listen", "127.0.0.1:8474")
    refusal = run_raftchaos("peer", "--data-dir", str(tmp_path), *options).stderr
    assert "found --listen 192.0.2.1:7480, --insecure, --toxiproxy-listen, but" in refusal
    token = laptop.peer.post("/api/v1/tokens", {"name": "guest", "role": "viewer"})["token"]
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("RAFTCHAOS_TOKEN", token)
        assert "serves only the user who started it" in laptop.peer.cli("status").stderr


def test_a_killed_proxy_process_is_replaced(laptop: Laptop) -> None:
    laptop.helper("raftchaos.proxy").kill()
    wait_until(lambda: "restarting the proxy process" in laptop.peer.output(), WAIT_SECONDS, "the exit to be noticed")
    laptop.wait_for_status(200)


def test_a_fault_ends_when_the_peer_freezes_and_when_it_is_killed(own_laptop: Laptop) -> None:
    peer = own_laptop.peer
    own_laptop.inject_errors()
    # With the reaper frozen too, only the lease of the proxy process can end the fault.
    frozen = [own_laptop.helper("raftchaos.faults.reaper.main"), psutil.Process(peer.pid)]
    for process in frozen:
        process.send_signal(signal.SIGSTOP)
    own_laptop.wait_for_status(200)
    for process in frozen:
        process.send_signal(signal.SIGCONT)
    wait_until(
        lambda: all(task["status"] in FINAL_TASK_STATUSES for task in peer.get("/api/v1/tasks")["tasks"]),
        WAIT_SECONDS,
        "the end of the first task",
    )

    own_laptop.inject_errors()
    peer.kill()
    own_laptop.wait_for_status(200)
    # The reaper exits only after it has noticed the death of the peer and has reverted every open record.
    wait_until(lambda: not is_locked(peer.data / "undo/reaper.lock"), WAIT_SECONDS, "the exit of the reaper")
    assert not unreverted_runs(peer)
    wait_until(lambda: peer.children() == [own_laptop.helper("raftchaos.proxy")], WAIT_SECONDS, "only the proxy left")


LOCAL_CHECKS = """
import socket
from raftchaos.api.console.sessions import is_same_user
from raftchaos.common.network.own_addresses import on_all_addresses, reaches_listener

assert reaches_listener("0.0.0.0", 7480, on_all_addresses([7480]))
assert not reaches_listener("203.0.113.77", 7480, on_all_addresses([7480]))
with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
    assert is_same_user(client.getsockname(), server.getsockname())
    assert not is_same_user(("127.0.0.1", 1), server.getsockname())
"""


@pytest.mark.loopback_only  # psutil reads all sockets once for each process, including those of other tests.
def test_own_addresses_and_own_connections_are_recognized() -> None:
    subprocess.run([sys.executable, "-c", LOCAL_CHECKS], check=True, timeout=WAIT_SECONDS)


FIXTURE_TEST = """
import sys, time, urllib.request
import pytest

def test_faults(raftchaos):
    assert sys.platform != "linux"
    with raftchaos.proxy("web", "127.0.0.1:{port}") as web:
        def get():
            with urllib.request.urlopen(f"http://{{web.address}}/", timeout=30) as response:
                return response.status

        with web.latency(latency_ms=200):
            started_at = time.monotonic()
            assert get() == 200
            assert time.monotonic() - started_at > 0.19
        with web.connection_refused():
            for _ in range(3):
                with pytest.raises(OSError):
                    get()
        assert get() == 200
"""


def _run_pytest(folder: Path, source: str) -> str:
    (folder / "test_program.py").write_text(source)
    command = [sys.executable, "-m", "pytest", "-rs", "-p", "raftchaos.pytest_plugin", "--basetemp", "temporary"]
    # The options of the outer session would be errors without its plugins.
    environment = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": ""}
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, timeout=100).stdout


def test_the_fixture_injects_faults(upstream: Upstream, tmp_path: Path) -> None:
    assert " 1 passed in " in _run_pytest(tmp_path, FIXTURE_TEST.format(port=upstream.port))


def test_windows_users_are_pointed_to_wsl(tmp_path: Path) -> None:
    output = _run_pytest(tmp_path, "import sys\nsys.platform = 'win32'\ndef test_it(raftchaos): ...\n")
    assert " 1 skipped in " in output
    assert "WSL" in output
    program = "import sys; sys.platform = 'win32'; from raftchaos.cli import start; sys.exit(start())"
    result = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=WAIT_SECONDS)
    assert result.returncode == 5
    assert "WSL" in result.stderr
