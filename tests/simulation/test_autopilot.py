"""The autopilot in simulated clusters: one scenario for each of its duties, under all checks of the simulation."""

from collections.abc import Iterator

import pytest

from raftchaos.cluster.autopilot.members import Departure
from raftchaos.cluster.state.registry import NodeStatus
from raftchaos.cluster.state_machine.commands import ConfigureAutopilot, DismissFault
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.common import limits
from raftchaos.leader.members.member_polls import POLL_TIMEOUT_SECONDS
from tests.simulation.cluster import Cluster
from tests.simulation.hosts import Hosts
from tests.simulation.machine import Machine
from tests.simulation.nemesis import pairs_between
from tests.simulation.world import World

pytestmark = pytest.mark.simulation

REMOVE_AFTER_SECONDS = 3.0
FAILURE_SECONDS = limits.NODE_FAILURE_TIMEOUT + 2.0
"""Long enough for a voter to be declared failed, and for the leader to act on that."""


@pytest.fixture
def hosts() -> Iterator[Hosts]:
    with Cluster(World("autopilot"), 3) as cluster:
        yield Hosts(cluster)


def test_all_hosts_are_replaced_without_a_pause(hosts: Hosts) -> None:
    for number in range(1, 7):
        hosts.join()
        oldest = hosts[f"n{number}"]
        oldest.shut_down()
        hosts.until(lambda oldest=oldest: oldest.main is None)  # type: ignore[misc]
        assert oldest.name not in hosts.voters
    hosts.until(lambda: hosts.voters == ["n7", "n8", "n9"])


def test_a_stopping_voter_finds_a_successor_that_has_just_joined(hosts: Hosts) -> None:
    hosts.cluster.network.slow["n1", "n3"] = 0.1
    hosts.join()
    assert hosts.peer("n3").state.state.nodes != hosts.state.nodes
    hosts["n3"].shut_down()
    hosts.until(lambda: hosts["n3"].main is None)
    assert hosts.voters == ["n1", "n2", "n4"]


def test_a_voter_that_fails_while_a_poll_waits_for_another_member_prevents_the_change(hosts: Hosts) -> None:
    hosts.join()
    silent = hosts.join()
    hosts.advance(limits.LEASE_SECONDS)
    silent.freeze()
    hosts["n3"].freeze()
    hosts.until(lambda: hosts.state.nodes["n3"].status is NodeStatus.FAILED)
    hosts.advance(0.8 * POLL_TIMEOUT_SECONDS)
    hosts["n2"].vanish()
    hosts.advance(FAILURE_SECONDS)
    hosts["n3"].thaw()  # Had it been demoted, the only other voter would be gone.
    hosts.until(lambda: hosts.voters == ["n1", "n3", "n4"])


def test_a_failed_voter_keeps_its_name_while_another_voter_is_stopping(hosts: Hosts) -> None:
    hosts["n3"].vanish()
    hosts.advance(FAILURE_SECONDS)
    hosts.peer("n2").member_polls.announce(Departure.STOP)
    hosts.start("n3")
    hosts.advance(FAILURE_SECONDS)
    assert hosts.voters == ["n1", "n2", "n3"]
    assert hosts.state.nodes["n3"].data_directory_id == hosts["n3"].directory_id


def test_only_a_peer_that_answers_replaces_a_voter(hosts: Hosts) -> None:
    hosts.join(observer=True)
    silent = hosts.join()
    hosts.advance(limits.LEASE_SECONDS)
    silent.vanish()  # It rests, so the registry lists it as active for much longer than a voter.
    hosts["n3"].vanish()
    hosts.advance(FAILURE_SECONDS)
    assert (hosts.voters, hosts.state.nodes["n3"].status) == (["n1", "n2", "n3"], NodeStatus.FAILED)
    hosts.join()
    hosts.until(lambda: hosts.voters == ["n1", "n2", "n6"])


def test_a_slow_reload_changes_nothing(hosts: Hosts) -> None:
    hosts.join()
    hosts.cluster.restart_after = None
    hosts.peer("n3").stop(Departure.RELOAD)
    claimant = hosts.start("n3")
    hosts.advance(FAILURE_SECONDS)
    assert (hosts.voters, hosts.state.nodes["n3"].status) == (["n1", "n2", "n3"], NodeStatus.FAILED)
    assert not hosts.is_active(claimant)


def test_nothing_changes_while_the_autopilot_is_off(hosts: Hosts) -> None:
    hosts.execute(ConfigureAutopilot(enabled=False, remove_after_seconds=1.0))
    hosts.join()
    hosts.join().shut_down()
    hosts["n3"].vanish()
    hosts.start("n3")
    hosts.advance(2 * FAILURE_SECONDS)
    assert (hosts.voters, hosts.state.autopilot.changes) == (["n1", "n2", "n3"], ())


def test_a_removed_observer_rejoins_without_a_restart(hosts: Hosts) -> None:
    hosts.execute(ConfigureAutopilot(remove_after_seconds=REMOVE_AFTER_SECONDS))
    observer = hosts.join()
    hosts.cluster.network.cut(pairs_between({"n4"}, {"n1", "n2", "n3"}))
    hosts.until(lambda: "n4" not in hosts.state.nodes)
    hosts.cluster.network.cut(set())
    hosts.until(lambda: hosts.is_active(observer))
    assert observer.incarnation == 1


def test_a_node_with_a_fault_is_not_removed_and_the_fault_outlives_its_name(hosts: Hosts) -> None:
    hosts.execute(ConfigureAutopilot(remove_after_seconds=REMOVE_AFTER_SECONDS))
    old = hosts.join()
    hosts.inject(old)
    old.vanish()
    hosts.advance(FAILURE_SECONDS + REMOVE_AFTER_SECONDS)
    assert hosts.state.nodes["n4"].status is NodeStatus.FAILED
    new = hosts.start("n4")
    hosts.until(lambda: hosts.is_active(new))
    old.come_back()
    hosts.advance(FAILURE_SECONDS)
    assert hosts.is_active(new)
    assert [(fault.node, fault.is_node_removed) for fault in unconfirmed_faults(hosts.state)] == [("n4", True)]


def failed_but_answering(hosts: Hosts) -> Machine:
    """Add a node that counts as failed although its peer runs."""
    holder = hosts.join()
    hosts.inject(holder)
    holder.set_undo_fails(True)
    holder.kill_main()  # The next process cannot register until the fault is reverted.
    hosts.until(lambda: hosts.state.nodes["n4"].status is NodeStatus.FAILED and holder.main is not None)
    hosts.advance(3.0)
    return holder


def test_a_node_that_answers_is_not_removed(hosts: Hosts) -> None:
    failed_but_answering(hosts)
    (fault,) = unconfirmed_faults(hosts.state)
    hosts.execute(DismissFault(fault.run))
    hosts.execute(ConfigureAutopilot(remove_after_seconds=1.0))
    hosts.advance(3.0)
    assert hosts.state.nodes["n4"].status is NodeStatus.FAILED


def test_a_node_that_answers_keeps_its_name(hosts: Hosts) -> None:
    holder = failed_but_answering(hosts)
    hosts.start("n4")
    hosts.advance(3.0)
    assert hosts.state.nodes["n4"].data_directory_id == holder.directory_id


def test_a_node_keeps_its_name_during_a_short_silence(hosts: Hosts) -> None:
    hosts["n3"].freeze_main()
    hosts.start("n3")
    hosts.advance(2.0)
    hosts["n3"].thaw_main()
    hosts.advance(2.0)
    assert hosts.is_active(hosts["n3"])
