"""Tests of the audit trail, which records the caller of each command and omits secrets."""

import msgpack

from raftchaos.cluster.state_machine import commands as c
from raftchaos.cluster.state_machine.audit import AuditCaller, AuditLine, AuditOutcome, summarize_command
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.identity.callers import Caller
from raftchaos.faults.spec.resolved import ResolvedFault
from raftchaos.raft.replicated_log import CommittedEntry
from tests.support.core.state_machine_driver import StateMachineDriver, orchestration, step

OPS = Caller("ops", "admin", "", "socket")


def collect_audit_records(machine: ReplicatedState) -> list[tuple[int, AuditLine]]:
    """Return a list that collects future audit records, each with the index of the previous record."""
    records: list[tuple[int, AuditLine]] = []
    machine.audit_sink = lambda before, line: records.append((before, line))
    return records


def command(driver: StateMachineDriver, command: c.Command, caller: Caller | None = OPS) -> CommittedEntry:
    """Append a command to the log, apply it, and return its entry."""
    index = len(driver.log) + 1
    entry = CommittedEntry(index, 1, f"n1:1:x{index}", 1_700_000_000_000, c.encode(command, caller))
    driver.log.append(entry)
    driver.machine.apply(entry)
    return entry


def test_a_record_has_the_caller_the_command_and_the_outcome() -> None:
    driver = StateMachineDriver(1)
    records = collect_audit_records(driver.machine)
    entry = command(driver, c.DrainNode("n9", True), Caller("ci", "operator", "10.0.0.7", "token:abc"))
    ((before, line),) = records
    assert (before, line.index, line.wall_ms) == (0, entry.index, entry.wall_ms)
    assert line.by == AuditCaller("ci", "operator", "10.0.0.7", "token:abc")
    assert (line.kind, line.fields) == ("drainNode", {"name": "n9", "drained": True})
    assert line.outcome is not None
    assert (line.outcome.code, bool(line.outcome.error)) == ("unauthenticated", True)
    command(driver, c.DrainNode("n1", True))
    assert (records[1][0], records[1][1].outcome) == (entry.index, AuditOutcome("ok", ""))


def test_only_commands_with_a_caller_are_recorded_and_a_snapshot_continues_the_trail() -> None:
    driver = StateMachineDriver(1)
    replica = ReplicatedState()
    records = collect_audit_records(driver.machine)
    for caller in (OPS, None):
        command(driver, c.DrainNode("n1", True), caller)
    replica.restore(driver.machine.snapshot())
    replica_records = collect_audit_records(replica)
    replica.apply(command(driver, c.DrainNode("n1", False)))
    assert [line.kind for _, line in records] == ["drainNode", "drainNode"]
    assert records[-1] == replica_records[-1]
    assert driver.machine.state_hash() == replica.state_hash()


def test_a_repeated_request_is_recorded_once() -> None:
    driver = StateMachineDriver(1)
    records = collect_audit_records(driver.machine)
    entry = command(driver, c.DrainNode("n1", True))
    driver.machine.apply(entry._replace(index=entry.index + 1))
    assert len(records) == 1


def test_a_halt_that_several_peers_propose_is_recorded_once() -> None:
    driver = StateMachineDriver(3)
    records = collect_audit_records(driver.machine)
    for proposal in (c.Halt("h", "enough", "n1"), c.Halt("h", "enough", "n1"), c.Resume(["h"])):
        command(driver, proposal)
    command(driver, c.Halt("h", "enough", "n1"))  # late, from a peer that was cut off
    assert [line.kind for _, line in records] == ["halt", "resume"]


def test_records_contain_no_secrets() -> None:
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
    summary = summarize_command(c.SubmitTask("t", document))["orchestration"]
    assert (summary["name"], summary["mode"], summary["steps"], len(summary["sha256"])) == ("test", "parallel", 1, 64)


def test_long_values_are_truncated() -> None:
    run = c.StartRun("r" * 1000, "n", 1, "d", [f"proxy:{index}" for index in range(200)])
    summary = summarize_command(run)
    assert len(summary["run"]) == 256
    assert summary["targets"][-1] == "… 190 more"
    assert len(summary["targets"]) == 11
