"""The change of pace in simulated clusters, under all checks of the simulation."""

from collections.abc import Iterator

import pytest

from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.common import limits
from raftchaos.raft.protocol.state import RESTING_HEARTBEAT_DELAY
from tests.simulation.cluster import Cluster
from tests.simulation.hosts import Hosts
from tests.simulation.peer import PeerProcess
from tests.simulation.world import World

VOTERS = ["n1", "n2", "n3"]
PHASES = (0.0, 0.3, 0.6, 0.9)
"""The seconds from the beginning of a rest to a failure, which spread over one interval between heartbeats."""
MAX_FAILOVER_SECONDS = 3.0


@pytest.fixture
def hosts(request: pytest.FixtureRequest) -> Iterator[Hosts]:
    """Three voters that have just begun to rest."""
    with Cluster(World(request.node.name), 3) as cluster:
        cluster.restart_after = None
        hosts = Hosts(cluster)
        hosts.until(lambda: resting_voters(hosts) == VOTERS)
        yield hosts
        assert not cluster.world.violations


def resting_voters(hosts: Hosts) -> list[str]:
    return sorted(peer.name for peer in hosts.cluster.peers() if peer.replica.node.state.is_resting)


def has_new_leader(hosts: Hosts) -> bool:
    return any(hosts.peer(name).leader.acting for name in ("n2", "n3"))


def test_an_idle_cluster_stays_at_rest(hosts: Hosts) -> None:
    state = hosts.state
    world = hosts.cluster.world
    assert not world.run(world.now + 3 * limits.RESTING_FAILURE_TIMEOUT, lambda: resting_voters(hosts) != VOTERS)
    assert hosts.state is state
    for peer in hosts.cluster.peers():
        assert peer.replica.timeout_factor == 1
        assert peer.machine.boot() - peer.lease_renewer.lease.confirmed_at < 2 * limits.RESTING_PING_INTERVAL


def test_all_voters_are_awake_from_before_the_first_fault_until_the_task_has_ended(hosts: Hosts) -> None:
    hosts.inject(hosts["n2"])
    assert not resting_voters(hosts)
    hosts.advance(10)
    assert not resting_voters(hosts)
    assert all(peer.lease_renewer.has_lease() for peer in hosts.cluster.peers())
    hosts.actions.do("cancel", "t1")
    hosts.until(lambda: resting_voters(hosts) == VOTERS)


def test_no_lease_looks_overdue_when_a_task_has_ended(hosts: Hosts) -> None:
    def has_old_lease() -> bool:
        ages = (peer.lease_renewer.lease.age(peer.machine.boot()) for peer in hosts.cluster.peers())
        return any(age is not None and age > 2 * limits.PING_INTERVAL for age in ages)

    hosts.inject(hosts["n2"])
    hosts.actions.do("cancel", "t1")
    world = hosts.cluster.world
    assert not world.run(world.now + 3 * limits.RESTING_PING_INTERVAL, has_old_lease)
    assert resting_voters(hosts) == VOTERS


def test_a_lease_without_a_task_keeps_the_voters_awake(hosts: Hosts) -> None:
    """A peer that serves the toxiproxy API holds one."""
    observer = hosts.peer(hosts.join(observer=True).name)
    hosts.until(lambda: resting_voters(hosts) == VOTERS)
    observer.run(keep_awake(observer))
    hosts.until(observer.lease_renewer.has_lease)
    hosts.advance(10)
    assert not resting_voters(hosts)
    epoch = observer.lease_renewer.lease.epoch
    hosts.actions.do("partition", "n1 | n2 n3 n4")
    hosts.advance(2 * limits.LEASE_SECONDS)
    assert (observer.lease_renewer.has_lease(), observer.lease_renewer.lease.epoch) == (True, epoch)


async def keep_awake(peer: PeerProcess) -> None:
    peer.activity.may_rest = False
    peer.activity.report_health(is_healthy=True)


def test_a_killed_leader_is_replaced_at_once(hosts: Hosts) -> None:
    hosts["n1"].kill_main()
    hosts.advance(0.1)
    assert has_new_leader(hosts)


@pytest.mark.parametrize("phase", PHASES)
@pytest.mark.parametrize(
    ("action", "arguments"),
    [("partition", "n1 | n2 n3"), ("one-way", "n1 > n2 n3"), ("one-way", "n2 n3 > n1"), ("freeze", "n1")],
)
def test_a_silent_leader_is_replaced_within_three_seconds(
    hosts: Hosts, action: str, arguments: str, phase: float
) -> None:
    hosts.advance(phase)
    hosts.actions.do(action, arguments)
    hosts.advance(MAX_FAILOVER_SECONDS)
    assert has_new_leader(hosts)


@pytest.mark.parametrize("phase", PHASES)
def test_a_fault_survives_its_leader_although_a_follower_has_missed_the_end_of_the_rest(
    hosts: Hosts, phase: float
) -> None:
    hosts.advance(phase)
    hosts.actions.do("partition", "n1 | n3")
    hosts.inject(hosts["n2"])
    assert resting_voters(hosts) == ["n3"]
    hosts.actions.do("partition", "n1 | n2 n3")
    hosts.advance(3 * limits.LEASE_SECONDS)
    assert has_new_leader(hosts)
    assert hosts["n2"].active()


@pytest.mark.parametrize("phase", PHASES)
def test_a_voter_that_vanishes_fails_soon_after_its_first_missing_reply(hosts: Hosts, phase: float) -> None:
    hosts.advance(phase)
    term = hosts.state.term
    hosts.actions.do("partition", "n1 n2 | n3")
    hosts.advance(limits.NODE_FAILURE_TIMEOUT - 0.1)
    assert hosts.state.nodes["n3"].status is NodeStatus.ACTIVE
    assert hosts.peer("n1").replica.status().quorum.reachable == ("n1", "n2")
    assert not hosts.peer("n3").replica.status().quorum.has_quorum
    hosts.advance(RESTING_HEARTBEAT_DELAY + 0.4)
    assert hosts.state.nodes["n3"].status is NodeStatus.FAILED
    hosts.until(lambda: resting_voters(hosts) == ["n1", "n2"])
    hosts.actions.do("heal", "")
    hosts.until(lambda: hosts.is_active(hosts["n3"]) and resting_voters(hosts) == VOTERS)
    assert hosts.state.term == term
