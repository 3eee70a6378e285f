"""Tests that nftables and tc are restored after all network faults, whichever of a peer's processes is killed."""

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from raftchaos.common import limits
from tests.support.host.network_namespaces import PORT, TwoHosts, missing_namespace_requirement
from tests.support.host.socket_pairs import SERVER_PORT, SocketPairs, is_silent, is_working, wait_for_error
from tests.support.processes.cluster_driver import Cluster, PeerProcess, wait_until
from tests.support.processes.peer_failures import (
    HELPER_MODULES,
    PEER_FAILURES,
    end_all,
    idle_proxy,
    kill_helper,
    start_fault_task,
    unreverted_runs,
)
from tests.support.requirements import require

pytestmark = pytest.mark.root

REVERT_BOUND_SECONDS = limits.LEASE_SECONDS + limits.REVERT_BUDGET
SERVER_IPV4, SERVER_IPV6 = TwoHosts.THERE


class Wire:
    """Two connected hosts, the faults for them, and checks of which faults are active."""

    def __init__(self, hosts: TwoHosts) -> None:
        self.hosts = hosts
        self.before = hosts.look()

    def faults(self) -> dict[str, dict[str, Any]]:
        """Return the parameters by fault. No two faults match the same packets."""
        return {
            "partition": {"hosts": SERVER_IPV4, "ports": PORT, "protocol": "tcp"},
            "packet_loss": {"hosts": SERVER_IPV4, "ports": PORT, "protocol": "udp", "percent": 50},
            "packet_reject": {"hosts": SERVER_IPV6, "ports": PORT},
            "network_bandwidth": {
                "hosts": SERVER_IPV4,
                "ports": PORT + 2,
                "interface": "wire",
                "kilobytesPerSecond": 100,
            },
            "dns_failure": {"servers": SERVER_IPV6},
        }

    def active_faults(self) -> set[str]:
        """Return the faults that are active as a client sees them."""
        lookup = self.hosts.measure("ask_dns", server=SERVER_IPV6, name="a.test")
        rate = self.hosts.measure("push", host=SERVER_IPV4, port=PORT, seconds=1.0)
        datagrams = self.hosts.measure("datagrams", host=SERVER_IPV4, port=PORT, count=40, timeout=0.2)
        observed = {
            "partition": self._connect_ends_with("TimeoutError", SERVER_IPV4),
            "packet_loss": datagrams["back"] < datagrams["sent"],
            "packet_reject": self._connect_ends_with("ConnectionRefusedError", SERVER_IPV6),
            "network_bandwidth": rate < 1_000_000,
            "dns_failure": lookup.get("error") == "TimeoutError",
        }
        return {name for name, active in observed.items() if active}

    def is_clean(self) -> bool:
        """Return whether nftables and traffic control are in their original state."""
        return self.hosts.look() == self.before

    def _connect_ends_with(self, outcome: str, host: str) -> bool:
        return bool(self.hosts.measure("connect", host=host, port=PORT)["outcome"] == outcome)


@pytest.fixture
def wire() -> Iterator[Wire]:
    """Two hosts."""
    missing = missing_namespace_requirement()
    require(not missing, missing)
    hosts = TwoHosts()
    yield Wire(hosts)
    hosts.close()


def start_faults(cluster: Cluster, wire: Wire, seconds: float) -> list[str]:
    """Submit one task for each fault, and return their IDs once all are active."""
    namespace = {"namespace": {"name": wire.hosts.here}}
    tasks = [
        start_fault_task(cluster, name, {**parameters, **namespace}, seconds)
        for name, parameters in wire.faults().items()
    ]
    wait_until(lambda: wire.active_faults() == set(wire.faults()), 40, "every fault is on", 0.2)
    return tasks


@pytest.mark.parametrize("harm", PEER_FAILURES)
def test_whatever_is_killed_the_host_is_as_before(
    harm: Callable[[PeerProcess], None], cluster: Cluster, wire: Wire
) -> None:
    cluster.start(1)
    peer = cluster["node-1"]
    start_faults(cluster, wire, 120)
    harm(peer)
    wait_until(wire.is_clean, REVERT_BOUND_SECONDS * 3, "the host is as it was")
    assert wire.active_faults() == set()
    wait_until(lambda: not unreverted_runs(peer), REVERT_BOUND_SECONDS, "no undo record is left open")


