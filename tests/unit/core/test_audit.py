"""The audit trail: who commanded what, without secrets."""

from __future__ import annotations

import msgpack

from raftchaos.core.fsm import commands as c
from raftchaos.core.fsm.audit import summarize_command
from raftchaos.core.fsm.callers import Caller
from raftchaos.core.fsm.machine import ReplicatedState
from raftchaos.core.ports.components import CommittedEntry
from raftchaos.model.api.access import AuditCaller, AuditLine, AuditOutcome
from raftchaos.model.state.resolved import ResolvedFault
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step

OPS = Caller("ops", "admin", "", "socket")


def audited(machine: ReplicatedState) -> list[tuple[int, AuditLine]]:
    """The records that it makes from now on, each after the index of the one before."""
    found: list[tuple[int, AuditLine]] = []
    machine.audit_sink = lambda before, line: found.append((before, line))
    return found


def command(world: StateMachineDriver, command: c.Command, caller: Caller | None = OPS) -> CommittedEntry:
    """The next entry of its log, which its machine has applied."""
    index = len(world.log) + 1
    entry = CommittedEntry(index, 1, f"n1:1:x{index}", 1_700_000_000_000, c.encode(command, caller))
    world.log.append(entry)
    world.machine.apply(entry)
    return entry


def test_a_line_says_who_did_what_from_where_and_what_came_of_it() -> None:
    world = StateMachineDriver(1)
    found = audited(world.machine)
    entry = command(world, c.DrainNode("n9", True), Caller("ci", "operator", "10.0.0.7", "token:abc"))
    ((before, line),) = found
    assert (before, line.index, line.wall_ms) == (0, entry.index, entry.wall_ms)
    assert line.by == AuditCaller("ci", "operator", "10.0.0.7", "token:abc")
    assert (line.kind, line.fields) == ("drainNode", {"name": "n9", "drained": True})
    assert line.outcome is not None
    assert (line.outcome.code, bool(line.outcome.error)) == ("unauthenticated", True)
    command(world, c.DrainNode("n1", True))
    assert (found[1][0], found[1][1].outcome) == (entry.index, AuditOutcome("ok", ""))


def test_it_has_what_callers_did_and_a_snapshot_continues_it() -> None:
    world = StateMachineDriver(1)
    late = ReplicatedState()
    found = audited(world.machine)
    for caller in (OPS, None):
        command(world, c.DrainNode("n1", True), caller)
    late.restore(world.machine.snapshot())
    found_late = audited(late)
    late.apply(command(world, c.DrainNode("n1", False)))
    assert [line.kind for _, line in found] == ["drainNode", "drainNode"]
    assert found[-1] == found_late[-1]
    assert world.machine.state_hash() == late.state_hash()


def test_a_repeated_request_is_no_record() -> None:
    world = StateMachineDriver(1)
    found = audited(world.machine)
    entry = command(world, c.DrainNode("n1", True))
    world.machine.apply(entry._replace(index=entry.index + 1))
    assert len(found) == 1


def test_a_halt_is_one_record_though_each_peer_that_obeys_it_proposes_it() -> None:
    world = StateMachineDriver(3)
    found = audited(world.machine)
    for one in (c.Halt("h", "enough", "n1"), c.Halt("h", "enough", "n1"), c.Resume(["h"])):
        command(world, one)
    command(world, c.Halt("h", "enough", "n1"))  # late, from a peer that was cut off
    assert [line.kind for _, line in found] == ["halt", "resume"]


def test_no_secret_nor_its_trace_stands_in_a_record() -> None:
    secret = b"SECRET-SECRET-SECRET-SECRET-SECR"
    secretive = ResolvedFault("latency", {"headers": {"authorization": "SECRET"}})
    document = orchestration("parallel", step("one", faults=(secretive,)))
    for command in (
        c.CreateToken("i", "ci", "operator", secret, 60.0),
        c.CreateJoinToken("i", secret, 60.0, True),
        c.AdmitNode("n", "d", "h:1", "h:2", "SECRET"),
        c.TrustAuthority("f", "SECRET"),
        c.SubmitTask("t", document),
    ):
        assert b"SECRET" not in msgpack.packb(summarize_command(command))
    told = summarize_command(c.SubmitTask("t", document))["orchestration"]
    assert (told["name"], told["mode"], told["steps"], len(told["sha256"])) == ("test", "parallel", 1, 64)


def test_what_is_long_is_cut() -> None:
    run = c.StartRun("r" * 1000, "n", 1, "d", [f"proxy:{place}" for place in range(200)])
    told = summarize_command(run)
    assert len(told["run"]) == 256
    assert told["targets"][-1] == "… 190 more"
    assert len(told["targets"]) == 11
