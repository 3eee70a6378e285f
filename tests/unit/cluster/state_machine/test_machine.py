"""Tests of the state machine: deduplication, snapshots, hashes, newer releases and events."""

import functools
import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import msgpack
import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.dedup import MAX_DEDUP_BYTES, ResultCache
from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine import snapshot
from raftchaos.cluster.state_machine.apply import dispatch as apply_module
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.cluster.state_machine.events import EventLog
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.events import Event, EventType
from raftchaos.common.node_selection import TargetRule
from raftchaos.raft.replicated_log import CommittedEntry, StateMachine
from raftchaos.verdicts.wording.event_text import with_reason_text
from raftchaos.verdicts.wording.sentences import describe_explanation
from tests.support.core.assertions import assert_refused
from tests.support.core.state_machine_driver import START_MS, StateMachineDriver, orchestration, step


def busy_cluster() -> StateMachineDriver:
    """Return a cluster whose state contains every kind of record."""
    driver = StateMachineDriver(4)
    driver.accept("done", orchestration("parallel", step("one", 5)))
    driver.finish("done")
    driver.nodes["n1"].stuck = True
    driver.accept("stuck", orchestration("sequential", targets=TargetRule(names=("n1",))))
    driver.finish("stuck")
    driver.accept("offered", orchestration("peerToPeer", step("one", 30), targets=TargetRule(count=2)))
    driver.accept("paused", orchestration("leaderAssigned", step("one", 30)))
    driver.pass_time(3)
    driver.must(c.PauseTask("paused"))
    driver.must(c.Halt("lifted", "x", "n1"))
    driver.must(c.Resume(["lifted"]))
    driver.accept("going", orchestration("leaderAssigned", step("one", 30)))
    driver.settle()
    driver.fail("n4")
    driver.must(c.DrainNode("n3", True))
    driver.must(c.Halt("h", "smoke", "n2"))
    return driver


def test_the_replicated_state_implements_the_state_machine_protocol() -> None:
    machine: StateMachine = ReplicatedState()
    assert isinstance(machine, ReplicatedState)


def test_a_repeated_request_changes_nothing_and_is_answered_the_same() -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration())
    driver.plan()
    command = c.StartRun("t/1/0/n1/1", "n1", 1, "dir-n1", ["proxy:web"])
    first = driver.do(command, "n1:1:7")
    before = driver.state
    repeated = driver.do(command, "n1:1:7")
    assert first["granted"]
    assert repeated == {**first, "repeated": True}
    assert driver.state is before
    assert driver.machine.applied_index == len(driver.log)
    assert not driver.do(command, "n1:1:8")["ok"]


def test_a_refusal_is_repeated_too() -> None:
    driver = StateMachineDriver(1)
    driver.must(c.Halt("h", "", "n1"))
    assert not driver.submit("t", orchestration())["ok"]
    driver.must(c.Resume(["h"]))
    repeated = driver.submit("t", orchestration())
    assert repeated["code"] == "halted"
    assert "the task id t was refused before: the cluster is halted" in repeated["error"]  # it is not halted any more
    assert "another" in repeated["hint"]
    assert not driver.state.tasks


def test_a_replica_that_has_only_the_snapshot_repeats_a_refusal_without_its_message() -> None:
    driver = StateMachineDriver(1)
    refusal = driver.do(c.CancelTask("t"), "n1:1:7")
    driver.accept("t", orchestration())
    replica = ReplicatedState()
    replica.restore(driver.machine.snapshot())
    assert driver.do(c.CancelTask("t"), "n1:1:7") == {**refusal, "repeated": True}
    assert_refused(replica.apply(driver.log[-1]), "not-found", "no longer knows why")
    assert replica.state_hash() == driver.machine.state_hash()