def test_faults_outlive_the_proxy_and_the_reaper_and_end_with_their_steps(cluster: Cluster, wire: Wire) -> None:
    cluster.start(1, idle_proxy)
    tasks = start_faults(cluster, wire, 35)
    for helper in HELPER_MODULES:
        kill_helper(cluster["node-1"], helper)
        assert wire.active_faults() == set(wire.faults())
    for task, name in zip(tasks, wire.faults(), strict=True):
        view = cluster.wait_task(task, 60)
        assert (view["status"], view["verdict"]) == ("completed", "observed"), (name, view)
    assert wire.is_clean()


@pytest.mark.gate
def test_the_kernel_ends_the_faults_if_all_processes_are_killed(cluster: Cluster, wire: Wire) -> None:
    """No process is left to revert, so inactive tables may remain until the peer starts again."""
    cluster.start(1)
    peer = cluster["node-1"]
    start_faults(cluster, wire, 120)
    end_all(peer)
    wait_until(lambda: not wire.active_faults(), REVERT_BOUND_SECONDS * 3, "the kernel has ended them all", 0.2)
    assert not wire.is_clean()
    peer.start()
    wait_until(wire.is_clean, 30, "the next start has tidied up")


@pytest.mark.parametrize("harm", PEER_FAILURES)
def test_whatever_is_killed_a_delay_leaves_nothing(
    harm: Callable[[PeerProcess], None], cluster: Cluster, wire: Wire
) -> None:
    cluster.start(1)
    parameters = {"namespace": {"name": wire.hosts.here}, "hosts": SERVER_IPV4, "delayMs": 300}
    start_fault_task(cluster, "network_delay", parameters, 120)
    assert min(wire.hosts.measure("round_trips", host=SERVER_IPV4, port=PORT, count=3)) >= 0.3
    harm(cluster["node-1"])
    wait_until(wire.is_clean, REVERT_BOUND_SECONDS * 3, "the host is as it was")
    assert min(wire.hosts.measure("round_trips", host=SERVER_IPV4, port=PORT, count=3)) < 0.3
    wait_until(lambda: not unreverted_runs(cluster["node-1"]), REVERT_BOUND_SECONDS, "no undo record is left open")


@pytest.fixture
def pairs(wire: Wire) -> Iterator[SocketPairs]:
    """The connections of a test."""
    socket_pairs = SocketPairs(wire.hosts)
    yield socket_pairs
    socket_pairs.close()


@pytest.mark.parametrize("harm", PEER_FAILURES)
def test_whatever_is_killed_no_connection_stays_dead(
    harm: Callable[[PeerProcess], None], cluster: Cluster, wire: Wire, pairs: SocketPairs
) -> None:
    cluster.start(1)
    idle = pairs.connect(SERVER_IPV6)
    start_fault_task(cluster, "dead_connections", {"namespace": {"name": wire.hosts.here}, "ports": SERVER_PORT}, 120)
    new = pairs.connect(SERVER_IPV6)
    assert is_silent(idle.client)
    harm(cluster["node-1"])
    wait_until(wire.is_clean, REVERT_BOUND_SECONDS * 3, "the host is as it was")
    assert wait_for_error(idle.client) is ConnectionAbortedError
    assert is_working(new)


def test_a_dead_connection_is_reset_at_its_next_use_if_all_processes_are_killed(
    cluster: Cluster, wire: Wire, pairs: SocketPairs
) -> None:
    cluster.start(1)
    old = pairs.connect(SERVER_IPV4)
    start_fault_task(cluster, "dead_connections", {"namespace": {"name": wire.hosts.here}, "ports": SERVER_PORT}, 120)
    end_all(cluster["node-1"])
    old.client.send(b"x")
    assert wait_for_error(old.client) is ConnectionResetError
    assert is_working(pairs.connect(SERVER_IPV4))
