"""Tests of the comparison of states: it finds every peer that differs, and no other."""

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftchaos.client.messages.cluster import StateDifference
from raftchaos.cluster.state.dedup import ResultCache
from raftchaos.cluster.state_machine import snapshot
from raftchaos.cluster.state_machine.commands import Halt, Resume, encode
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.system.clock import SystemClock
from raftchaos.node.agent.state_comparison import (
    IDLE_SECONDS,
    ROUND_SECONDS,
    StateComparison,
    StateHashRequest,
    find_difference,
)
from raftchaos.node.context import PeerContext
from raftchaos.node.log_clock import LogClock
from raftchaos.raft.replica import Replica
from raftchaos.raft.replicated_log import CommittedEntry, ReplicatedLog
from tests.support.agent.lease_cluster import LeaseCluster, peer_context
from tests.support.consensus.replica_cluster import RealCluster
from tests.support.virtual_time import run_virtually
from tests.support.waiting import connections_finish_closing, until

C_DIFFERS = StateDifference(5, nodes=("c",), majority=("a", "b"))
NO_MAJORITY = StateDifference(5, nodes=("a", "c"), majority=())


@pytest.mark.parametrize(
    ("hashes", "previous", "expected"),
    [
        pytest.param({"a": "x", "b": "x", "c": "x", "o": "x"}, None, None, id="all agree"),
        pytest.param({"a": "x"}, None, None, id="silence is no difference"),
        pytest.param({"a": "x", "b": "x", "removed": "y"}, None, None, id="only members count"),
        pytest.param({"a": "y", "b": "x", "c": "x"}, None, StateDifference(9, ("a",), ("b", "c")), id="one differs"),
        pytest.param(
            {"a": "x", "b": "x", "c": "y", "o": "y", "p": "y"},
            None,
            StateDifference(9, ("c", "o", "p"), ("a", "b")),
            id="observers do not outvote voters",
        ),
        pytest.param({"a": "x", "c": "y"}, None, StateDifference(9, ("a", "c"), ()), id="no majority"),
        pytest.param({"a": "x", "b": "x", "c": "y"}, C_DIFFERS, C_DIFFERS, id="the first index is kept"),
        pytest.param({"a": "x", "b": "x"}, C_DIFFERS, C_DIFFERS, id="a silent node stays listed"),
        pytest.param({"a": "x", "c": "y"}, C_DIFFERS, C_DIFFERS, id="a lost majority blames no other node"),
        pytest.param({"c": "y"}, C_DIFFERS, C_DIFFERS, id="a node does not clear itself"),
        pytest.param({"a": "x", "c": "x"}, C_DIFFERS, None, id="it agrees again"),
        pytest.param({"a": "x", "b": "x"}, replace(C_DIFFERS, nodes=("removed",)), None, id="it was removed"),
        pytest.param({"a": "x", "b": "x", "c": "y"}, NO_MAJORITY, C_DIFFERS, id="the third voter decides"),
        pytest.param({"a": "x"}, NO_MAJORITY, NO_MAJORITY, id="silence settles no difference"),
        pytest.param({"a": "x"}, replace(NO_MAJORITY, nodes=("a", "removed")), None, id="its rival was removed"),
    ],
)
def test_the_nodes_outside_the_majority_of_voters_differ(
    hashes: dict[str, str], previous: StateDifference | None, expected: StateDifference | None
) -> None:
    assert find_difference(9, hashes, voters="abc", observers="op", previous=previous) == expected


def corrupt(machine: ReplicatedState) -> None:
    """Change a field of the state that no command of these tests overwrites."""
    machine.state = replace(machine.state, notices_dropped=1)


_NUMBERS = itertools.count()


async def change_state(log: ReplicatedLog) -> None:
    """Write two entries, each of which changes the state."""
    halt_id = f"halt-{next(_NUMBERS)}"
    await log.propose(halt_id, encode(Halt(halt_id, "", "a")))
    await log.propose(f"resume-{halt_id}", encode(Resume([halt_id])))


# ---- The state at an index


