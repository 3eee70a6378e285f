"""Peers that have the same address, each in a network namespace of its own, on one machine with one /run."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.support.processes.cluster_driver import PeerProcess, wait_until

ADDRESS = "127.0.0.1:7480"


class Inside(PeerProcess):
    """A peer in a network namespace, at the default addresses."""

    def __init__(self, name: str, root: Path, namespace: str) -> None:
        super().__init__(name, root)
        self.namespace = namespace
        self.within = ["ip", "netns", "exec", namespace, sys.executable, "-m", "raftchaos.cli.main"]
        self.environment = {**os.environ, "XDG_CONFIG_HOME": str(root / "none")}

    def command(self, join: int | None = None, extra: tuple[str, ...] = ()) -> list[str]:
        return [*self.within, "peer", "--name", self.name, "--data-dir", str(self.data), *extra]

    def says(self, *words: str, code: int = 0) -> str:
        """What a command says to a user in this namespace, who names no peer."""
        words = (*self.within, *words)
        done = subprocess.run(words, env=self.environment, capture_output=True, text=True, timeout=60, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def ready(self) -> bool:
        """Whether a command in this namespace reaches this peer."""
        words = [*self.within, "status", "-o", "json"]
        done = subprocess.run(words, env=self.environment, capture_output=True, text=True, timeout=60, check=False)
        return done.returncode == 0 and json.loads(done.stdout)["name"] == self.name


@pytest.fixture
def peers(tmp_path: Path, require: Callable[[bool, str], None]) -> Iterator[list[Inside]]:
    """Two peers that have not started, and a third namespace."""
    require(os.geteuid() == 0, "root, to make network namespaces")
    made = [Inside(f"node-{part}", tmp_path, f"rc-same-{os.getpid()}-{part}") for part in "abc"]
    for each in made:
        subprocess.run(["ip", "netns", "add", each.namespace], check=True)
        subprocess.run(["ip", "-n", each.namespace, "link", "set", "lo", "up"], check=True)
    yield made
    for each in made:
        each.end()
        subprocess.run(["ip", "netns", "del", each.namespace], check=True)


def test_a_command_reaches_the_peer_of_its_own_namespace_and_no_other(peers: list[Inside]) -> None:
    first, second, nobody = peers
    first.start()
    wait_until(first.ready, 60, "the first one answers")
    assert "node-a" not in second.says("status", code=3), "no peer is there yet"
    second.start()
    wait_until(second.ready, 60, "the second one answers")
    assert first.ready(), "it still has its socket"
    second.says("halt", "--reason", "only here")
    assert "only here" in second.says("status")
    assert "only here" not in first.says("status")
    nobody.says("halt", "--reason", "nowhere", code=3)

    assert second.stop() == 0
    assert first.ready(), "only its own socket went with the other one"
    second.says("status", code=3)
    first.kill()
    first.says("status", code=3)
    first.start()
    wait_until(first.ready, 60, "the socket that it has left is replaced")
