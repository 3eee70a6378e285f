"""Tests of flow control: what and how much a leader sends to voters, observers and removed peers."""

from collections.abc import Callable

import pytest

from raftchaos.common import limits
from raftchaos.raft.protocol import flow_control
from raftchaos.raft.protocol import leader as leader_module
from raftchaos.raft.pysyncobj_adapter import BATCH_BYTES, SNAPSHOT_CHUNK_BYTES
from tests.support.consensus.virtual_cluster import VirtualCluster, acknowledgment, command_entry

MakeCluster = Callable[..., VirtualCluster]


def entries_sent_to(cluster: VirtualCluster, name: str) -> list[int]:
    assert cluster.traffic is not None
    messages = [message for _, recipient, message in cluster.traffic if recipient == name]
    return [index for message in messages for _, index, _ in message.get("entries", ())]


def test_an_entry_in_flight_is_not_sent_again(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("abc")
    cluster.start("abc")
    leader = cluster.elect("a")
    cluster.latency = lambda: 0.02
    cluster.traffic = []
    for number in range(50):
        assert leader.node.append_command(str(number), b"")
        cluster.run(0.003)
    cluster.run_until(lambda: len(cluster["b"].applied) == 50)
    assert entries_sent_to(cluster, "b") == list(range(6, 56))


def test_several_rejections_of_one_attempt_cause_one_retransmission(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("abc")
    cluster.start("abc")
    leader = cluster.elect("a")
    cluster.disconnect("a", "c")
    cluster.write("missed")
    cluster.latency = lambda: 0.02
    cluster.traffic = []
    cluster.heal()
    for number in range(10):
        assert leader.node.append_command(str(number), b"")
        cluster.run(0.003)
    cluster.run_until(lambda: len(cluster["c"].applied) == 11)
    assert entries_sent_to(cluster, "c").count(6) == 1


def test_a_follower_that_does_not_acknowledge_gets_a_bounded_amount(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("abc")
    cluster.start("abc")
    cluster.elect("a")
    cluster["c"].journal.stalled = True
    cluster.write(*map(str, range(40)), size=100_000)
    cluster.run(2)
    assert cluster["c"].journal.bytes_since_snapshot < flow_control.WINDOW_BYTES + BATCH_BYTES
    assert cluster.leaders == {1: "a"}
    cluster["c"].journal.stalled = False
    cluster.run_until(lambda: len(cluster["c"].applied) == 40, timeout=0.2)


def test_the_largest_command_is_not_split(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("ab")
    cluster.start("ab")
    cluster.elect("a")
    cluster.write("\U0001f600" * limits.MAX_REQUEST_ID_LENGTH, size=limits.MAX_COMMAND_BYTES)


def test_a_leader_accepts_a_bounded_number_of_uncommitted_entries(make_cluster: MakeCluster) -> None:
    leader = make_cluster("abc").elect_by_hand("a")
    leader.receive("b", acknowledgment(1, 5))
    accepted = sum(leader.node.append_command(str(number), b"") for number in range(5_000))
    assert accepted == leader_module.MAX_UNCOMMITTED_ENTRIES


def test_a_long_diverged_tail_is_replaced_in_one_round_trip(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("abc")
    for name, term in (("a", 2), ("b", 2), ("c", 1)):
        cluster.disks[name].term = term
        cluster.disks[name].entries += [command_entry(f"{term}:{index}", index, term) for index in range(5, 2_005)]
    cluster.start("abc")
    cluster.elect("a")
    cluster.run_until(lambda: cluster["c"].applied == cluster["a"].applied, timeout=0.01)


def test_lagging_followers_get_the_snapshot_in_chunks_and_a_few_at_a_time(make_cluster: MakeCluster) -> None:
    observers = "stuvwxyz"
    cluster = make_cluster("a", observers, entries_before_snapshot=20)
    cluster.start("a")
    cluster.write(*(f"{number:0250}" for number in range(1_200)))
    cluster.traffic = []
    cluster.sync_delay = lambda: 0.05
    cluster.start(observers)
    cluster.run(0.04)
    chunks = [
        (recipient, message["serialized"]) for _, recipient, message in cluster.traffic if "serialized" in message
    ]
    assert len({recipient for recipient, _ in chunks}) == flow_control.CONCURRENT_SNAPSHOTS
    assert max(len(data) for _, (data, _, _) in chunks) == SNAPSHOT_CHUNK_BYTES
    cluster.run_until(lambda: all(cluster[name].applied == cluster["a"].applied for name in observers))
    assert [cluster[name].snapshots_installed for name in observers] == [1] * len(observers)


def test_a_follower_that_lags_a_little_needs_no_snapshot(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("abc", entries_before_snapshot=20)
    cluster.start("abc")
    cluster.elect("a")
    cluster.write(*map(str, range(12)))
    cluster.run(0.1)
    cluster.isolate("c")
    cluster.write(*map(str, range(12, 20)))
    assert cluster["a"].journal.snapshot_index > cluster["c"].journal.last_index
    cluster.heal()
    cluster.run_until(lambda: len(cluster["c"].applied) == 20)
    assert cluster["c"].snapshots_installed == 0


def test_all_observers_together_get_a_bounded_number_of_messages(
    make_cluster: MakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raftchaos.raft.protocol.flow_control.MAX_OBSERVER_MESSAGE_RATE", 100)
    cluster = make_cluster("ab", "vwxyz")
    cluster.start("abvwxyz")
    cluster.elect("a")
    cluster.traffic = []
    started_at = cluster.time
    cluster.write(*map(str, range(500)))
    to_observers = sum(recipient in "vwxyz" for _, recipient, _ in cluster.traffic)
    assert to_observers <= 100 * (cluster.time - started_at) + 5
    cluster.run_until(lambda: len(cluster["z"].applied) == 500, timeout=0.06)


def test_observers_make_no_majority(make_cluster: MakeCluster) -> None:
    leader = make_cluster("abc", "xy").elect_by_hand("a")
    for observer in "xy":
        leader.receive(observer, acknowledgment(1, leader.journal.last_index))
    assert not leader.state.leader_ready


@pytest.mark.parametrize("name", ["c", "x"])
def test_a_removed_peer_learns_of_its_removal_and_is_then_disconnected(make_cluster: MakeCluster, name: str) -> None:
    cluster = make_cluster("abc", "x")
    cluster.start("abcx")
    leader = cluster.elect("a")
    leader.node.leader.change_members(leader.state.configuration.removal_of(name))
    cluster.run_until(lambda: name not in leader.addresses, timeout=0.5)
    assert cluster[name].node.peer_tracker.removal_committed
    cluster.run(3)
    assert cluster.leaders == {1: "a"}


def test_a_reused_name_starts_without_the_progress_of_the_removed_peer(make_cluster: MakeCluster) -> None:
    leader = make_cluster("abc").elect_by_hand("a")
    leader.receive("c", acknowledgment(1, 5))
    leader.node.leader.change_members(leader.state.configuration.removal_of("c"))
    leader.tick()
    assert leader.node.flow_control.match_index("c") == 5
    leader.node.peer_tracker.add_learner("c", "c:2")
    assert leader.node.flow_control.match_index("c") == 0


def test_a_follower_has_to_acknowledge_again_on_a_new_connection(make_cluster: MakeCluster) -> None:
    leader = make_cluster("abcde").elect_by_hand("a")
    leader.receive("b", acknowledgment(1, 7))
    leader.node.on_disconnected("b")
    leader.node.on_connected("b")
    leader.receive("c", acknowledgment(1, 7))
    assert not leader.state.leader_ready


def test_an_observer_with_the_whole_log_gets_few_heartbeats_and_keeps_its_leader(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("ab", "x")
    cluster.start("abx")
    cluster.elect("a")
    cluster.run(60)
    cluster.traffic = []
    assert not cluster.run(120, until=lambda: cluster["x"].state.leader is None)
    assert 3 <= sum(recipient == "x" for _, recipient, _ in cluster.traffic) <= 5
    cluster.write("w")
    cluster.run_until(lambda: cluster["x"].applied, timeout=0.05)


def test_an_observer_learns_at_once_that_its_leader_has_stepped_down(make_cluster: MakeCluster) -> None:
    cluster = make_cluster("ab", "x")
    cluster.start("abx")
    leader = cluster.elect("a")
    cluster.run(60)
    cluster.crash("b")
    cluster.run_until(lambda: not leader.state.is_leader)
    cluster.run_until(lambda: cluster["x"].state.leader is None, timeout=0.05)


@pytest.mark.parametrize("is_alive", [True, False])
def test_an_observer_has_to_answer_again_before_it_is_promoted(make_cluster: MakeCluster, is_alive: bool) -> None:
    cluster = make_cluster("ab", "x")
    cluster.start("abx")
    leader = cluster.elect("a")
    cluster.run(5)
    if not is_alive:
        cluster["x"].paused_until = cluster.time + 60
    leader.node.peer_tracker.add_learner("x", leader.state.configuration.observers["x"])
    cluster.run(0.05)
    assert (leader.node.flow_control.match_index("x") == leader.commit_index) is is_alive
