"""Tests that a damaged data directory is refused with the file's name, and is never treated as empty."""

from collections.abc import Callable
from pathlib import Path

from tests.support.processes.cluster_driver import Cluster, PeerProcess, Shop, orchestration, outage


def stopped_peer(cluster: Cluster, shop: Shop) -> PeerProcess:
    """Return a stopped peer that has a task in its history."""
    shop.start(1)
    peer = cluster["node-1"]
    assert cluster.wait_task(cluster.submit(orchestration("parallel", [outage("one", 1)])), 30)["verdict"] == "observed"
    assert peer.stop() == 0, peer.output()
    peer.log.unlink()
    return peer


def flip_byte(path: Path) -> None:
    """Corrupt one byte in the middle of a file."""
    data = bytearray(path.read_bytes())
    data[len(data) // 2] ^= 0xFF
    path.write_bytes(bytes(data))


DAMAGES: list[tuple[str, Callable[[Path], object]]] = [
    ("log", flip_byte),
    ("vote", lambda path: path.write_bytes(b"")),
    ("vote", lambda path: path.write_bytes(b"\0" * 40)),
    ("vote", lambda path: path.write_bytes(b"garbage that is no vote file at all")),
    ("vote", Path.unlink),
    ("snapshot", lambda path: path.write_bytes(b"this was a snapshot once")),
]


def test_a_damaged_file_is_refused_by_its_name_and_left_alone(cluster: Cluster, shop: Shop) -> None:
    peer = stopped_peer(cluster, shop)
    raft = peer.data / "raft"
    assert (raft / "vote").exists()
    originals = {path: path.read_bytes() for path in raft.iterdir() if path.is_file()}
    for name, damage in DAMAGES:
        damage(raft / name)
        damaged = {path: path.read_bytes() for path in raft.iterdir() if path.is_file()}
        peer.start()
        assert peer.wait_exit() == 5, peer.output()
        output = peer.output()
        assert str(raft / name) in output, output
        assert "join again with an empty data directory" in output, output
        assert "Traceback" not in output
        assert all(path.read_bytes() == data for path, data in damaged.items()), "it was not affected"
        peer.log.unlink()
        (raft / name).unlink(missing_ok=True)
        for path, data in originals.items():
            path.write_bytes(data)


def test_an_incomplete_last_record_is_truncated_and_logged(cluster: Cluster, shop: Shop) -> None:
    peer = stopped_peer(cluster, shop)
    log = peer.data / "raft" / "log"
    with log.open("r+b") as file:
        file.truncate(log.stat().st_size - 3)
    peer.start()
    cluster.wait_ready()
    assert "incomplete" in peer.output()
    assert cluster.wait_task(cluster.submit(orchestration("parallel", [outage("one", 1)])), 30)["verdict"] == "observed"
