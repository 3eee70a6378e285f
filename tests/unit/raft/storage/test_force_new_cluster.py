"""Tests of forcing a new cluster from a single survivor, and of founding one from a saved state."""

import dataclasses
import shutil
from pathlib import Path

import pytest

from raftchaos.common.errors import DataCorrupt, NoQuorum, Refused
from raftchaos.raft.replica import Replica
from raftchaos.raft.storage import bootstrap
from raftchaos.raft.storage.force_new_cluster import force_new_cluster, summarize_log
from tests.support.consensus.replica_cluster import RealCluster, RecordingStateMachine, write
from tests.support.waiting import until


async def stopped_cluster(tmp_path: Path, **options: object) -> tuple[RealCluster, list[str]]:
    """Return a cluster of three stopped peers, and the commands that they have applied."""
    cluster = RealCluster(tmp_path, **options)
    await cluster.grow("a", "b", "c")
    await write(cluster, 30)
    await cluster.settled()
    commands = list(cluster.machines["b"].commands)
    for name in ("a", "b", "c"):
        await cluster.stop(name)
    return cluster, commands


async def start_alone(cluster: RealCluster, name: str, cluster_id: str) -> Replica:
    """Start the peer `name` as the only member of the cluster `cluster_id`."""
    config = dataclasses.replace(cluster.config(name), cluster_id=cluster_id)
    machine = cluster.machines[name] = RecordingStateMachine()
    replica = cluster.replicas[name] = Replica.open(config, machine)
    await replica.start()
    await until(lambda: replica.status().leader_ready)
    return replica


@pytest.mark.parametrize("entries_before_snapshot", [20_000, 8])
async def test_a_survivor_continues_with_its_whole_log(tmp_path: Path, entries_before_snapshot: int) -> None:
    cluster, commands = await stopped_cluster(tmp_path, entries_before_snapshot=entries_before_snapshot)
    summary = summarize_log(tmp_path / "b", name="b")
    assert (summary.cluster_id, sorted(summary.members)) == ("test-cluster", ["a", "b", "c"])
    assert summary.commit_index <= summary.last_index
    force_new_cluster(tmp_path / "b", name="b", cluster_id="second")
    replica = await start_alone(cluster, "b", "second")
    assert replica.members == {"b": cluster.addresses["b"]}
    await replica.propose("after", b"after", timeout=5)
    assert cluster.machines["b"].commands == [*commands, "after"]
    assert replica.status().commit_index > summary.last_index
    await cluster.close()


async def test_old_members_are_refused_and_new_ones_join(tmp_path: Path) -> None:
    cluster, commands = await stopped_cluster(tmp_path)
    force_new_cluster(tmp_path / "b", name="b", cluster_id="second")
    replica = await start_alone(cluster, "b", "second")
    await cluster.restart("a")
    await cluster.restart("c")
    await until(lambda: cluster.replicas["a"].status().quorum.has_quorum)
    assert replica.status().quorum.voters == ("b",)
    assert "b" not in cluster.replicas["a"].status().quorum.reachable
    config = dataclasses.replace(cluster.config("d"), cluster_id="second")
    machine = RecordingStateMachine()
    cluster.replicas["d"] = Replica.join(config, machine, members=replica.members)
    await cluster.replicas["d"].start()
    await replica.membership_changes.add_voter("d", cluster.addresses["d"], timeout=5)
    await until(lambda: machine.commands == commands)
    await cluster.close()


async def test_forcing_a_new_cluster_can_be_repeated_after_a_kill(tmp_path: Path) -> None:
    cluster, commands = await stopped_cluster(tmp_path)
    # The process is killed before it writes the identity.
    force_new_cluster(tmp_path / "b", name="b", cluster_id="forgotten")
    with pytest.raises(DataCorrupt, match="forgotten"):
        await cluster.restart("b")
    force_new_cluster(tmp_path / "b", name="b", cluster_id="second")
    await start_alone(cluster, "b", "second")
    assert cluster.machines["b"].commands == commands
    await cluster.close()


async def test_a_restored_majority_continues_only_as_a_new_cluster(tmp_path: Path) -> None:
    cluster, commands = await stopped_cluster(tmp_path / "original")
    cluster.root = shutil.copytree(tmp_path / "original", tmp_path / "restored")
    for name in ("a", "b", "c"):
        await cluster.restart(name)
    await until(lambda: len(cluster.replicas["b"].status().quorum.recovering) == 3)
    with pytest.raises(NoQuorum) as refusal:
        await cluster.replicas["b"].propose("refused", b"refused", timeout=0.1)
    assert refusal.value.hint.command == "raftchaos node force-new-cluster"
    await cluster.close()
    force_new_cluster(cluster.root / "b", name="b", cluster_id="second")
    await start_alone(cluster, "b", "second")
    assert cluster.machines["b"].commands == commands
    await cluster.close()


async def test_a_peer_that_was_never_admitted_cannot_be_the_survivor(tmp_path: Path) -> None:
    bootstrap.create_joiner(tmp_path / "d", cluster_id="x", name="d", peers={"a": "a:1", "d": "d:1"})
    with pytest.raises(Refused, match="never became a member"):
        summarize_log(tmp_path / "d", name="d")


@pytest.mark.parametrize("index", [0, 2, 900])
async def test_a_cluster_that_begins_with_a_saved_state(tmp_path: Path, index: int) -> None:
    cluster = RealCluster(tmp_path)
    saved = RecordingStateMachine()
    saved.commands = ["one", "two"]
    saved.results = {"1": 1, "2": 2}
    config = cluster.config("a")
    bootstrap.create_from_state(
        config.data_dir,
        cluster_id="test-cluster",
        name="a",
        address=config.advertise,
        state=saved.snapshot(),
        index=index,
    )
    replica = await cluster.restart("a")
    outcome = await replica.propose("3", b"three", timeout=5)
    assert outcome.index > index
    assert cluster.machines["a"].commands == ["one", "two", "three"]
    await cluster.add("b")
    await cluster.settled()
    assert cluster.machines["b"].commands == ["one", "two", "three"]
    await cluster.close()
