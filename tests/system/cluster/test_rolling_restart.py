"""Tests a rolling restart under running tasks, with the commands of docs/guides/operations.md."""

import json
import os
import re
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.processes.cluster_driver import Cluster, PeerProcess, Shop, orchestration, outage
from tests.support.processes.http_traffic import Upstream

PAGE = Path(__file__).parents[3] / "docs" / "guides" / "operations.md"
RELOAD = "systemctl reload raftchaos"


def documented_commands() -> list[str]:
    """Return the commands that the page gives for one peer."""
    section = PAGE.read_text().partition("## Restarting peers one after the other\n")[2].partition("\n## ")[0]
    return re.findall(r"^    (.+)$", section, re.MULTILINE)


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    upstream = Upstream()
    shop = Shop(Cluster(tmp_path), upstream)
    yield shop
    shop.close()
    shop.cluster.end()
    upstream.close()


def shell(command_line: str, cluster: Cluster, seconds: float) -> subprocess.CompletedProcess[str]:
    """Run a shell command with all peers listed in RAFTCHAOS_PEER."""
    command_line = command_line.replace("raftchaos ", f"{sys.executable} -m raftchaos.cli.main ")
    peers = ",".join(f"127.0.0.1:{peer.api}" for peer in cluster.peers.values())
    environment = {**os.environ, "RAFTCHAOS_PEER": peers}
    return subprocess.run(
        ["bash", "-c", command_line], env=environment, timeout=seconds, check=False, capture_output=True, text=True
    )


def run_documented_command(command: str, cluster: Cluster, peer: PeerProcess) -> None:
    """Run one command of the page with the name and address of this peer."""
    # There is no systemd here, so do what it would do.
    command = command.replace(RELOAD, f"raftchaos reload --peer 127.0.0.1:{peer.api}")
    process = shell(command.replace("NAME", peer.name), cluster, 90)
    assert process.returncode == 0, process


def test_a_rolling_restart_as_it_is_documented_fails_no_task_and_no_request(shop: Shop, tmp_path: Path) -> None:
    commands = documented_commands()
    assert any(RELOAD in command for command in commands)
    cluster = shop.start(3).cluster
    file = tmp_path / "experiment.json"
    file.write_text(json.dumps(orchestration("parallel", [outage(f"step-{number}", 1.5) for number in range(4)])))
    processes = list[subprocess.CompletedProcess[str]]()
    stop = threading.Event()

    def work() -> None:
        """Run experiments of several steps one after the other, on all available nodes."""
        while not stop.is_set():
            processes.append(shell(f"raftchaos run {file} --wait", cluster, 90))

    worker = threading.Thread(target=work)
    worker.start()
    try:
        for peer in list(cluster.peers.values()):
            for command in commands:
                run_documented_command(command, cluster, peer)
    finally:
        stop.set()
        worker.join(90)
    assert {status for sampler in shop.samplers.values() for *_, status in sampler.samples} <= {200, 503}
    assert processes
    # Exit code 4 means inconclusive: the effect of a step on a drained node is unknown.
    assert [
        process for process in processes if process.returncode not in (0, 4) or ": completed" not in process.stdout
    ] == []
