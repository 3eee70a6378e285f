"""The state machine: repeats, snapshots, hashes, newer releases, events."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import msgpack
import pytest
from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core.apply import dispatch as apply_module
from raftchaos.core.apply.transaction import Transaction
from raftchaos.core.fsm import commands as c
from raftchaos.core.fsm import snapshot
from raftchaos.core.fsm.dedup import ResultCache
from raftchaos.core.fsm.events import EventLog
from raftchaos.core.fsm.machine import ReplicatedState
from raftchaos.core.ports.components import CommittedEntry, StateMachine
from raftchaos.errors import HostEnvironmentError
from raftchaos.model.state.events import Event, EventType
from raftchaos.model.state.resolved import TargetRule
from tests.support.core.state_machine_driver import START_MS, StateMachineDriver, orchestration, step


def busy_world() -> StateMachineDriver:
    """A state that holds something of everything."""
    world = StateMachineDriver(4)
    world.accept("done", orchestration("parallel", step("one", 5)))
    world.finish("done")
    world.nodes["n1"].stuck = True
    world.accept("stuck", orchestration("sequential", targets=TargetRule(names=("n1",))))
    world.finish("stuck")
    world.accept("offered", orchestration("peerToPeer", step("one", 30), targets=TargetRule(count=2)))
    world.accept("paused", orchestration("leaderAssigned", step("one", 30)))
    world.pass_time(3)
    world.must(c.PauseTask("paused"))
    world.must(c.Halt("lifted", "x", "n1"))
    world.must(c.Resume(["lifted"]))
    world.accept("going", orchestration("leaderAssigned", step("one", 30)))
    world.settle()
    world.fail("n4")
    world.must(c.DrainNode("n3", True))
    world.must(c.Halt("h", "smoke", "n2"))
    return world


def test_it_is_what_the_log_drives() -> None:
    machine: StateMachine = ReplicatedState()
    assert isinstance(machine, ReplicatedState)


def test_a_repeated_request_changes_nothing_and_is_answered_the_same() -> None:
    world = StateMachineDriver(1)
    world.accept("t", orchestration())
    world.plan()
    ask = c.StartRun("t/1/0/n1/1", "n1", 1, "dir-n1", ["proxy:web"])
    first = world.do(ask, "n1:1:7")
    before = world.state
    again = world.do(ask, "n1:1:7")
    assert first["granted"]
    assert again == {**first, "repeated": True}
    assert world.state is before
    assert world.machine.applied_index == len(world.log)
    assert not world.do(ask, "n1:1:8")["ok"]


def test_a_refusal_is_repeated_too() -> None:
    world = StateMachineDriver(1)
    world.must(c.Halt("h", "", "n1"))
    assert not world.submit("t", orchestration())["ok"]
    world.must(c.Resume(["h"]))
    again = world.submit("t", orchestration())
    assert again["code"] == "halted"
    assert "the task id t was refused before: the cluster is halted" in again["error"]  # it is not halted any more
    assert "another" in again["hint"]
    assert not world.state.tasks


def test_the_window_always_remembers_half_and_never_more_than_all() -> None:
    window = ResultCache()
    for place in range(limits.MAX_DEDUP_REQUESTS * 2):
        window.remember(f"r{place}", {"ok": True, "n": place})
        assert len(window) <= limits.MAX_DEDUP_REQUESTS
    newest = limits.MAX_DEDUP_REQUESTS * 2
    for place in range(newest - limits.MAX_DEDUP_REQUESTS // 2, newest):
        assert window.find(f"r{place}") == {"ok": True, "n": place}
    assert window.find("r0") is None


def test_the_window_is_bounded_in_bytes() -> None:
    window = ResultCache()
    for place in range(3000):
        window.remember(f"r{place}", {"ok": False, "error": "x" * 1000})
    older, younger = window.generations()
    assert sum(len(key) + len(value) for key, value in older + younger) <= limits.MAX_DEDUP_BYTES


def test_a_snapshot_gives_back_the_same_state_and_hash() -> None:
    world = busy_world()
    data = world.machine.snapshot()
    other = ReplicatedState()
    other.restore(data)
    assert other.state == world.state
    assert other.snapshot() == data
    assert other.state_hash() == world.machine.state_hash()
    assert other.applied_index == world.machine.applied_index
    assert list(other.state.finished_tasks) == list(world.state.finished_tasks)


def test_a_restored_replica_goes_on_like_the_others() -> None:
    world = busy_world()
    other = ReplicatedState()
    other.restore(world.machine.snapshot())
    start = len(world.log)
    world.must(c.Resume(["h"]))
    world.must(c.DrainNode("n3", False))
    world.submit("next", orchestration("leaderAssigned"))
    world.pass_time(5)
    for entry in world.log[start:]:
        other.apply(entry)
    assert other.state_hash() == world.machine.state_hash()


def test_entries_that_a_snapshot_holds_are_not_applied_again() -> None:
    world = StateMachineDriver(2)
    known = world.do(c.DrainNode("n1", True), "n2:1:1")
    other = ReplicatedState()
    other.restore(world.machine.snapshot())
    assert other.apply(world.log[-1]) == {**known, "repeated": True}
    assert other.apply(world.log[0])["code"] == "outcome-unknown"
    assert other.state_hash() == world.machine.state_hash()


def test_the_snapshot_is_small_and_the_hash_is_kept() -> None:
    world = busy_world()
    assert len(world.machine.snapshot()) < 20_000
    assert world.machine.state_hash() is world.machine.state_hash()
    before = world.machine.state_hash()
    world.must(c.Resume(["h"]))
    assert world.machine.state_hash() != before


def _damaged(index: int, value: Any) -> bytes:
    parts = msgpack.unpackb(busy_world().machine.snapshot())
    parts[index] = value
    return bytes(msgpack.packb(parts))


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\x00",
        b"\xc1",
        msgpack.packb({}),
        msgpack.packb(["raftchaos-state"]),
        msgpack.packb(["something-else", 1]),
        msgpack.packb(["raftchaos-state", snapshot.VERSION]),
        msgpack.packb(["raftchaos-state", snapshot.VERSION, 2, 3]),
    ],
)
def test_what_is_no_snapshot_is_refused(data: bytes) -> None:
    machine = ReplicatedState()
    with pytest.raises(ValueError):
        machine.restore(data)
    assert machine.applied_index == 0


@pytest.mark.parametrize("index", range(15))
@pytest.mark.parametrize("value", [None, -1, "x", [1], [[]], [{}], [["x"]], b"123", 2**63, True, 1.5])
def test_a_damaged_part_is_refused_and_changes_nothing(index: int, value: Any) -> None:
    place = index + 2
    if value in {13: (["x"],), 4: ("x",)}.get(place, ()):
        return  # another believable value
    world = StateMachineDriver(1)
    before = world.machine.state_hash()
    with pytest.raises(ValueError):
        world.machine.restore(_damaged(place, value))
    assert world.machine.state_hash() == before


def test_every_cut_of_a_snapshot_is_refused() -> None:
    data = busy_world().machine.snapshot()
    for size in range(0, len(data), 97):
        with pytest.raises(ValueError):
            snapshot.unpack(data[:size])


def test_a_snapshot_that_contradicts_itself_is_refused() -> None:
    world = busy_world()
    run = next(iter(world.state.runs.values()))
    lonely = replace(world.state, tasks={}, runs={run.id: run})
    data = snapshot.pack(snapshot.Snapshot(5, lonely, ResultCache()))
    with pytest.raises(ValueError, match="belongs to no unfinished task"):
        snapshot.unpack(data)


def test_a_command_of_a_newer_release_stops_the_peer_and_changes_nothing() -> None:
    world = StateMachineDriver(1)
    before = world.state
    index = world.machine.applied_index
    unknown = bytes(msgpack.packb([c.VERSION, "teleportNode", {"name": "n1"}]))
    result = world.machine.apply(CommittedEntry(index + 1, 1, "r1", START_MS, unknown))
    assert not result["ok"]
    assert "teleportNode" in world.machine.incompatibility_reason
    assert "upgrade" in world.machine.incompatibility_reason
    world.machine.apply(CommittedEntry(index + 2, 1, "r2", START_MS, c.encode(c.DrainNode("n1", True))))
    assert world.state is before
    assert world.machine.applied_index == index
    assert world.machine.state_hash()
    with pytest.raises(
        HostEnvironmentError, match="teleportNode"
    ):  # as that of a later index it would hide what it lacks
        world.machine.snapshot()


@pytest.mark.parametrize("data", [b"", b"\xc1\xff", b"\x01", msgpack.packb([c.VERSION, "drainNode", {"name": "x"}])])
def test_what_is_no_command_is_answered_and_passed_over(data: bytes) -> None:
    world = StateMachineDriver(1)
    index = world.machine.applied_index + 1
    result = world.machine.apply(CommittedEntry(index, 1, "r", START_MS, data))
    assert result["code"] == "usage"
    assert world.machine.applied_index == index
    assert not world.machine.incompatibility_reason


@pytest.mark.parametrize("depth", [100, 1000, 1015])
def test_what_is_nested_too_deeply_is_refused_like_anything_else(depth: int) -> None:
    """An exception here would end one peer after the other, and each again after its start."""
    fields = [msgpack.packb(c.VERSION), msgpack.packb(c.SubmitTask.kind), b"\x82", msgpack.packb("id")]
    fields += [msgpack.packb("t"), msgpack.packb("orchestration"), b"\x81\xa1a" * depth, b"\x80"]
    machine = ReplicatedState()
    answer = machine.apply(CommittedEntry(1, 1, "n1:1:1", START_MS, b"\x94" + b"".join(fields) + b"\xc0"))
    assert (answer["code"], machine.applied_index, machine.incompatibility_reason) == ("usage", 1, "")


def test_texts_of_the_state_do_not_depend_on_what_python_can_print() -> None:
    """Peers may run different releases of Python, and each knows more characters: `repr` shows them differently."""
    world = StateMachineDriver(1)
    world.nodes["n1"].touched = 0
    world.accept("t", orchestration("parallel", step("\ue000")))
    assert world.finish("t").reason == "no evidence: latency of the step '\ue000' touched nothing"
    assert "'\ue000?'" in world.do(c.CancelTask("\ue000\n"))["error"]


def test_a_defect_is_answered_alike_everywhere_and_told(monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(_draft: Transaction, _command: c.DrainNode) -> dict[str, Any]:
        raise ZeroDivisionError("oops")

    machine = StateMachineDriver(1).machine
    before = machine.state
    monkeypatch.setitem(apply_module.HANDLERS, c.DrainNode, broken)
    result = machine.apply(
        CommittedEntry(machine.applied_index + 1, 1, "r", START_MS, c.encode(c.DrainNode("n1", True)))
    )
    assert result["code"] == "internal"
    assert machine.state is before
    assert "oops" in machine.internal_errors[-1]


def test_events_tell_what_happened_in_order() -> None:
    world = StateMachineDriver(1)
    world.accept("t", orchestration("parallel", step("one", 5)))
    world.finish("t")
    events = world.machine.events.after(0, 0)
    places = [(event.index, event.number) for event in events]
    assert places == sorted(set(places))
    kinds = [str(event.type) for event in events if event.task == "t"]
    assert kinds == ["taskSubmitted", "taskStatus", *["runStatus"] * 4, "taskStatus"]
    assert events[-1].data == {
        "from": "running",
        "to": "completed",
        "reason": "",
        "verdict": "observed",
    }
    json.dumps([event.to_dict() for event in events])


def test_the_event_log_knows_what_it_no_longer_has() -> None:
    log = EventLog(capacity=3)
    log.add(Event(index, 0, EventType.HALTED, 0) for index in range(1, 6))
    assert log.last_dropped_position == (2, 0)
    assert [event.index for event in log.after(3, 0)] == [4, 5]
    assert log.last_position == (5, 0)
    log.reset(9)
    assert log.after(0, 0) == []
    assert log.last_dropped_position > (9, 0)


def test_a_subscriber_that_raises_is_ended_and_told() -> None:
    world = StateMachineDriver(1)
    seen: list[Event] = []

    def broken(_event: Event) -> None:
        raise KeyError("mine")

    world.machine.events.subscribe(broken)
    cancel = world.machine.events.subscribe(seen.append)
    entry = CommittedEntry(world.machine.applied_index + 1, 1, "", START_MS, c.encode(c.Halt("h", "", "n1")))
    world.machine.apply(entry)
    assert len(seen) == 1
    assert "KeyError" in world.machine.internal_errors[-1]
    cancel()
    world.machine.apply(entry._replace(index=entry.index + 1, command=c.encode(c.Resume(["h"]))))
    assert len(seen) == 1


_REPLAY = """
import sys
from raftchaos.core.ports.components import CommittedEntry
from raftchaos.core.fsm.machine import ReplicatedState
from raftchaos.core.planning.planner import plan
from raftchaos.core.fsm.commands import encode
import hashlib, msgpack
machine = ReplicatedState()
seen = hashlib.sha256()
for item in msgpack.unpackb(sys.stdin.buffer.read()):
    entry = CommittedEntry(*item)
    seen.update(msgpack.packb(machine.apply(entry)))
    for command in plan(machine.state, entry.wall_ms):
        seen.update(encode(command))