def halt_entry(index: int) -> CommittedEntry:
    return CommittedEntry(index, 1, f"request-{index}", 0, encode(Halt(f"halt-{index}", "", "a")))


def test_the_state_at_an_index_is_kept_while_later_entries_are_applied() -> None:
    machine = ReplicatedState()
    machine.keep_state_at(4)  # This entry is one of Raft's own, which the state machine does not see.
    for index in (2, 3, 5):
        machine.apply(halt_entry(index))
    assert machine.kept_state is not None
    assert list(machine.kept_state.halts) == ["halt-2", "halt-3"]
    machine.keep_state_at(4)
    assert machine.kept_state is None


@pytest.mark.parametrize(("index", "is_known"), [(2, False), (3, True)])
def test_a_snapshot_gives_the_state_at_no_earlier_index(index: int, is_known: bool) -> None:
    leader = ReplicatedState()
    leader.apply(halt_entry(3))
    follower = ReplicatedState()
    follower.keep_state_at(index)
    follower.restore(leader.snapshot())
    assert follower.kept_state == (leader.state if is_known else None)


# ---- Rounds, in virtual time


class ComparingCluster(LeaseCluster):
    """The voters a, b and c, in which a leads."""

    def __init__(self) -> None:
        super().__init__("a", "b", "c")
        self.peers = {name: peer_context(log) for name, log in self.logs.items()}
        self.comparisons = {name: StateComparison(peer) for name, peer in self.peers.items()}
        self.elect("a")

    def differences(self) -> set[StateDifference | None]:
        return {comparison.difference for comparison in self.comparisons.values()}

    def sent_by(self, name: str) -> list[str]:
        return [message["type"] for _, message in self.logs[name].sent]


def run_scenario(scenario: Callable[[ComparingCluster], Awaitable[None]]) -> None:
    async def main() -> None:
        cluster = ComparingCluster()
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(comparison.run()) for comparison in cluster.comparisons.values()]
            await change_state(cluster.logs["a"])
            await asyncio.sleep(3 * ROUND_SECONDS)
            assert cluster.differences() == {None}
            await scenario(cluster)
            for task in tasks:
                task.cancel()

    run_virtually(main)


@pytest.mark.parametrize(("name", "majority"), [("a", ("b", "c")), ("c", ("a", "b"))])
def test_all_peers_of_a_resting_cluster_learn_which_one_differs(name: str, majority: tuple[str, ...]) -> None:
    async def scenario(cluster: ComparingCluster) -> None:
        corrupt(cluster.logs[name].machine)
        await asyncio.sleep(IDLE_SECONDS + ROUND_SECONDS)
        assert cluster.differences() == {StateDifference(len(cluster.log), (name,), majority)}

    run_scenario(scenario)


def test_a_resting_follower_sends_one_message_a_minute() -> None:
    async def scenario(cluster: ComparingCluster) -> None:
        cluster.logs["b"].sent.clear()
        await asyncio.sleep(10 * (IDLE_SECONDS + ROUND_SECONDS))
        assert cluster.sent_by("b") == ["StateHashResponse"] * 10

    run_scenario(scenario)


def test_a_new_leader_remembers_a_node_that_differs_and_is_down() -> None:
    async def scenario(cluster: ComparingCluster) -> None:
        corrupt(cluster.logs["a"].machine)
        await change_state(cluster.logs["a"])
        await asyncio.sleep(3 * ROUND_SECONDS)
        (difference,) = cluster.differences()
        assert difference is not None
        cluster.isolate("a")
        cluster.elect("b")
        await asyncio.sleep(3 * ROUND_SECONDS)
        assert "StateComparisonResult" in cluster.sent_by("b")
        assert cluster.differences() == {difference}

    run_scenario(scenario)


def test_a_peer_that_lags_does_not_differ() -> None:
    async def scenario(cluster: ComparingCluster) -> None:
        cluster.logs["c"].stop_applying()
        await change_state(cluster.logs["a"])
        await asyncio.sleep(3 * ROUND_SECONDS)
        assert cluster.differences() == {None}

    run_scenario(scenario)


