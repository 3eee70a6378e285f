"""A cluster is restarted peer by peer, under running tasks, by the commands of docs/operations.md."""

from __future__ import annotations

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

PAGE = Path(__file__).parents[3] / "docs" / "operations.md"
RESTART = "systemctl restart raftchaos"


def documented() -> list[str]:
    """The commands for one peer, as the page has them."""
    part = PAGE.read_text().partition("## Restarting peers one after the other\n")[2].partition("\n## ")[0]
    return re.findall(r"^    (.+)$", part, re.MULTILINE)


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    upstream = Upstream()
    shop = Shop(Cluster(tmp_path), upstream)
    yield shop
    shop.close()
    shop.cluster.end()
    upstream.close()


def shell(words: str, cluster: Cluster, seconds: float) -> subprocess.CompletedProcess[str]:
    """A command line of somebody who names all peers."""
    words = words.replace("raftchaos ", f"{sys.executable} -m raftchaos.cli.main ")
    peers = ",".join(f"127.0.0.1:{one.api}" for one in cluster.peers.values())
    told = {**os.environ, "RAFTCHAOS_PEER": peers}
    return subprocess.run(["bash", "-c", words], env=told, timeout=seconds, check=False, capture_output=True, text=True)


def carry_out(command: str, cluster: Cluster, peer: PeerProcess) -> None:
    """One command of the page, with the name and the address of this peer."""
    if command.startswith(RESTART):  # there is no systemd here: what it does to a peer
        assert peer.stop() == 0
        peer.start()
        return
    words = command.replace("NAME", peer.name).replace("127.0.0.1:7480", f"127.0.0.1:{peer.api}")
    done = shell(words, cluster, 90)
    assert done.returncode == 0, done


def test_a_rolling_restart_as_it_is_documented_fails_no_task(shop: Shop, tmp_path: Path) -> None:
    commands = documented()
    assert any(command.startswith(RESTART) for command in commands)
    cluster = shop.start(3).cluster
    file = tmp_path / "experiment.json"
    file.write_text(json.dumps(orchestration("parallel", [outage(f"step-{number}", 1.5) for number in range(4)])))
    ended, over = list[subprocess.CompletedProcess[str]](), threading.Event()

    def work() -> None:
        """One experiment after the other, on all nodes that can; each has several steps."""
        while not over.is_set():
            ended.append(shell(f"raftchaos run {file} --wait", cluster, 90))

    worker = threading.Thread(target=work)
    worker.start()
    try:
        for peer in list(cluster.peers.values()):
            for command in commands:
                carry_out(command, cluster, peer)
    finally:
        over.set()
        worker.join(90)
    assert ended
    # 4: nobody can tell what a step would have done on a node that was drained
    assert [done for done in ended if done.returncode not in (0, 4) or ": completed" not in done.stdout] == []
