"""Tests that a connection to the Raft port from a non-peer changes nothing and is logged once."""

import os
import pickle
import socket
import struct
import time
from pathlib import Path

from raftchaos.common import limits
from tests.support.processes.cluster_driver import Cluster, PeerProcess, wait_until


class Bomb:
    """An object that creates a file when it is unpickled."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def __reduce__(self) -> tuple[object, ...]:
        return os.system, (f"touch {self.path}",)


def is_closed_within(sock: socket.socket, seconds: float) -> bool:
    """Return whether the other side closes the connection within that time."""
    sock.settimeout(seconds)
    try:
        while sock.recv(4096):
            pass
    except TimeoutError:
        return False
    except OSError:
        return True
    return True


def membership(peer: PeerProcess) -> tuple[object, ...]:
    """Return the state that an intruder must not change.

    The leader is left out, because a busy machine may hold an election at any time.
    """
    nodes = [(node["name"], node["incarnation"]) for node in peer.get("/api/v1/nodes")["nodes"]]
    return tuple(peer.status()["quorum"]["voters"]), tuple(nodes)


def test_nonsense_on_the_raft_port_changes_nothing(cluster: Cluster, tmp_path: Path) -> None:
    cluster.start(3)
    victim = cluster.leader()
    before = membership(victim)
    marker = tmp_path / "executed"
    bomb = pickle.dumps(Bomb(marker))
    payloads = {
        "a pickle": bomb,
        "a framed pickle": struct.pack(">I", len(bomb)) + bomb,
        "a framed pickle, other order": struct.pack("<I", len(bomb)) + bomb,
        "random bytes": os.urandom(4096),
        "two gibibytes announced": struct.pack(">I", 2**31) + b"x" * 64,
        "two gibibytes announced, other order": struct.pack("<I", 2**31) + b"x" * 64,
    }
    addresses = []
    for description, payload in payloads.items():
        with socket.create_connection(("127.0.0.1", victim.raft), timeout=5) as sock:
            addresses.append(f"127.0.0.1:{sock.getsockname()[1]}")
            sock.sendall(payload)
            assert is_closed_within(sock, limits.HANDSHAKE_TIMEOUT * 3), description
    with socket.create_connection(("127.0.0.1", victim.raft), timeout=5) as silent:
        addresses.append(f"127.0.0.1:{silent.getsockname()[1]}")
        assert is_closed_within(silent, limits.HANDSHAKE_TIMEOUT * 3), "a silent connection is closed"
    assert not marker.exists()
    assert membership(victim) == before
    # The peer closes a connection before the line about it reaches the log.
    wait_until(lambda: all(address in victim.output() for address in addresses), 10, "every connection is logged")
    log_lines = victim.output().splitlines()
    for address in addresses:
        assert len([line for line in log_lines if "Raft port" in line and address in line]) == 1, address


def test_many_silent_connections_do_not_keep_peers_out(cluster: Cluster) -> None:
    cluster.start(2)
    victim = cluster.leader()
    silent_sockets = [
        socket.create_connection(("127.0.0.1", victim.raft), timeout=5) for _ in range(limits.MAX_OPEN_HANDSHAKES * 2)
    ]
    try:
        start = time.monotonic()
        cluster.add("node-3", victim)
        cluster.wait_ready()
        assert time.monotonic() - start < 40
    finally:
        for sock in silent_sockets:
            sock.close()
    wait_until(lambda: len(victim.status()["quorum"]["reachable"]) == 3, 10, "all three are connected")
