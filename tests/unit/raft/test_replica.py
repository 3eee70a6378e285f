"""Tests of real replicas: restarts, snapshots, and failures of the disk, the network and the state machine."""

import asyncio
import contextlib
import dataclasses
import random
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.common import limits
from raftchaos.common.errors import Conflict, DataCorrupt, HostEnvironmentError, NoQuorum, OutcomeUnknown
from raftchaos.raft.protocol import snapshots
from raftchaos.raft.replica import Replica
from raftchaos.raft.replicated_log import CommittedEntry
from raftchaos.raft.storage import hard_state
from raftchaos.raft.transport.connection import MAX_RAFT_FRAME_BYTES
from tests.support.consensus.replica_cluster import RealCluster, RecordingStateMachine, write
from tests.support.waiting import until


async def test_each_peer_and_all_at_once_restart_with_everything(cluster: RealCluster) -> None:
    await cluster.grow("a", "b", "c")
    await write(cluster, 10)
    for name in ("a", "b", "c"):
        await cluster.stop(name)
        await cluster.restart(name)
        await cluster.settled()
    await write(cluster, 10, prefix="v")
    await cluster.settled()
    terms = {name: replica.status().term for name, replica in cluster.replicas.items()}
    for name in ("a", "b", "c"):
        await cluster.stop(name)
    for name in ("a", "b", "c"):
        replica = await cluster.restart(name)
        assert replica.status().term >= terms[name]
    await cluster.settled()
    assert [len(machine.commands) for machine in cluster.machines.values()] == [20, 20, 20]
    assert len({tuple(machine.commands) for machine in cluster.machines.values()}) == 1


async def test_a_single_peer_shows_its_state_after_a_restart_without_the_others(cluster: RealCluster) -> None:
    await cluster.grow("a", "b", "c")
    await write(cluster, 10)
    await cluster.settled()
    for name in ("a", "b", "c"):
        await cluster.stop(name)
    replica = await cluster.restart("a")
    await until(lambda: len(cluster.machines["a"].commands) == 10)
    status = replica.status()
    assert (status.leader, status.ready, status.quorum.missing) == (None, False, 1)


async def roll_back_founder(cluster: RealCluster, tmp_path: Path) -> Replica:
    """Restart the founder `a` from a copy of its files that was made before `b` and `c` joined."""
    await cluster.grow("a")
    await cluster.stop("a")
    shutil.copytree(tmp_path / "a", tmp_path / "older")
    await cluster.restart("a")
    await cluster.add("b")
    await cluster.add("c")
    await write(cluster, 10)
    await cluster.settled()
    await cluster.stop("a")
    await cluster.leader()
    shutil.rmtree(tmp_path / "a")
    shutil.copytree(tmp_path / "older", tmp_path / "a")
    return await cluster.restart("a")


async def test_a_restored_founder_follows_the_members_that_joined_later(cluster: RealCluster, tmp_path: Path) -> None:
    """The copy knows no other voter, but it must not continue as a cluster of its own."""
    replica = await roll_back_founder(cluster, tmp_path)
    await cluster.settled()
    assert len(cluster.machines["a"].commands) == 10
    assert set(replica.status().quorum.voters) == {"a", "b", "c"}