def test_a_peer_does_not_answer_a_leader_of_another_release() -> None:
    async def scenario(cluster: ComparingCluster) -> None:
        cluster.logs["b"].sent.clear()
        cluster.peers["a"].bus.send("b", StateHashRequest(len(cluster.log), "99.0.0"))
        await asyncio.sleep(ROUND_SECONDS)
        assert cluster.sent_by("b") == []

    run_scenario(scenario)


def test_a_reworded_result_of_an_earlier_request_is_no_difference() -> None:
    async def scenario(cluster: ComparingCluster) -> None:
        machine = cluster.logs["c"].machine
        requests = ResultCache()
        requests.remember("earlier", {"ok": False, "error": "in the words of an earlier release"})
        machine.restore(snapshot.pack(snapshot.unpack(machine.snapshot())._replace(requests=requests)))
        cluster.logs["c"].sent.clear()
        await asyncio.sleep(IDLE_SECONDS + ROUND_SECONDS)
        assert cluster.sent_by("c") == ["StateHashResponse"]
        assert cluster.differences() == {None}

    run_scenario(scenario)


# ---- A busy cluster of real replicas


class BusyCluster(RealCluster):
    """Real replicas that take frequent snapshots, and compare their states many times a second."""

    def __init__(self, root: Path, group: asyncio.TaskGroup) -> None:
        super().__init__(root, entries_before_snapshot=50)
        self.states: dict[str, ReplicatedState] = {}
        self.comparisons: dict[str, StateComparison] = {}
        self.tasks: list[asyncio.Task[None]] = []
        self._group = group

    async def launch(self, name: str, open_replica: Callable[..., Replica], **options: object) -> Replica:
        machine = self.states[name] = ReplicatedState()
        replica = open_replica(self.config(name), machine, **options)
        peer = PeerContext(name, 1, name, log=replica, machine=machine, clock=LogClock(SystemClock(), machine))
        self.comparisons[name] = StateComparison(peer, round_seconds=0.05)
        self.tasks.append(self._group.create_task(self.comparisons[name].run()))
        return await self._start(name, replica)

    def keep_writing(self, log: ReplicatedLog) -> None:
        async def write_forever() -> None:
            while True:
                await change_state(log)

        self.tasks += [self._group.create_task(write_forever()) for _ in range(4)]


@contextlib.asynccontextmanager
async def busy_cluster(root: Path) -> AsyncIterator[BusyCluster]:
    """Start the voters a, b and c and the observer o, while a writes without a pause."""
    async with connections_finish_closing(), asyncio.TaskGroup() as group:
        cluster = BusyCluster(root, group)
        try:
            await cluster.launch("a", Replica.create)
            founder = await cluster.leader()
            changes = founder.membership_changes
            for name, add in (("b", changes.add_voter), ("c", changes.add_voter), ("o", changes.add_observer)):
                await cluster.launch(name, Replica.join, members=founder.members)
                await add(name, cluster.address(name), timeout=5)
            cluster.keep_writing(founder)
            yield cluster
        finally:
            for task in cluster.tasks:
                task.cancel()
            await cluster.close()


@pytest.mark.simulation
async def test_a_busy_cluster_finds_only_the_peer_that_differs_despite_snapshots_and_a_restart(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with busy_cluster(tmp_path) as cluster:

        async def wait_for_entries(count: int) -> None:
            index = cluster.states["a"].applied_index + count
            await until(lambda: all(cluster.states[name].applied_index > index for name in cluster.replicas))

        await wait_for_entries(100)
        await cluster.stop("c")
        await wait_for_entries(200)  # The leader no longer has the entries that c lacks.
        await cluster.launch("c", Replica.open)
        await wait_for_entries(200)
        assert not [record for record in caplog.records if record.name.endswith("state_comparison")]

        def all_know_that_the_observer_differs() -> bool:
            corrupt(cluster.states["o"])  # A snapshot from the leader may have repaired it.
            differences = [comparison.difference for comparison in cluster.comparisons.values()]
            return all(difference is not None and difference.nodes == ("o",) for difference in differences)

        await until(all_know_that_the_observer_differs)
