"""Voters that return with new addresses, and copies of whole disks beside their originals.

A move is simulated as a clone whose original never starts again, since that is all that a peer can see of it. The check
of the log reports a second majority, as two leaders in a term or as two entries committed at one index.
"""

from collections.abc import Iterator

import pytest

from raftchaos.cluster.state_machine.commands import ConfigureAutopilot, encode
from raftchaos.raft.no_quorum import no_quorum_hint
from tests.simulation.cluster import Cluster
from tests.simulation.hosts import Hosts
from tests.simulation.machine import Machine
from tests.simulation.nemesis import pairs_between
from tests.simulation.world import World

pytestmark = pytest.mark.simulation

VOTERS = ("n1", "n2", "n3")
SETTLE_SECONDS = 15.0
"""Long enough for a peer without a leader to ask several others, and for an election."""


@pytest.fixture
def hosts() -> Iterator[Hosts]:
    with Cluster(World("clones"), 3) as cluster:
        yield Hosts(cluster)


def boot_clone(hosts: Hosts, name: str) -> Machine:
    clone = hosts.cluster.clone_machine(hosts[name])
    clone.start_main()
    return clone


def is_registered(hosts: Hosts, machine: Machine) -> bool:
    return hosts.is_active(machine) and hosts.state.nodes[machine.node_name].raft_address == f"{machine.name}:7481"


def move_all(hosts: Hosts, *, is_same_mount: bool) -> list[Machine]:
    for name in VOTERS:
        hosts[name].vanish()
    moved = [hosts.cluster.clone_machine(hosts[name]) for name in VOTERS]
    for machine in moved:
        if is_same_mount:  # The processes were restarted in new containers, and their host was not rebooted.
            machine.mount = hosts[machine.node_name].former_mount
        machine.start_main()
    return moved


def have_met(hosts: Hosts, machine: Machine) -> bool:
    peer = hosts.peer(machine.name)
    return peer.started and peer.replica.status().quorum.moved == VOTERS


def test_voters_that_can_prove_their_move_continue_by_themselves(hosts: Hosts) -> None:
    moved = move_all(hosts, is_same_mount=True)
    hosts.until(lambda: all(is_registered(hosts, machine) for machine in moved))


def test_voters_that_cannot_prove_their_move_meet_and_wait_for_one_confirmation(hosts: Hosts) -> None:
    moved = move_all(hosts, is_same_mount=False)
    hosts.until(lambda: have_met(hosts, moved[0]))
    moved[1].kill_main()  # A restart proves nothing either.
    hosts.advance(SETTLE_SECONDS)
    hosts.until(lambda: have_met(hosts, moved[0]))
    peer = hosts.peer(moved[0].name)
    assert hosts.cluster.leader() is None
    assert "raftchaos node confirm-move" in str(no_quorum_hint(peer.replica.status()))

    peer.loop.call_soon(peer.services.confirm_move)
    hosts.until(lambda: all(is_registered(hosts, machine) for machine in moved))
    for machine in moved:
        machine.power_cut()
    hosts.until(lambda: hosts.cluster.leader() is not None)


def test_voters_that_moved_before_residences_were_recorded_are_not_taken_for_copies(hosts: Hosts) -> None:
    moved = move_all(hosts, is_same_mount=True)
    hosts.until(lambda: all(is_registered(hosts, machine) for machine in moved))
    hosts.advance(SETTLE_SECONDS)
    for machine in moved:
        (machine.folder / "residence.msgpack").unlink()
        machine.kill_main()
    hosts.until(lambda: hosts.cluster.leader() is not None)


def test_a_confirmation_gives_no_vote_to_a_voter_that_has_lost_data(hosts: Hosts) -> None:
    outdated = hosts.cluster.clone_machine(hosts["n3"])
    hosts["n3"].kill_main()
    hosts.until(lambda: hosts.state.nodes["n3"].incarnation == 2)
    hosts.advance(1.0)
    for name in VOTERS:
        hosts[name].vanish()
    moved = boot_clone(hosts, "n1")
    outdated.start_main()
    replica_of = hosts.peer(moved.name)
    hosts.until(lambda: replica_of.started and replica_of.replica.status().quorum.restored == ("n3",))
    replica_of.loop.call_soon(replica_of.services.confirm_move)
    hosts.advance(SETTLE_SECONDS)
    assert hosts.cluster.leader() is None


def test_the_other_voters_confirm_the_move_of_one(hosts: Hosts) -> None:
    hosts["n3"].vanish()
    moved = boot_clone(hosts, "n3")
    hosts.until(lambda: is_registered(hosts, moved) and not hosts.peer(moved.name).replica.recovering)
    hosts["n1"].vanish()
    hosts.until(lambda: hosts.cluster.leader() is not None)


