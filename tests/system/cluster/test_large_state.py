"""Tests that a state with the most cells can be restored, sent to a new peer, and backed up."""

from pathlib import Path

from msgspec.structs import replace

from raftchaos.cluster.state.cells import MAX_CELLS_BYTES
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.dedup import ResultCache
from raftchaos.cluster.state_machine import backup, snapshot
from raftchaos.raft.transport.connection import MAX_UNSENT_BYTES
from tests.support.core.cell_histories import TrackedCell, figures
from tests.support.processes.cluster_driver import Cluster, PeerProcess, run_raftchaos, wait_until


def full_state() -> ClusterState:
    cell = TrackedCell(experiment="e" * 60, service="s" * 50, dependency="d" * 50)
    for _ in range(5):
        cell.add(figures=figures())
    template = cell.stored.with_size()
    cells = (replace(template, experiment=f"{number:060}") for number in range(MAX_CELLS_BYTES // template.size_bytes))
    return ClusterState(cells={cell.key: cell for cell in cells})


def test_a_connection_has_room_for_the_largest_snapshot() -> None:
    assert backup.MAX_SNAPSHOT_BYTES < MAX_UNSENT_BYTES


def test_a_full_matrix_gets_from_a_backup_through_a_new_peer_into_another_backup(
    cluster: Cluster, tmp_path: Path
) -> None:
    state = full_state()
    packed = snapshot.pack(snapshot.Snapshot(10, state, ResultCache()))
    first_file = tmp_path / "first.backup"
    first_file.write_bytes(backup.encode(backup.Backup("0" * 32, "old", "0.6.0", 10, 1, packed)))
    first = cluster.peers["new-1"] = PeerProcess("new-1", tmp_path)
    arguments = ("--data-dir", str(first.data), "--name", "new-1", "--raft-listen", f"127.0.0.1:{first.raft}")
    assert run_raftchaos("restore", str(first_file), *arguments).returncode == 0
    first.start()
    wait_until(first.ready, 60, "the restored peer is ready")
    joined = cluster.add("new-2", first)
    cluster.wait_ready()

    second_file = tmp_path / "second.backup"
    assert run_raftchaos("backup", str(second_file), "--peer", f"127.0.0.1:{joined.api}").returncode == 0
    second_backup = backup.decode(second_file.read_bytes())
    assert second_backup.peer == "new-2"
    assert snapshot.unpack(second_backup.state).state.cells == state.cells
