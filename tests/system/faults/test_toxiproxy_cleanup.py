"""Tests of how toxics set through toxiproxy's API end: with the main process, a halt, a stop or a lost majority."""

import signal
import time
from collections.abc import Callable, Iterator

import pytest

from raftchaos.api.toxiproxy.unmanaged import TOXIPROXY_LEASE
from raftchaos.common import limits
from tests.support.processes.cluster_driver import Cluster, PeerProcess, wait_until
from tests.support.processes.peer_failures import HELPER_MODULES, PEER_FAILURES, kill_all, kill_helper, stop_main
from tests.support.processes.toxiproxy_driver import ToxiproxyDriver, refuses, relays

REVERT_BOUND_SECONDS = TOXIPROXY_LEASE + limits.REVERT_BUDGET
TOXICS = {
    "latency": {"latency": 1500},
    "bandwidth": {"rate": 0},
    "timeout": {"timeout": 0},
    "reset_peer": {"timeout": 0},
    "slicer": {"average_size": 1, "delay": 400_000},
    "limit_data": {"bytes": 0},
}


@pytest.fixture
def api(cluster: Cluster) -> Iterator[ToxiproxyDriver]:
    driver = ToxiproxyDriver(cluster)
    yield driver
    driver.close()


class ToxicProxies:
    """A proxy for each toxic, a disabled proxy, and a proxy without toxics."""

    def __init__(self, api: ToxiproxyDriver) -> None:
        self.api = api
        self.peer = api.start()
        self.ports = {name: api.create(name) for name in (*TOXICS, "disabled")}
        self.clean_port = api.create("clean")
        self.add_toxics()

    def add_toxics(self) -> None:
        for name, attributes in TOXICS.items():
            self.api.add(name, name, **attributes)
        self.api.call("PATCH", "/proxies/disabled", {"enabled": False})
        assert self.all_active()

    def all_active(self) -> bool:
        """Return whether all toxics are active and the proxy without toxics is unaffected."""
        served = [name for name, port in self.ports.items() if relays(port)]
        return not served and refuses(self.ports["disabled"]) and relays(self.clean_port)

    def relaying(self) -> bool:
        """Return whether all proxies relay normally."""
        return all(relays(port) for port in (*self.ports.values(), self.clean_port))

    def affected_in_api(self) -> list[str]:
        """Return the proxies that the API reports as disabled or as having toxics."""
        listing = self.api.call("GET", "/proxies").values()
        return [proxy["name"] for proxy in listing if proxy["toxics"] or not proxy["enabled"]]

    def node_inventory(self) -> set[tuple[str, str]]:
        """Return the origin and the mark of each fault that the node reports as active."""
        return {(fault["origin"], fault["driftState"]) for fault in self.peer.get("/api/v1/faults/active")["faults"]}


@pytest.mark.parametrize("harm", PEER_FAILURES)
def test_whatever_is_killed_nothing_is_left(harm: Callable[[PeerProcess], None], api: ToxiproxyDriver) -> None:
    proxies = ToxicProxies(api)
    harm(proxies.peer)
    wait_until(proxies.relaying, 3 * REVERT_BOUND_SECONDS, "all proxies relay again")
    if harm is stop_main:
        proxies.peer.signal(signal.SIGCONT)
    elif harm is not kill_all:
        proxies.peer.start()
    wait_until(
        lambda: not proxies.affected_in_api() and not proxies.node_inventory(),
        30,
        "nothing is on, and nothing is said to be",
    )
    assert proxies.relaying()
    proxies.add_toxics()


def test_every_toxic_is_restored_after_the_proxy_or_the_reaper_is_killed(api: ToxiproxyDriver) -> None:
    proxies = ToxicProxies(api)
    for helper in HELPER_MODULES:
        kill_helper(proxies.peer, helper)
        wait_until(proxies.all_active, 10, "every toxic is on again")
        deadline = time.monotonic() + TOXIPROXY_LEASE
        while time.monotonic() < deadline:  # The toxics stay active although a new reaper finds open records.
            assert proxies.all_active()
    assert proxies.node_inventory() == {("toxiproxy", "")}
    api.call("POST", "/reset")
    assert proxies.relaying()
    assert proxies.node_inventory() == set()


def test_a_halt_removes_toxics_permanently(api: ToxiproxyDriver) -> None:
    proxies = ToxicProxies(api)
    assert proxies.peer.post("/api/v1/halt", {"reason": "stop"}, timeout=30)["reverts"]["reverted"]
    assert not proxies.peer.injected_faults()
    wait_until(proxies.relaying, 3, "all proxies relay")
    wait_until(lambda: not proxies.affected_in_api(), 3, "nothing is said to be on")
    assert api.refusal("POST", "/proxies/clean/toxics", {"type": "latency"}) == (
        409,
        "the cluster is halted: no fault is injected until the halt is lifted",
    )
    assert api.refusal("POST", "/proxies/clean", {"enabled": False})[0] == 409
    proxies.peer.post("/api/v1/resume")
    wait_until(lambda: not proxies.peer.status()["halted"], 10, "the halt is lifted")
    assert proxies.relaying(), "removed toxics do not come back"
    proxies.add_toxics()


def test_a_graceful_stop_leaves_nothing_and_keeps_the_proxies(api: ToxiproxyDriver) -> None:
    proxies = ToxicProxies(api)
    assert proxies.peer.stop() == 0
    proxies.peer.wait_childless()
    proxies.peer.start()
    wait_until(proxies.peer.ready, 30, "the peer is back")
    assert not proxies.affected_in_api()
    assert proxies.relaying()


def test_toxics_end_when_the_majority_is_lost_and_can_be_set_without_one(api: ToxiproxyDriver) -> None:
    """No toxic outlives its node's lease, but a user on that machine may set new ones afterwards."""
    other = PeerProcess("node-2", api.cluster.root)
    api.cluster.peers["node-2"] = other
    proxies = ToxicProxies(api)
    other.start(proxies.peer.api)
    wait_until(lambda: len(proxies.peer.get("/api/v1/nodes")["nodes"]) == 2 and other.ready(), 30, "two peers")
    proxies.peer.promote(other.name)
    other.kill()
    wait_until(lambda: not proxies.peer.ready(), 20, "there is no majority")
    wait_until(lambda: not proxies.affected_in_api(), limits.LEASE_SECONDS + limits.REVERT_BUDGET, "they are over")
    assert proxies.relaying()
    api.add("clean", "latency", latency=700)
    assert not relays(proxies.clean_port)
    api.call("POST", "/reset")
    assert proxies.relaying()
