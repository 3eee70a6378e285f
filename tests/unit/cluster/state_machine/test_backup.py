"""Tests of backups: their integrity check, and their use as the initial state of a new cluster."""

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine.backup import Backup, decode, encode
from raftchaos.cluster.state_machine.invariants import check
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.errors import UnsupportedFormat
from raftchaos.common.node_selection import TargetRule
from raftchaos.experiments.reasons.execution import RestoredFromBackup
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.peer.recovery.initial_state import prepare_restored_state
from raftchaos.raft.replicated_log import CommittedEntry
from tests.support.core.state_machine_driver import START_MS, StateMachineDriver, orchestration, step

SAVED = Backup("cluster", "n1", "0.1.0", 7, START_MS, b"state")


def busy_cluster() -> StateMachineDriver:
    """Return a cluster with drained and failed nodes, and with tasks in many states.

    The tasks are done, stuck, reverting, paused, pending or running.
    """
    driver = StateMachineDriver(4)
    driver.accept("done", orchestration("parallel", step("one", 5)))
    driver.finish("done")
    driver.nodes["n1"].stuck = True
    driver.accept("stuck", orchestration("sequential", targets=TargetRule(names=("n1",))))
    driver.finish("stuck")
    driver.accept("paused", orchestration("leaderAssigned", step("one", 30)))
    driver.pass_time(3)
    driver.must(c.PauseTask("paused"))
    driver.accept("going", orchestration("leaderAssigned", step("one", 30)))
    driver.settle()
    driver.accept("cancelled", orchestration("parallel", step("one", 30), targets=TargetRule(names=("n2",))))
    driver.settle()
    driver.must(c.CancelTask("cancelled", "enough"))
    driver.accept("offered", orchestration("peerToPeer", step("one", 30), targets=TargetRule(count=2)))
    driver.fail("n4")
    driver.must(c.DrainNode("n3", True))
    return driver


def test_a_backup_survives_a_round_trip() -> None:
    assert decode(encode(SAVED)) == SAVED


def test_every_truncation_and_every_flipped_bit_is_detected() -> None:
    data = encode(SAVED)
    for offset in range(len(data)):
        with pytest.raises(ValueError):
            decode(data[:offset])
        with pytest.raises((ValueError, UnsupportedFormat)):  # the latter if the version is hit
            decode(data[:offset] + bytes([data[offset] ^ 1]) + data[offset + 1 :])
    with pytest.raises(ValueError, match="truncated or extended"):
        decode(data + b"x")
    with pytest.raises(ValueError, match="raftchaos backup"):
        decode(b"")


def test_fields_of_the_wrong_kind_are_refused() -> None:
    with pytest.raises(ValueError, match="Expected `int`"):
        decode(encode(replace(SAVED, index="7")))  # type: ignore[arg-type]


def test_a_restored_state_is_consistent_and_has_no_old_nodes_or_unfinished_tasks() -> None:
    driver = busy_cluster()
    before = driver.machine
    restored = prepare_restored_state(before.snapshot(), driver.now_ms)
    assert restored.index == before.applied_index + 1
    assert set(restored.ended_tasks) == set(before.state.tasks)
    assert set(restored.dropped_nodes) == {"n1", "n2", "n3", "n4"}
    machine = ReplicatedState()
    machine.restore(restored.state)
    state = machine.state
    assert check(state) == []
    assert (machine.applied_index, state.tasks, state.runs, state.nodes) == (restored.index, {}, {}, {})
    ended = {task: decode_summary(data) for task, data in state.finished_tasks.items()}
    for task in ("paused", "going", "offered"):
        assert (ended[task].status, ended[task].explanation.reasons) == (
            str(TaskStatus.HALTED),
            (RestoredFromBackup(),),
        ), task
    assert ended["cancelled"].status == str(TaskStatus.CANCELLED), "it was ending as cancelled"
    for task in ("done", "stuck"):
        assert state.finished_tasks[task] == before.state.finished_tasks[task]


def test_a_restored_state_keeps_its_halts_and_accepts_a_leader_with_a_low_term() -> None:
    driver = busy_cluster()
    driver.must(c.Halt("smoke", "smoke", "n2"))
    machine = ReplicatedState()
    machine.restore(prepare_restored_state(driver.machine.snapshot(), driver.now_ms).state)
    assert set(machine.state.halts) == {"smoke"}
    started = machine.apply(
        CommittedEntry(machine.applied_index + 1, 1, "", START_MS, c.encode(c.LeaderStarted(1, "n1")))
    )
    assert started["ok"]
    registered = machine.apply(
        CommittedEntry(machine.applied_index + 1, 1, "", START_MS, c.encode(driver.registration("n1")))
    )
    assert registered["ok"], "the name is free for a peer with a new data directory"


def test_an_invalid_snapshot_is_refused() -> None:
    with pytest.raises(ValueError, match="snapshot"):
        prepare_restored_state(b"no state", 0)
