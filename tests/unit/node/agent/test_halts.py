"""Tests of halts: they act immediately on every reachable peer, persist, and are lifted only through the log."""

import asyncio
import threading
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftchaos.cluster.state_machine.commands import Resume
from raftchaos.common.errors import DataCorrupt, UsageError
from raftchaos.common.records.files import read_record, write_record
from raftchaos.common.records.formats import HALTS, Format
from raftchaos.common.runs import RunStatus
from raftchaos.node.agent.halts import MAX_LOCAL_HALTS, HaltMessage
from tests.support.agent.agent_driver import TIMEOUT_SECONDS, AgentCluster, status_is
from tests.support.waiting import until

OPERATOR = {"name": "ci", "role": "operator", "address": "", "authMethod": "socket"}


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[AgentCluster]:
    agent_cluster = AgentCluster(tmp_path)
    yield agent_cluster
    await agent_cluster.close()


async def test_a_halt_reverts_faults_and_is_persisted_broadcast_and_logged(cluster: AgentCluster) -> None:
    first = await cluster.add("a")
    second = await cluster.add("b")
    run = await cluster.task()
    await until(status_is(first, run, RunStatus.ACTIVE))
    await until(lambda: second.proxy.faults)
    answer = await first.halts.halt("smoke in the rack")
    assert (answer.committed, answer.notified_peers) == (True, ("a", "b"))
    await until(lambda: not first.proxy.faults and not second.proxy.faults)
    await until(lambda: read_record(first.folder / "halt.msgpack", HALTS, list))
    assert [halt["reason"] for halt in read_record(first.folder / "halt.msgpack", HALTS, list)] == ["smoke in the rack"]
    await until(lambda: second.state.halted and second.halts.halted)
    await until(lambda: len(read_record(second.folder / "halt.msgpack", HALTS, list) or []) == 1)
    assert first.state.halts[answer.id].origin == "a"
    assert first.halts.uncommitted == ()


async def test_a_lifted_halt_is_dropped_and_a_late_message_about_it_is_ignored(
    cluster: AgentCluster,
) -> None:
    first = await cluster.add("a")
    second = await cluster.add("b")
    answer = await first.halts.halt("because")
    await until(lambda: second.halts.halted)
    await cluster.say(Resume([answer.id]))
    await until(lambda: not first.halts.halted and not second.halts.halted)
    await until(lambda: read_record(first.folder / "halt.msgpack", HALTS, list) == [])
    assert first.mailbox.send("b", HaltMessage(answer.id, "late", "a"))
    await asyncio.sleep(0)  # Let the message arrive.
    assert not second.halts.halted
    assert (await first.halts.halt("again", answer.id)).committed
    assert not first.halts.halted


async def test_a_halt_works_without_a_quorum_and_is_logged_once_there_is_one(cluster: AgentCluster) -> None:
    nodes = [await cluster.add(name) for name in ("a", "b", "c")]
    run = await cluster.task()
    await until(status_is(nodes[0], run, RunStatus.ACTIVE))
    cluster.network.partition(["a"], ["b", "c"])
    answer = await nodes[0].halts.halt("cut off")
    assert (answer.committed, answer.notified_peers) == (False, ("a",))
    assert [halt.id for halt in nodes[0].halts.uncommitted] == [answer.id]
    await until(lambda: not nodes[0].proxy.faults)
    assert not nodes[1].halts.halted
    cluster.network.heal()
    await until(lambda: all(answer.id in node.state.halts for node in nodes))


async def test_a_halt_survives_a_restart_of_its_peer(cluster: AgentCluster) -> None:
    node = await cluster.add("a")
    await cluster.add("b")
    await cluster.add("c")
    cluster.network.partition(["a"], ["b", "c"])
    answer = await node.halts.halt("cut off")
    await node.kill()
    cluster.network.kill("a")
    restarted = await cluster.add("a", 2, register=False)
    assert restarted.halts.halted
    cluster.network.heal()
    await until(lambda: answer.id in restarted.state.halts)


