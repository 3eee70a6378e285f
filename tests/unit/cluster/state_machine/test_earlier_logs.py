"""Tests that the log of an earlier release leads to the state that this release had reached with it.

An upgraded peer applies the entries after its snapshot again. The snapshots of the peers end at different entries, so
their states would diverge if an entry had another effect the second time.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from raftchaos.cluster.consensus.entries import APPLY_COMMAND, CALL, Call
from raftchaos.cluster.consensus.storage.wal import read_stored_state
from raftchaos.cluster.replicated_log import CommittedEntry
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.cluster.state_machine.state import ClusterState
from tests.support.core.state_machine_driver import orchestration, probe
from tests.support.paths import REPOSITORY_ROOT

DATA = REPOSITORY_ROOT / "tests" / "data"
DIGEST_OF_0_3_0 = "13f7a1769c60451bd3dc6f2dcb997ccb3226ee0df1719118b263ef17af34bf06"
"""The digest of the experiment below in a backup of that release."""


def stored_state(data_dir: Path) -> ClusterState:
    """Return the state after a data directory's snapshot and log."""
    machine = ReplicatedState()
    snapshot, entries = read_stored_state(data_dir / "raft")
    if snapshot is not None:
        machine.restore(snapshot.state)
    for payload, index, term in entries:
        if payload.startswith(CALL) and (call := Call.decode(payload)).method == APPLY_COMMAND:
            machine.apply(CommittedEntry(index, term, call.request_id, call.wall_ms, call.command))
    return machine.state


@pytest.mark.parametrize("release", sorted(folder.parent.name for folder in DATA.glob("*/snapshot")))
def test_the_log_and_the_snapshot_of_a_release_have_the_same_tasks(release: str) -> None:
    from_log = stored_state(DATA / release / "log")
    from_snapshot = stored_state(DATA / release / "snapshot")
    assert from_log.tasks
    assert from_log.tasks == from_snapshot.tasks
    assert from_log.finished_tasks
    assert from_log.finished_tasks == from_snapshot.finished_tasks


def test_an_experiment_with_a_probe_keeps_its_digest() -> None:
    assert orchestration(steady_state=(probe(),)).digest == DIGEST_OF_0_3_0
