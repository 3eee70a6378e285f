"""Toxics set over toxiproxy's API end with main, with a halt and with the peer; not with the cluster's lease."""

from __future__ import annotations

import signal
import time
from collections.abc import Callable, Iterator

import pytest

from raftchaos import limits
from tests.support.processes.cluster_driver import Cluster, PeerProcess, wait_until
from tests.support.processes.peer_failures import HELPER_MODULES, PEER_FAILURES, kill_all, kill_helper, stop_main
from tests.support.processes.toxiproxy_driver import ToxiproxyDriver, refuses, relays

BOUND = limits.TOXIPROXY_LEASE + limits.REVERT_BUDGET
TYPES = {
    "latency": {"latency": 1500},
    "bandwidth": {"rate": 0},
    "timeout": {"timeout": 0},
    "reset_peer": {"timeout": 0},
    "slicer": {"average_size": 1, "delay": 400_000},
    "limit_data": {"bytes": 0},
}


@pytest.fixture
def api(cluster: Cluster) -> Iterator[ToxiproxyDriver]:
    made = ToxiproxyDriver(cluster)
    yield made
    made.close()


class Street:
    """A proxy for each toxic, one that is disabled, and one that nobody touches."""

    def __init__(self, api: ToxiproxyDriver) -> None:
        self.api = api
        self.peer = api.start()
        self.ports = {name: api.create(name) for name in (*TYPES, "disabled")}
        self.clean = api.create("clean")
        self.touch()

    def touch(self) -> None:
        for name, attributes in TYPES.items():
            self.api.add(name, name, **attributes)
        self.api.call("PATCH", "/proxies/disabled", {"enabled": False})
        assert self.touched()

    def touched(self) -> bool:
        """Everything is on, and nothing else."""
        served = [name for name, port in self.ports.items() if relays(port)]
        return not served and refuses(self.ports["disabled"]) and relays(self.clean)

    def relaying(self) -> bool:
        """All serve as if nothing had been."""
        return all(relays(port) for port in (*self.ports.values(), self.clean))

    def shown(self) -> list[str]:
        """What the API says is on."""
        found = self.api.call("GET", "/proxies").values()
        return [one["name"] for one in found if one["toxics"] or not one["enabled"]]

    def seen(self) -> set[tuple[str, str]]:
        """What the node reads back: by whom, and the mark."""
        return {(one["origin"], one["mark"]) for one in self.peer.get("/api/v1/faults/active")["faults"]}


@pytest.mark.parametrize("harm", PEER_FAILURES)
def test_whatever_is_killed_nothing_is_left(harm: Callable[[PeerProcess], None], api: ToxiproxyDriver) -> None:
    street = Street(api)
    harm(street.peer)
    wait_until(street.relaying, 3 * BOUND, "all proxies relay again")
    if harm is stop_main:
        street.peer.signal(signal.SIGCONT)
    elif harm is not kill_all:
        street.peer.start()
    wait_until(lambda: not street.shown() and not street.seen(), 30, "nothing is on, and nothing is said to be")
    assert street.relaying()
    street.touch()


def test_after_the_proxy_or_the_reaper_alone_every_toxic_is_whole_again(api: ToxiproxyDriver) -> None:
    street = Street(api)
    for helper in HELPER_MODULES:
        kill_helper(street.peer, helper)
        wait_until(street.touched, 10, "every toxic is on again")
        end = time.monotonic() + limits.TOXIPROXY_LEASE
        while time.monotonic() < end:  # and stays, though a reaper that starts finds open records
            assert street.touched()
    assert street.seen() == {("toxiproxy", "")}
    api.call("POST", "/reset")
    assert street.relaying()
    assert street.seen() == set()


def test_a_halt_takes_toxics_off_for_good(api: ToxiproxyDriver) -> None:
    street = Street(api)
    street.peer.post("/api/v1/halt", {"reason": "stop"})
    wait_until(street.relaying, 3, "all proxies relay")
    wait_until(lambda: not street.shown(), 3, "nothing is said to be on")
    assert api.refusal("POST", "/proxies/clean/toxics", {"type": "latency"}) == (
        409,
        "the cluster is halted: no fault is injected until the halt is lifted",
    )
    assert api.refusal("POST", "/proxies/clean", {"enabled": False})[0] == 409
    street.peer.post("/api/v1/resume")
    wait_until(lambda: not street.peer.status()["halted"], 10, "the halt is lifted")
    assert street.relaying(), "what is gone does not come back"
    street.touch()


def test_a_graceful_stop_leaves_nothing_and_keeps_the_proxies(api: ToxiproxyDriver) -> None:
    street = Street(api)
    assert street.peer.stop() == 0
    street.peer.wait_childless()
    street.peer.start()
    wait_until(street.peer.ready, 30, "the peer is back")
    assert not street.shown()
    assert street.relaying()


def test_they_end_with_the_majority_and_may_be_set_without(api: ToxiproxyDriver) -> None:
    """Nothing outlives the lease of its node; whoever is at the machine then may go on."""
    other = PeerProcess("node-2", api.cluster.root)
    api.cluster.peers["node-2"] = other
    street = Street(api)
    other.start(street.peer.api)
    wait_until(lambda: len(street.peer.get("/api/v1/nodes")["nodes"]) == 2 and other.ready(), 30, "two peers")
    other.kill()
    wait_until(lambda: not street.peer.ready(), 20, "there is no majority")
    wait_until(lambda: not street.shown(), limits.LEASE_SECONDS + limits.REVERT_BUDGET, "they are over")
    assert street.relaying()
    api.add("clean", "latency", latency=700)
    assert not relays(street.clean)
    api.call("POST", "/reset")
    assert street.relaying()