def test_the_result_cache_keeps_at_least_half_of_its_capacity_and_never_exceeds_it() -> None:
    cache = ResultCache()
    for number in range(limits.MAX_DEDUP_REQUESTS * 2):
        cache.remember(f"r{number}", {"ok": True, "n": number})
        assert len(cache) <= limits.MAX_DEDUP_REQUESTS
    newest = limits.MAX_DEDUP_REQUESTS * 2
    for number in range(newest - limits.MAX_DEDUP_REQUESTS // 2, newest):
        assert cache.find(f"r{number}") == {"ok": True, "n": number}
    assert cache.find("r0") is None


def test_the_result_cache_is_bounded_in_bytes() -> None:
    cache = ResultCache()
    for number in range(3000):
        cache.remember(f"r{number}", {"ok": True, "task": "x" * 1000})
    older, younger = cache.generations()
    assert sum(len(key) + len(value) for key, value in older + younger) <= MAX_DEDUP_BYTES


def test_a_snapshot_gives_back_the_same_state_and_hash() -> None:
    driver = busy_cluster()
    data = driver.machine.snapshot()
    replica = ReplicatedState()
    replica.restore(data)
    assert replica.state == driver.state
    assert replica.snapshot() == data
    assert replica.state_hash() == driver.machine.state_hash()
    assert replica.applied_index == driver.machine.applied_index
    assert list(replica.state.finished_tasks) == list(driver.state.finished_tasks)


def test_a_restored_replica_stays_identical_to_the_others() -> None:
    driver = busy_cluster()
    replica = ReplicatedState()
    replica.restore(driver.machine.snapshot())
    start = len(driver.log)
    driver.must(c.Resume(["h"]))
    driver.must(c.DrainNode("n3", False))
    driver.submit("next", orchestration("leaderAssigned"))
    driver.pass_time(5)
    for entry in driver.log[start:]:
        replica.apply(entry)
    assert replica.state_hash() == driver.machine.state_hash()


def test_entries_that_a_snapshot_holds_are_not_applied_again() -> None:
    driver = StateMachineDriver(2)
    first_result = driver.do(c.DrainNode("n1", True), "n2:1:1")
    replica = ReplicatedState()
    replica.restore(driver.machine.snapshot())
    assert replica.apply(driver.log[-1]) == {**first_result, "repeated": True}
    assert replica.apply(driver.log[0])["code"] == "outcome-unknown"
    assert replica.state_hash() == driver.machine.state_hash()


def test_the_snapshot_is_small_and_the_hash_is_cached() -> None:
    driver = busy_cluster()
    assert len(driver.machine.snapshot()) < 20_000
    assert driver.machine.state_hash() is driver.machine.state_hash()
    before = driver.machine.state_hash()
    driver.must(c.Resume(["h"]))
    assert driver.machine.state_hash() != before


@functools.cache
def _busy_snapshot() -> bytes:
    return busy_cluster().machine.snapshot()


def _damaged(index: int, value: Any) -> bytes:
    parts = msgpack.unpackb(_busy_snapshot())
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
def test_an_invalid_snapshot_is_refused(data: bytes) -> None:
    machine = ReplicatedState()
    with pytest.raises(ValueError):
        machine.restore(data)
    assert machine.applied_index == 0


@pytest.mark.parametrize("index", range(15))
@pytest.mark.parametrize("value", [None, -1, "x", [1], [[]], [{}], [["x"]], b"123", 2**63, True, 1.5])
def test_a_damaged_part_is_refused_and_changes_nothing(index: int, value: Any) -> None:
    position = index + 2
    if value in {13: (["x"],), 4: ("x",)}.get(position, ()):
        return  # The replacement is valid at this position.
    driver = StateMachineDriver(1)
    before = driver.machine.state_hash()
    with pytest.raises(ValueError):
        driver.machine.restore(_damaged(position, value))
    assert driver.machine.state_hash() == before


def test_a_truncated_snapshot_is_refused() -> None:
    data = busy_cluster().machine.snapshot()
    for size in range(0, len(data), 97):
        with pytest.raises(ValueError):
            snapshot.unpack(data[:size])


def test_a_snapshot_that_contradicts_itself_is_refused() -> None:
    driver = busy_cluster()
    run = next(iter(driver.state.runs.values()))
    orphaned_state = replace(driver.state, tasks={}, runs={run.id: run})
    data = snapshot.pack(snapshot.Snapshot(5, orphaned_state, ResultCache()))
    with pytest.raises(ValueError, match="belongs to no unfinished task"):
        snapshot.unpack(data)


def test_a_command_of_a_newer_release_stops_the_peer_and_changes_nothing() -> None:
    driver = StateMachineDriver(1)
    before = driver.state
    index = driver.machine.applied_index
    unknown = bytes(msgpack.packb([c.VERSION, "teleportNode", {"name": "n1"}]))
    result = driver.machine.apply(CommittedEntry(index + 1, 1, "r1", START_MS, unknown))
    assert not result["ok"]
    assert "teleportNode" in driver.machine.incompatibility_reason
    assert "upgrade" in driver.machine.incompatibility_reason
    driver.machine.apply(CommittedEntry(index + 2, 1, "r2", START_MS, c.encode(c.DrainNode("n1", True))))
    assert driver.state is before
    assert driver.machine.applied_index == index
    assert driver.machine.state_hash()
    # A snapshot with a later index would hide that the command was not applied.
    with pytest.raises(HostEnvironmentError, match="teleportNode"):
        driver.machine.snapshot()


@pytest.mark.parametrize("data", [b"", b"\xc1\xff", b"\x01", msgpack.packb([c.VERSION, "drainNode", {"name": "x"}])])
def test_a_malformed_command_is_refused_and_skipped(data: bytes) -> None:
    driver = StateMachineDriver(1)
    index = driver.machine.applied_index + 1
    result = driver.machine.apply(CommittedEntry(index, 1, "r", START_MS, data))
    assert result["code"] == "usage"
    assert driver.machine.applied_index == index
    assert not driver.machine.incompatibility_reason


@pytest.mark.parametrize("depth", [100, 1000, 1015])
def test_a_deeply_nested_command_is_refused_without_an_exception(depth: int) -> None:
    """An exception here would crash every peer in turn, and again after each restart."""
    fields = [msgpack.packb(c.VERSION), msgpack.packb(c.SubmitTask.kind), b"\x82", msgpack.packb("id")]
    fields += [msgpack.packb("t"), msgpack.packb("orchestration"), b"\x81\xa1a" * depth, b"\x80"]
    machine = ReplicatedState()
    result = machine.apply(CommittedEntry(1, 1, "n1:1:1", START_MS, b"\x94" + b"".join(fields) + b"\xc0"))
    assert (result["code"], machine.applied_index, machine.incompatibility_reason) == ("usage", 1, None)


def test_texts_of_the_state_do_not_depend_on_what_python_can_print() -> None:
    """Peers may run Python releases with different Unicode tables, which changes the output of `repr`."""
    driver = StateMachineDriver(1)
    driver.nodes["n1"].affected = 0
    driver.accept("t", orchestration("parallel", step("\ue000")))
    assert (
        describe_explanation(driver.finish("t").explanation)
        == "noEvidence: latency of the step '\ue000' affected nothing"
    )
    assert "'\ue000?'" in driver.do(c.CancelTask("\ue000\n"))["error"]


def test_an_exception_in_a_handler_is_recorded_and_leaves_the_state_unchanged(monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(_transaction: Transaction, _command: c.DrainNode) -> dict[str, Any]:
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


def test_events_are_emitted_in_order() -> None:
    driver = StateMachineDriver(1)
    driver.accept("t", orchestration("parallel", step("one", 5)))
    driver.finish("t")
    events = driver.machine.events.after(0, 0)
    positions = [(event.index, event.number) for event in events]
    assert positions == sorted(set(positions))
    kinds = [str(event.type) for event in events if event.task == "t"]
    assert kinds == ["taskSubmitted", "taskStatus", *["runStatus"] * 4, "taskStatus"]
    assert with_reason_text(events[-1]).data == {
        "from": "running",
        "to": "completed",
        "reason": "",
        "verdict": "observed",
    }
    json.dumps([event.to_dict() for event in events])


def test_the_event_log_tracks_its_last_dropped_position() -> None:
    log = EventLog(capacity=3)
    log.add(Event(index, 0, EventType.HALTED, 0) for index in range(1, 6))
    assert log.last_dropped_position == (2, 0)
    assert [event.index for event in log.after(3, 0)] == [4, 5]
    assert log.last_position == (5, 0)
    log.reset(9)
    assert log.after(0, 0) == []
    assert log.last_dropped_position > (9, 0)


@pytest.mark.parametrize("cancels_itself", [False, True])
def test_an_exception_in_a_subscriber_is_recorded_and_does_not_affect_the_others(cancels_itself: bool) -> None:
    driver = StateMachineDriver(1)
    received: list[Event] = []

    def broken(_event: Event) -> None:
        if cancels_itself:
            cancel_broken()
        raise KeyError("mine")

    cancel_broken = driver.machine.events.subscribe(broken)
    cancel = driver.machine.events.subscribe(received.append)
    entry = CommittedEntry(driver.machine.applied_index + 1, 1, "", START_MS, c.encode(c.Halt("h", "", "n1")))
    driver.machine.apply(entry)
    assert len(received) == 1
    assert "KeyError" in driver.machine.internal_errors[-1]
    cancel()
    driver.machine.apply(entry._replace(index=entry.index + 1, command=c.encode(c.Resume(["h"]))))
    assert len(received) == 1


_REPLAY = """
import sys
from raftchaos.raft.replicated_log import CommittedEntry
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.leader.planning.planner import plan
from raftchaos.cluster.state_machine.commands import encode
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
    log = bytes(msgpack.packb([list(entry) for entry in busy_cluster().log]))
    root = Path(__file__).resolve().parents[4]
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
    driver = StateMachineDriver(3)
    history: list[tuple[Any, Any]] = []
    driver.accept("t", orchestration("peerToPeer", step("one", 5), targets=TargetRule(count=2)))
    for _ in range(20):
        history.append((driver.state, _copy(driver.state)))
        driver.now_ms += 500
        driver.settle()
    driver.must(c.Halt("h", "", "n1"))
    for state, copy in history:
        assert _copy(state) == copy


def _copy(state: Any) -> dict[str, Any]:
    return {
        name: dict(value) if isinstance(value := getattr(state, name), dict) else value
        for name in state.__struct_fields__
    }