async def test_repeating_a_halt_with_the_same_id_is_idempotent(cluster: AgentCluster) -> None:
    node = await cluster.add("a")
    answers = [await node.halts.halt("once", "my-halt") for _ in range(3)]
    assert {answer.id for answer in answers} == {"my-halt"}
    assert list(node.state.halts) == ["my-halt"]


async def test_a_halt_by_an_unknown_role_is_logged_without_stopping_the_peer(cluster: AgentCluster) -> None:
    """A caller that this release does not know must stay out of the log, or every peer would stop applying it."""
    node = await cluster.add("a")
    for name, role in (("known", "operator"), ("unknown", "auditor")):
        node.mailbox.send("a", HaltMessage(name, "", "a", {**OPERATOR, "role": role}))
    await until(lambda: {"known", "unknown"} <= node.state.halts.keys() or node.machine.incompatibility_reason)
    assert not node.machine.incompatibility_reason


async def test_stored_halts_are_bounded_and_the_peer_stays_halted(cluster: AgentCluster) -> None:
    node = await cluster.add("a")
    for number in range(MAX_LOCAL_HALTS + 2):
        node.mailbox.send("a", HaltMessage(f"h{number}", "", "a", OPERATOR))
    await asyncio.sleep(0)  # Let the messages arrive.
    assert len(node.halts._callers) == MAX_LOCAL_HALTS
    assert node.halts.halted
    await until(lambda: len(read_record(node.folder / "halt.msgpack", HALTS, list) or []) == MAX_LOCAL_HALTS)


async def test_bad_ids_are_refused(cluster: AgentCluster) -> None:
    node = await cluster.add("a")
    invalid_ids = ["x" * 1000, "\N{LATIN SMALL LETTER E WITH ACUTE}" * 60, "a\nb", "\ud800"]
    for halt_id in invalid_ids:  # A halt whose ID the log refuses could never be lifted.
        with pytest.raises(UsageError, match="halt id"):
            await node.halts.halt("why", halt_id)
    for halt_id in ["", *invalid_ids[:3]]:
        node.mailbox.send("a", HaltMessage(halt_id, "", "a"))
    await asyncio.sleep(0)  # Let the messages arrive.
    assert not node.halts.halted


async def test_invalid_unicode_in_a_reason_is_replaced(cluster: AgentCluster) -> None:
    """JSON may contain half a surrogate pair. The halt must still be obeyed, persisted and logged."""
    node = await cluster.add("a")
    answer = await node.halts.halt("smoke\ud800")
    assert answer.committed
    assert node.state.halts[answer.id].reason == "smoke?"
    await until(lambda: read_record(node.folder / "halt.msgpack", HALTS, list))
    assert [halt["reason"] for halt in read_record(node.folder / "halt.msgpack", HALTS, list)] == ["smoke?"]


async def test_a_damaged_halt_file_is_refused(cluster: AgentCluster) -> None:
    (cluster.folder / "a").mkdir()
    (cluster.folder / "a" / "halt.msgpack").write_bytes(b"garbage, longer than a head of it")
    with pytest.raises(DataCorrupt, match=r"halt\.msgpack"):
        await cluster.add("a")


async def test_a_disk_that_hangs_delays_neither_the_others_nor_the_log(
    cluster: AgentCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = await cluster.add("a")
    second = await cluster.add("b")
    release = threading.Event()

    def write(path: Path, file_format: Format, value: object, *, reserve: Path) -> None:
        if path.parent == first.folder:
            release.wait(TIMEOUT_SECONDS)
        write_record(path, file_format, value, reserve=reserve)

    monkeypatch.setattr("raftchaos.node.agent.halts.write_record", write)
    try:
        answer = await first.halts.halt("the disk is what is tested")
        assert answer.committed
        assert second.halts.halted
        assert not (first.folder / "halt.msgpack").exists()
    finally:
        release.set()
    await until(lambda: read_record(first.folder / "halt.msgpack", HALTS, list))


async def test_a_disk_that_cannot_be_written_does_not_keep_a_halt_from_being_obeyed(cluster: AgentCluster) -> None:
    node = await cluster.add("a")
    (node.folder / "halt.msgpack.new").mkdir()
    answer = await node.halts.halt("full disk")
    assert answer.committed
    assert node.halts.halted
