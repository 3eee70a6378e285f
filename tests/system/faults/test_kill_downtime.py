"""Tests that the run of a kill lasts as long as its target is down, as observed from outside."""

import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from raftchaos.common.subprocesses.ports import free_port
from tests.support.processes.cluster_driver import Cluster, orchestration, wait_until

SUPERVISOR_SCRIPT = """
import signal, subprocess, sys, time
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
child = None
try:
    while True:
        child = subprocess.Popen(sys.argv[2:])
        child.wait()
        time.sleep(float(sys.argv[1]))
finally:
    child.kill()
"""
"""A supervisor that restarts a program a given number of seconds after it exits."""

IGNORES_SIGHUP_SCRIPT = """
import signal, socket, sys, time
signal.signal(signal.SIGHUP, lambda *_: None)
server = socket.create_server(("127.0.0.1", int(sys.argv[1])))
while True: server.accept()[0].close()
"""


class WatchedService:
    """A supervised service that records the times at which it refused connections."""

    def __init__(self, restart_delay: float, *command: str) -> None:
        self.port = free_port()
        self._supervisor = subprocess.Popen(
            [sys.executable, "-c", SUPERVISOR_SCRIPT, str(restart_delay), *command, str(self.port)]
        )
        self.refused: list[float] = []
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._watch)
        wait_until(self._connect, 20, "the service listens")
        self._thread.start()

    def _connect(self) -> bool:
        with socket.create_connection(("127.0.0.1", self.port), 5):
            return True

    def _watch(self) -> None:
        while not self._stopped.wait(0.02):
            try:
                self._connect()
            except OSError:
                self.refused.append(1000 * time.time())

    def close(self) -> None:
        self._stopped.set()
        self._thread.join()
        self._supervisor.terminate()
        self._supervisor.wait()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    peers = Cluster(tmp_path_factory.mktemp("away"))
    yield peers.start(1)
    peers.end()


@pytest.fixture
def service() -> Iterator[Callable[..., WatchedService]]:
    services: list[WatchedService] = []

    def start(*arguments: Any) -> WatchedService:
        services.append(WatchedService(*arguments))
        return services[-1]

    yield start
    for watched in services:
        watched.close()


def kill_step(port: int, seconds: float, **parameters: Any) -> dict[str, Any]:
    step = {"name": "kill", "scenario": "process_kill", "durationSeconds": seconds}
    return {**step, "parameters": {"port": port, **parameters}}


def test_a_kill_lasts_until_the_service_is_restarted(cluster: Cluster, service: Callable[..., WatchedService]) -> None:
    web = service(3, sys.executable, "-m", "http.server", "--bind", "127.0.0.1")
    task = cluster.submit(
        orchestration("parallel", [kill_step(web.port, 60), {**kill_step(web.port, 60), "name": "again"}])
    )
    first, second = (step["runs"][0] for step in cluster.wait_task(task, 60)["steps"])
    assert (first["status"], second["status"]) == ("done", "done")
    for run in (first, second):
        refused = [time_ms for time_ms in web.refused if run["grantedMs"] <= time_ms <= run["endedMs"]]
        assert refused[-1] - refused[0] > 2_900
        assert run["endedMs"] > refused[-1]
        assert run["endedMs"] - run["activeMs"] < 30_000
        assert 2_900 < run["effects"][0]["away_ms"] <= run["endedMs"] - run["grantedMs"]
    assert not [time_ms for time_ms in web.refused if time_ms > second["endedMs"]]


def test_without_a_restart_a_kill_lasts_its_whole_duration_or_until_it_is_cancelled(
    cluster: Cluster, service: Callable[..., WatchedService]
) -> None:
    web = service(600, sys.executable, "-m", "http.server", "--bind", "127.0.0.1")
    other = service(600, sys.executable, "-m", "http.server", "--bind", "127.0.0.1")
    task = cluster.submit(orchestration("parallel", [kill_step(web.port, 5)]))
    (run,) = cluster.wait_task(task, 60)["steps"][0]["runs"]
    assert run["status"] == "done"
    assert run["endedMs"] - run["activeMs"] > 4_900
    assert run["effects"][0]["away_ms"] > 4_000
    task = cluster.submit(orchestration("parallel", [kill_step(other.port, 600)]))
    wait_until(lambda: other.refused, 20, "it is killed")
    cluster["node-1"].post(f"/api/v1/tasks/{task}/cancel", {})
    assert cluster.wait_task(task, 10)["steps"][0]["runs"][0]["status"] == "done"


def test_a_signal_that_ends_no_process_completes_at_once(
    cluster: Cluster, service: Callable[..., WatchedService]
) -> None:
    web = service(0, sys.executable, "-c", IGNORES_SIGHUP_SCRIPT)
    task = cluster.submit(orchestration("parallel", [kill_step(web.port, 600, signal=signal.SIGHUP.name)]))
    (run,) = cluster.wait_task(task, 60)["steps"][0]["runs"]
    assert (run["status"], run["effects"]) == ("done", [{"signalled": 1, "affected": 1}])
    assert not web.refused


def test_a_process_that_is_asked_to_end_is_waited_for(cluster: Cluster, service: Callable[..., WatchedService]) -> None:
    draining = IGNORES_SIGHUP_SCRIPT.replace("SIGHUP, lambda *_: None", "SIGTERM, lambda *_: signal.alarm(5)")
    web = service(600, sys.executable, "-c", draining)
    task = cluster.submit(orchestration("parallel", [kill_step(web.port, 8, signal=signal.SIGTERM.name)]))
    (run,) = cluster.wait_task(task, 60)["steps"][0]["runs"]
    assert run["effects"][0]["away_ms"] > 5000
    assert web.refused
