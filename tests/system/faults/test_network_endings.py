"""One peer bears every fault of the network in one namespace; whatever is killed, nftables and tc are as they were."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest

from raftchaos import limits
from tests.support.host.network_namespaces import PORT, TwoHosts, missing_namespace_requirement
from tests.support.processes.cluster_driver import Cluster, PeerProcess, wait_until
from tests.support.processes.peer_failures import (
    HELPER_MODULES,
    PEER_FAILURES,
    end_all,
    kill_helper,
    start_fault_task,
    unreverted_runs,
)

BOUND = limits.LEASE_SECONDS + limits.REVERT_BUDGET
FOUR, SIX = TwoHosts.THERE


class Wire:
    """The two hosts, the faults on them, and what of it is on."""

    def __init__(self, hosts: TwoHosts) -> None:
        self.hosts = hosts
        self.before = hosts.look()

    def faults(self) -> dict[str, dict[str, Any]]:
        """Parameters by fault. No two touch the same packets."""
        return {
            "partition": {"hosts": FOUR, "ports": PORT, "protocol": "tcp"},
            "packet_loss": {"hosts": FOUR, "ports": PORT, "protocol": "udp", "percent": 50},
            "packet_reject": {"hosts": SIX, "ports": PORT},
            "network_bandwidth": {"hosts": FOUR, "ports": PORT + 2, "interface": "wire", "kilobytesPerSecond": 100},
            "dns_failure": {"servers": SIX},
        }

    def on(self) -> set[str]:
        """The faults that are on, as a stranger sees them."""
        lookup = self.hosts.measure("ask_dns", server=SIX, name="a.test")
        rate = self.hosts.measure("push", host=FOUR, port=PORT, seconds=1.0)
        found = self.hosts.measure("datagrams", host=FOUR, port=PORT, count=40, timeout=0.2)
        seen = {
            "partition": self._says("TimeoutError", FOUR),
            "packet_loss": found["back"] < found["sent"],
            "packet_reject": self._says("ConnectionRefusedError", SIX),
            "network_bandwidth": rate < 1_000_000,
            "dns_failure": lookup.get("error") == "TimeoutError",
        }
        return {name for name, on in seen.items() if on}

    def clean(self) -> bool:
        """Nftables and traffic control are as they were."""
        return self.hosts.look() == self.before

    def _says(self, word: str, host: str) -> bool:
        return bool(self.hosts.measure("connect", host=host, port=PORT)["said"] == word)


@pytest.fixture
def wire(require: Callable[[bool, str], None]) -> Iterator[Wire]:
    """Two hosts."""
    missing = missing_namespace_requirement()
    require(not missing, missing)
    hosts = TwoHosts()
    yield Wire(hosts)
    hosts.close()


def begin(cluster: Cluster, wire: Wire, seconds: float) -> list[str]:
    """One task for each fault; returns when all are on."""
    place = {"namespace": {"name": wire.hosts.here}}
    tasks = [start_fault_task(cluster, name, {**own, **place}, seconds) for name, own in wire.faults().items()]
    wait_until(lambda: wire.on() == set(wire.faults()), 40, "every fault is on", 0.2)
    return tasks


@pytest.mark.parametrize("harm", PEER_FAILURES)
def test_whatever_is_killed_the_host_is_as_before(
    harm: Callable[[PeerProcess], None], cluster: Cluster, wire: Wire
) -> None:
    cluster.start(1)
    peer = cluster["node-1"]
    begin(cluster, wire, 120)
    harm(peer)
    wait_until(wire.clean, BOUND * 3, "the host is as it was")
    assert wire.on() == set()
    wait_until(lambda: not unreverted_runs(peer), BOUND, "no undo record is left open")


def test_they_outlive_the_proxy_and_the_reaper_and_end_with_their_steps(cluster: Cluster, wire: Wire) -> None:
    cluster.start(1)
    tasks = begin(cluster, wire, 35)
    for helper in HELPER_MODULES:
        kill_helper(cluster["node-1"], helper)
        assert wire.on() == set(wire.faults())
    for task, name in zip(tasks, wire.faults(), strict=True):
        view = cluster.wait_task(task, 60)
        assert (view["status"], view["verdict"]) == ("completed", "observed"), (name, view)
    assert wire.clean()


def test_what_all_processes_leave_the_kernel_ends(cluster: Cluster, wire: Wire) -> None:
    """Nobody is left to take anything back: tables that do nothing any more may stay, until the peer is started."""
    cluster.start(1)
    peer = cluster["node-1"]
    begin(cluster, wire, 120)
    end_all(peer)
    wait_until(lambda: not wire.on(), BOUND * 3, "the kernel has ended them all", 0.2)
    assert not wire.clean()
    peer.start()
    wait_until(wire.clean, 30, "the next start has tidied up")