for event in machine.events.after(0, 0):
    seen.update(repr(event).encode())
print(machine.state_hash(), seen.hexdigest())
"""


def test_the_same_log_gives_the_same_state_answers_plans_and_events_with_any_hash_seed() -> None:
    log = bytes(msgpack.packb([list(entry) for entry in busy_world().log]))
    root = Path(__file__).resolve().parents[3]
    outputs = {
        subprocess.run(
            [sys.executable, "-c", _REPLAY],
            input=log,
            capture_output=True,
            check=True,
            timeout=60,
            cwd=root,
            env={**os.environ, "PYTHONHASHSEED": seed},
        ).stdout
        for seed in ("0", "1", "4711")
    }
    assert len(outputs) == 1
    assert len(outputs.pop().split()) == 2


def test_states_are_never_changed_once_they_are_published() -> None:
    world = StateMachineDriver(3)
    kept: list[tuple[Any, Any]] = []
    world.accept("t", orchestration("peerToPeer", step("one", 5), targets=TargetRule(count=2)))
    for _ in range(20):
        kept.append((world.state, _copy(world.state)))
        world.now_ms += 500
        world.settle()
    world.must(c.Halt("h", "", "n1"))
    for state, copy in kept:
        assert _copy(state) == copy


def _copy(state: Any) -> dict[str, Any]:
    return {
        name: dict(value) if isinstance(value := getattr(state, name), dict) else value
        for name in state.__struct_fields__
    }
