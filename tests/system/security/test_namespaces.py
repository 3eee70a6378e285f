"""Tests of peers that have the same address in separate network namespaces, on one machine with a shared /run."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.processes.cluster_driver import PeerProcess, wait_until

ADDRESS = "127.0.0.1:7480"


class NamespacedPeer(PeerProcess):
    """A peer in a network namespace, at the default addresses."""

    def __init__(self, name: str, root: Path, namespace: str) -> None:
        super().__init__(name, root)
        self.namespace = namespace
        self.command_prefix = ["ip", "netns", "exec", namespace, sys.executable, "-m", "raftchaos.cli.main"]
        self.environment = {**os.environ, "XDG_CONFIG_HOME": str(root / "none")}

    def command(self, join: int | None = None, extra: tuple[str, ...] = ()) -> list[str]:
        return [*self.command_prefix, "peer", "--name", self.name, "--data-dir", str(self.data), *extra]

    def run_command(self, *arguments: str, code: int = 0) -> str:
        """Run a command in this namespace without naming a peer, and return its output."""
        arguments = (*self.command_prefix, *arguments)
        process = subprocess.run(
            arguments, env=self.environment, capture_output=True, text=True, timeout=60, check=False
        )
        assert process.returncode == code, process.stdout + process.stderr
        return process.stdout + process.stderr

    def ready(self) -> bool:
        """Return whether a command in this namespace reaches this peer."""
        arguments = [*self.command_prefix, "status", "-o", "json"]
        process = subprocess.run(
            arguments, env=self.environment, capture_output=True, text=True, timeout=60, check=False
        )
        return process.returncode == 0 and json.loads(process.stdout)["name"] == self.name


@pytest.fixture
def peers(tmp_path: Path) -> Iterator[list[NamespacedPeer]]:
    """Provide three peers that have not started, each in its own namespace."""
    namespaced_peers = [NamespacedPeer(f"node-{part}", tmp_path, f"rc-same-{os.getpid()}-{part}") for part in "abc"]
    for peer in namespaced_peers:
        subprocess.run(["ip", "netns", "add", peer.namespace], check=True)
        subprocess.run(["ip", "-n", peer.namespace, "link", "set", "lo", "up"], check=True)
    yield namespaced_peers
    for peer in namespaced_peers:
        peer.end()
        subprocess.run(["ip", "netns", "del", peer.namespace], check=True)


@pytest.mark.root
def test_a_command_reaches_the_peer_of_its_own_namespace_and_no_other(peers: list[NamespacedPeer]) -> None:
    first, second, never_started = peers
    first.start()
    wait_until(first.ready, 60, "the first one answers")
    assert "node-a" not in second.run_command("status", code=3), "no peer is there yet"
    second.start()
    wait_until(second.ready, 60, "the second one answers")
    assert first.ready(), "it still has its socket"
    second.run_command("halt", "--reason", "only here")
    assert "only here" in second.run_command("status")
    assert "only here" not in first.run_command("status")
    never_started.run_command("halt", "--reason", "nowhere", code=3)

    assert second.stop() == 0
    assert first.ready(), "only its own socket went with the other one"
    second.run_command("status", code=3)
    first.kill()
    first.run_command("status", code=3)
    first.start()
    wait_until(first.ready, 60, "the socket that it has left is replaced")