async def test_a_founder_rolled_back_without_a_trace_leads_no_cluster_of_its_own(
    cluster: RealCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This happens when a virtual machine is rolled back. It begins to lead, then learns that the others are ahead."""
    monkeypatch.setattr(hard_state, "file_identity", lambda descriptor: "the same")
    replica = await roll_back_founder(cluster, tmp_path)
    await until(lambda: replica.failure is not None)
    assert "remove the node" in replica.failure.hint
    assert (await cluster.leader()).name in ("b", "c")


async def test_a_lagging_peer_gets_a_snapshot(tmp_path: Path) -> None:
    cluster = RealCluster(tmp_path, entries_before_snapshot=50)
    try:
        await cluster.grow("a", "b", "c")
        lagging = cluster.followers()[0]
        await cluster.stop(lagging)
        await write(cluster, 500, size=2_000)
        leader = await cluster.leader()
        await until(lambda: leader.node.state.journal.first_index > 100)
        await cluster.restart(lagging)
        await cluster.settled()
        assert cluster.machines[lagging].restores >= 1
        await write(cluster, 10, prefix="v")
        await cluster.settled()
        assert cluster.machines[lagging].commands == cluster.machines[leader.name].commands
        commands = list(cluster.machines[lagging].commands)
        await cluster.stop(lagging)
        await cluster.restart(lagging)  # It starts from its own files, which include the received snapshot.
        assert cluster.machines[lagging].restores == 1
        await cluster.settled()
        assert cluster.machines[lagging].commands == commands
        assert (tmp_path / lagging / "raft" / "log").stat().st_size < 1_000_000
    finally:
        await cluster.close()


@pytest.fixture
def few_files(tmp_path: Path) -> Iterator[Path]:
    """A separate file system that can hold 60 files."""
    options = ["mount", "-t", "tmpfs", "-o", "size=64m,nr_inodes=60", "tmpfs", str(tmp_path)]
    if subprocess.run(options, capture_output=True, check=False).returncode != 0:
        pytest.skip("cannot mount a tmpfs (run as root)")
    yield tmp_path
    subprocess.run(["umount", "-l", str(tmp_path)], check=True)


@pytest.mark.root
async def test_a_peer_without_free_inodes_postpones_its_snapshot(
    few_files: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(snapshots, "RETRY_AFTER_FULL_DISK", 0.05)
    cluster = RealCluster(few_files, entries_before_snapshot=50)
    try:
        single_replica = await cluster.found("a")
        with contextlib.suppress(OSError):
            for number in range(100):
                (few_files / str(number)).touch()
        await write(cluster, 200)
        assert single_replica.failure is None
        assert single_replica.node.state.journal.snapshot is None
        for number in range(5):
            (few_files / str(number)).unlink()
        await write(cluster, 1, prefix="v")
        await until(lambda: single_replica.node.state.journal.first_index > 1)
    finally:
        await cluster.close()


async def test_a_large_backlog_reaches_a_follower_in_bounded_frames(cluster: RealCluster) -> None:
    await cluster.grow("a", "b", "c")
    lagging = cluster.followers()[0]
    await cluster.stop(lagging)
    leader = await cluster.leader()
    for i in range(24):
        await leader.propose(f"big:{i}", b"x" * limits.MAX_COMMAND_BYTES, timeout=10)
    await cluster.restart(lagging)
    await cluster.settled()
    assert len(cluster.machines[lagging].commands) == 24


async def test_a_directory_that_was_used_is_opened_not_founded(cluster: RealCluster) -> None:
    await cluster.grow("a")
    await cluster.stop("a")
    assert Replica.exists(cluster.root / "a")
    with pytest.raises(Conflict):
        Replica.create(cluster.config("a"), RecordingStateMachine())
    with pytest.raises(Conflict):
        Replica.join(cluster.config("a"), RecordingStateMachine(), members={})


async def test_a_write_in_flight_when_the_leader_dies_is_made_once(cluster: RealCluster) -> None:
    await cluster.grow("a", "b", "c")
    leader = await cluster.leader()
    follower = cluster.replicas[cluster.followers()[0]]
    writes = [asyncio.ensure_future(follower.propose(f"f:{i}", b"%d" % i, timeout=10)) for i in range(200)]
    await asyncio.sleep(0)
    await cluster.stop(leader.name)
    outcomes = await asyncio.gather(*writes)
    assert sorted(outcome.result["position"] for outcome in outcomes) == list(range(1, 201))
    await cluster.settled()
    assert all(
        sorted(map(int, machine.commands)) == list(range(200)) for machine in list(cluster.machines.values())[1:]
    )


async def test_a_write_that_may_have_been_committed_has_an_unknown_outcome(cluster: RealCluster) -> None:
    await cluster.grow("a", "b", "c")
    leader = await cluster.leader()
    others = cluster.followers()
    for name in others:
        cluster.replicas[name]._driver.stop()  # The followers stay connected but do not respond.
    # The entry reached the log while the replica was still the leader.
    with pytest.raises(OutcomeUnknown) as caught:
        await leader.propose("maybe", b"x", timeout=1.0)
    assert caught.value.details["request_id"] == "maybe"
    for name in others:
        await cluster.stop(name)
    with pytest.raises(NoQuorum) as refusal:
        await leader.propose("never", b"x", timeout=0.2)
    assert refusal.value.details["missing"] == 1


async def test_a_leader_whose_followers_are_gone_takes_no_write(cluster: RealCluster) -> None:
    await cluster.grow("a", "b", "c")
    leader = await cluster.leader()
    for name in cluster.followers():
        await cluster.stop(name)
    last = leader.status().last_index
    with pytest.raises(NoQuorum) as refusal:
        await leader.propose("never", b"x", timeout=0.5)
    assert refusal.value.details["missing"] == 1
    assert leader.status().last_index == last


async def test_a_port_in_use_is_named(cluster: RealCluster) -> None:
    await cluster.found("a")
    config = dataclasses.replace(cluster.config("b"), listen=cluster.addresses["a"])
    replica = Replica.create(config, RecordingStateMachine(), rng=random.Random(1))
    with pytest.raises(HostEnvironmentError, match=cluster.addresses["a"]):
        await replica.start()
    await replica.close()


async def test_a_silent_connection_is_dropped(cluster: RealCluster) -> None:
    await cluster.grow("a", "b", "c")
    leader = await cluster.leader()
    transport = leader.network
    name = cluster.followers()[0]
    connection = transport.connections[name]
    connection._transport.pause_reading()
    await until(lambda: connection.closed.is_set())
    await cluster.settled()
    await until(lambda: transport.connections.get(name) not in (None, connection))


async def test_a_peer_that_does_not_read_loses_its_connection(cluster: RealCluster) -> None:
    await cluster.grow("a", "b")
    leader = await cluster.leader()
    (name,) = cluster.followers()
    follower = cluster.replicas[name]
    follower.network.connections[leader.name]._transport.pause_reading()
    connection = leader.network.connections[name]
    sent = 0
    while leader.network.send(name, {"type": "application", "body": {"x": b"x" * 1_000_000}}):
        sent += 1
        assert sent < 100
    assert not leader.send(name, {"x": 1})
    await until(lambda: connection.closed.is_set())
    await cluster.settled()


async def test_a_broken_disk_stops_the_replica_and_says_so(
    cluster: RealCluster, caplog: pytest.LogCaptureFixture
) -> None:
    await cluster.grow("a", "b", "c")
    leader = await cluster.leader()

    def fail(write: object) -> None:
        raise OSError(5, "Input/output error")

    leader.node.state.journal._write = fail  # type: ignore[method-assign]
    with pytest.raises((NoQuorum, OutcomeUnknown)):
        await leader.propose("w:1", b"x")
    await leader.stopped.wait()
    assert isinstance(leader.failure, HostEnvironmentError)
    assert "Input/output error" in str(leader.failure)
    assert "the replica stops: [Errno 5] Input/output error" in caplog.text
    assert "Traceback" not in caplog.text
    assert leader.status().leader is None
    with pytest.raises(NoQuorum, match="stopped"):
        await leader.propose("w:2", b"x")
    cluster.replicas.pop(leader.name)
    await leader.close()
    await write(cluster, 5)


async def test_a_state_machine_that_raises_stops_the_replica(cluster: RealCluster) -> None:
    replica = await cluster.found("a")

    def broken(entry: CommittedEntry) -> object:
        raise RuntimeError("a defect")

    cluster.machines["a"].apply = broken  # type: ignore[method-assign]
    with pytest.raises((NoQuorum, OutcomeUnknown)):
        await replica.propose("w:1", b"x")
    await replica.stopped.wait()
    assert str(replica.failure) == "a defect"


async def test_a_snapshot_that_the_state_machine_rejects_is_refused(tmp_path: Path) -> None:
    cluster = RealCluster(tmp_path, entries_before_snapshot=20)
    try:
        await cluster.grow("a")
        await write(cluster, 100)
        replica = cluster.replicas["a"]
        await until(lambda: replica.node.state.journal.snapshot_path.exists())
        await cluster.stop("a")

        class RejectingStateMachine(RecordingStateMachine):
            def restore(self, data: bytes) -> None:
                raise ValueError("of a newer version")

        with pytest.raises(DataCorrupt, match=r"snapshot is damaged: .*newer version"):
            Replica.open(cluster.config("a"), RejectingStateMachine())
    finally:
        await cluster.close()


async def test_closing_fails_all_pending_requests(cluster: RealCluster) -> None:
    await cluster.grow("a", "b", "c")
    for name in cluster.followers():
        await cluster.stop(name)
    (survivor,) = cluster.replicas.values()
    await until(lambda: survivor.status().leader is None)
    waiting = [
        asyncio.ensure_future(survivor.propose("w:1", b"x", timeout=30)),
        asyncio.ensure_future(survivor.read_barrier(timeout=30)),
    ]
    await asyncio.sleep(0)
    await cluster.stop(survivor.name)
    for future in waiting:
        with pytest.raises(NoQuorum):
            await future
    with pytest.raises(NoQuorum):
        await survivor.propose("w:2", b"x")
    assert not survivor.send(survivor.name, {})


async def test_a_message_that_is_too_large_is_not_sent(cluster: RealCluster) -> None:
    await cluster.grow("a", "b")
    leader = await cluster.leader()
    (name,) = cluster.followers()
    assert not leader.send(name, {"x": b"x" * MAX_RAFT_FRAME_BYTES})
    assert leader.send(name, {"x": b"x" * 100_000})
    assert leader.status().quorum.reachable == ("a", "b")


WRITER = """
import asyncio, pathlib, sys
sys.path.insert(0, sys.argv[2])
from tests.support.consensus.replica_cluster import RealCluster

async def main():
    cluster = RealCluster(pathlib.Path(sys.argv[1]), entries_before_snapshot=200)
    cluster.addresses["a"] = "127.0.0.1:0"
    replica = await cluster.found("a")
    for i in range(1_000_000):
        await replica.propose(f"w:{i}", b"%d" % i, timeout=10)
        print(i, flush=True)

asyncio.run(main())
"""


async def test_sigkill_loses_nothing_that_was_acknowledged(cluster: RealCluster) -> None:
    for round_number in range(3):
        root = cluster.root / str(round_number)
        writer = await asyncio.create_subprocess_exec(
            sys.executable, "-c", WRITER, str(root), str(Path(__file__).parents[3]), stdout=asyncio.subprocess.PIPE
        )
        assert writer.stdout is not None
        for _ in range(300 + 77 * round_number):
            acknowledged = int(await writer.stdout.readline())
        writer.kill()
        rest = (await writer.stdout.read()).split(b"\n")[:-1]
        acknowledged = int(rest[-1]) if rest else acknowledged
        await writer.wait()
        restarted = RealCluster(root)
        await restarted.restart("a")
        await restarted.leader()
        assert restarted.machines["a"].commands[: acknowledged + 1] == [str(i) for i in range(acknowledged + 1)]
        await restarted.close()


async def test_a_handler_that_raises_affects_neither_other_handlers_nor_the_replica(cluster: RealCluster) -> None:
    await cluster.grow("a", "b")
    leader = await cluster.leader()
    senders: list[str] = []

    def broken(sender: str, message: object) -> None:
        raise RuntimeError("broken")

    leader.on_message(broken)
    leader.on_message(lambda sender, message: senders.append(sender))
    assert cluster.replicas[cluster.followers()[0]].send(leader.name, {"x": 1})
    await until(lambda: bool(senders))
    assert leader.failure is None


async def test_a_late_read_index_reply_is_ignored(cluster: RealCluster) -> None:
    await cluster.grow("a", "b")
    leader = await cluster.leader()
    (name,) = cluster.followers()
    follower = cluster.replicas[name]
    before = f"{name}:{follower.config.incarnation - 1}:1"
    leader.network.send(name, {"type": "read_index_reply", "id": before, "index": 1})
    index = (await leader.propose("w:1", b"x")).index
    assert await follower.read_barrier(timeout=5) >= index


@pytest.mark.parametrize(("factor", "stays_open"), [(1, False), (4, True)])
async def test_a_silent_connection_gets_more_time_after_repeated_elections(
    cluster: RealCluster, factor: int, stays_open: bool
) -> None:
    await cluster.grow("a", "b")
    replica = cluster.replicas["b"]
    replica.node.election_backoff._set_factor(factor)
    connection = replica.network.connections["a"]
    assert connection._transport is not None
    connection._transport.pause_reading()
    await asyncio.sleep(2 * replica.network.idle_timeout)
    assert connection.is_closing is not stays_open
