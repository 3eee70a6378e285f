"""A saved state: believed only whole, and the beginning of a new cluster."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftchaos.core.apply.restore import prepare_restored_state
from raftchaos.core.fsm import commands as c
from raftchaos.core.fsm.backup import Backup, decode, encode
from raftchaos.core.fsm.invariants import check
from raftchaos.core.fsm.machine import ReplicatedState
from raftchaos.core.fsm.task_summary import decode_summary
from raftchaos.core.ports.components import CommittedEntry
from raftchaos.errors import UnsupportedFormat
from raftchaos.model.reasons.execution import RestoredFromBackup
from raftchaos.model.state.resolved import TargetRule
from raftchaos.model.state.statuses import TaskStatus
from tests.support.core.state_machine_driver import START_MS, StateMachineDriver, orchestration, step

SAVED = Backup("cluster", "n1", "0.1.0", 7, START_MS, b"state")


def busy_world() -> StateMachineDriver:
    """Tasks that are done, stuck, reverting, paused, pending and running; nodes that are drained and failed."""
    world = StateMachineDriver(4)
    world.accept("done", orchestration("parallel", step("one", 5)))
    world.finish("done")
    world.nodes["n1"].stuck = True
    world.accept("stuck", orchestration("sequential", targets=TargetRule(names=("n1",))))
    world.finish("stuck")
    world.accept("paused", orchestration("leaderAssigned", step("one", 30)))
    world.pass_time(3)
    world.must(c.PauseTask("paused"))
    world.accept("going", orchestration("leaderAssigned", step("one", 30)))
    world.settle()
    world.accept("cancelled", orchestration("parallel", step("one", 30), targets=TargetRule(names=("n2",))))
    world.settle()
    world.must(c.CancelTask("cancelled", "enough"))
    world.accept("offered", orchestration("peerToPeer", step("one", 30), targets=TargetRule(count=2)))
    world.fail("n4")
    world.must(c.DrainNode("n3", True))
    return world


def test_a_backup_is_what_was_saved() -> None:
    assert decode(encode(SAVED)) == SAVED


def test_every_cut_and_every_flipped_byte_is_noticed() -> None:
    data = encode(SAVED)
    for place in range(len(data)):
        with pytest.raises(ValueError):
            decode(data[:place])
        with pytest.raises((ValueError, UnsupportedFormat)):  # the latter if the version is hit
            decode(data[:place] + bytes([data[place] ^ 1]) + data[place + 1 :])
    with pytest.raises(ValueError, match="truncated or extended"):
        decode(data + b"x")
    with pytest.raises(ValueError, match="raftchaos backup"):
        decode(b"")


def test_fields_of_the_wrong_kind_are_refused() -> None:
    with pytest.raises(ValueError, match="Expected `int`"):
        decode(encode(replace(SAVED, index="7")))  # type: ignore[arg-type]


def test_a_restored_state_is_sound_and_nothing_of_the_old_peers_goes_on() -> None:
    world = busy_world()
    before = world.machine
    begin = prepare_restored_state(before.snapshot(), world.now_ms)
    assert begin.index == before.applied_index + 1
    assert set(begin.ended_tasks) == set(before.state.tasks)
    assert set(begin.dropped_nodes) == {"n1", "n2", "n3", "n4"}
    machine = ReplicatedState()
    machine.restore(begin.state)
    state = machine.state
    assert check(state) == []
    assert (machine.applied_index, state.tasks, state.runs, state.nodes, state.unreverted_runs) == (
        begin.index,
        {},
        {},
        {},
        {},
    )
    ended = {task: decode_summary(data) for task, data in state.finished_tasks.items()}
    for task in ("paused", "going", "offered"):
        assert (ended[task].status, ended[task].explanation.reasons) == (
            str(TaskStatus.HALTED),
            (RestoredFromBackup(),),
        ), task
    assert ended["cancelled"].status == str(TaskStatus.CANCELLED), "it was ending as cancelled"
    for task in ("done", "stuck"):
        assert state.finished_tasks[task] == before.state.finished_tasks[task]


def test_halts_in_force_stay_and_a_new_leader_of_a_low_term_is_heard() -> None:
    world = busy_world()
    world.must(c.Halt("smoke", "smoke", "n2"))
    machine = ReplicatedState()
    machine.restore(prepare_restored_state(world.machine.snapshot(), world.now_ms).state)
    assert set(machine.state.halts) == {"smoke"}
    started = machine.apply(
        CommittedEntry(machine.applied_index + 1, 1, "", START_MS, c.encode(c.LeaderStarted(1, "n1")))
    )
    assert started["ok"]
    again = machine.apply(
        CommittedEntry(machine.applied_index + 1, 1, "", START_MS, c.encode(world.registration("n1")))
    )
    assert again["ok"], "the name is free for a peer with a new data directory"


def test_what_is_no_state_is_refused() -> None:
    with pytest.raises(ValueError, match="snapshot"):
        prepare_restored_state(b"no state", 0)