def test_clones_that_reach_the_running_cluster_end_and_change_nothing(hosts: Hosts) -> None:
    observer = hosts.join()
    hosts.advance(5.0)  # The observer rests.
    nodes = hosts.state.nodes
    originals = list(hosts.cluster.peers())
    clones = [boot_clone(hosts, name) for name in (*VOTERS, observer.name)]
    hosts.until(lambda: all(clone.is_away for clone in clones))
    hosts.advance(SETTLE_SECONDS)
    assert (list(hosts.cluster.peers()), hosts.state.nodes) == (originals, nodes)


@pytest.mark.parametrize("originals_with_clones", [(), ("n3",)])
def test_clones_behind_a_partition_elect_nobody(hosts: Hosts, originals_with_clones: tuple[str, ...]) -> None:
    clones = [hosts.cluster.clone_machine(hosts[name]) for name in VOTERS if name not in originals_with_clones]
    side = {*originals_with_clones, *(clone.name for clone in clones)}
    hosts.cluster.network.cut(pairs_between(side, set(VOTERS) - side))
    for clone in clones:
        clone.start_main()
    hosts.until(lambda: all(hosts.peer(name).started for name in side))
    hosts.until(lambda: any(hosts.peer(name).replica.status().quorum.reachable == VOTERS for name in side))
    hosts.advance(SETTLE_SECONDS)
    assert all(hosts.peer(name).replica.leader is None for name in side)

    hosts.cluster.network.cut(set())
    hosts.until(lambda: all(clone.is_away for clone in clones))
    hosts.until(lambda: all(is_registered(hosts, hosts[name]) for name in VOTERS))
    assert [hosts[name].incarnation for name in VOTERS] == [1, 1, 1]


def test_an_original_that_was_replaced_while_it_was_cut_off_keeps_running_without_a_vote(hosts: Hosts) -> None:
    original = hosts.peer("n3")
    hosts.cluster.network.cut(pairs_between({"n3"}, {"n1", "n2", "n4"}))
    clone = boot_clone(hosts, "n3")
    hosts.until(lambda: is_registered(hosts, clone) and not hosts.peer(clone.name).replica.recovering)
    hosts.cluster.network.cut(pairs_between({"n1", "n4"}, {"n2", "n3"}))
    hosts.advance(SETTLE_SECONDS)
    assert (original.replica.recovering, original.replica.leader) == (True, None)
    hosts.cluster.network.cut(set())
    hosts.advance(SETTLE_SECONDS)
    assert not original.dead

    clone.vanish()
    hosts.until(lambda: is_registered(hosts, hosts["n3"]))


@pytest.mark.parametrize("restarts", [1, 2, 3])
def test_a_replaced_original_gets_no_vote_by_restarting_while_it_is_cut_off(hosts: Hosts, restarts: int) -> None:
    hosts.cluster.network.cut(pairs_between({"n3"}, {"n1", "n2", "n4"}))
    clone = boot_clone(hosts, "n3")
    hosts.until(lambda: is_registered(hosts, clone) and not hosts.peer(clone.name).replica.recovering)
    for _ in range(restarts):
        hosts["n3"].kill_main()
        hosts.advance(5.0)
    hosts.cluster.network.cut(pairs_between({"n1", "n4"}, {"n2", "n3"}))
    hosts.execute(ConfigureAutopilot(enabled=False))
    hosts.advance(SETTLE_SECONDS)
    original = hosts.peer("n3").replica
    assert (original.recovering, original.leader) == (True, None)


@pytest.mark.parametrize("seed", range(12))
def test_no_second_majority_forms_under_random_partitions_and_restarts(seed: int) -> None:
    with Cluster(World(f"clones {seed}"), 5 if seed % 4 == 3 else 3) as cluster:
        hosts = Hosts(cluster)
        hosts.execute(ConfigureAutopilot(enabled=False))
        rng = cluster.world.rng("faults")
        originals = list(cluster.machines)
        for number in range(12):
            clone = cluster.clone_machine(hosts[rng.choice(originals)]) if number % 3 == 0 else None
            names = sorted(cluster.machines)
            side = set(rng.sample(names, len(names) // 2))
            broken_links = {tuple(rng.sample(names, 2)) for _ in range(rng.randrange(3))}
            cluster.network.cut(pairs_between(side, set(names) - side) | broken_links)
            if clone is not None:
                clone.start_main()
            elif rng.random() < 0.5:
                rng.choice([Machine.kill_main, Machine.power_cut])(hosts[rng.choice(names)])
            hosts.advance(rng.uniform(1.0, 6.0))
            for peer in cluster.peers():
                if peer.replica.status().leader_ready:
                    command = encode(ConfigureAutopilot(remove_after_seconds=1000.0 + number))
                    request = f"{peer.machine.name}:{number}"
                    peer.loop.call_soon(peer.replica.propose_as_leader, request, command, peer.replica.status().term)
        hosts.advance(1.0)
