"""Tests of a peer's registration: when it is proposed, that it is proposed once, and what makes it fail."""

import asyncio
from collections.abc import Awaitable, Callable

import pytest

from raftchaos.cluster.state_machine.commands import RegisterNode, RemoveNode, UpdateProxies, encode
from raftchaos.common.errors import Conflict
from tests.support.agent.lease_cluster import LeaseCluster, LeasePeer
from tests.support.virtual_time import run_virtually
from tests.support.waiting import until


def run_scenario(scenario: Callable[[LeaseCluster, LeasePeer], Awaitable[None]], **attributes: object) -> None:
    """Run a scenario while a peer with these attributes registers. There is no leader at first."""

    async def main() -> None:
        cluster = LeaseCluster("a", "b")
        peer = LeasePeer(cluster, "a")
        for name, value in attributes.items():
            setattr(peer, name, value)
        async with asyncio.TaskGroup() as group:
            task = group.create_task(peer.registration.run())
            await scenario(cluster, peer)
            task.cancel()

    run_virtually(main)


def test_a_peer_registers_its_incarnation_once_there_is_a_leader() -> None:
    async def scenario(cluster: LeaseCluster, peer: LeasePeer) -> None:
        await asyncio.sleep(1.0)
        assert not peer.log.proposals
        cluster.elect("b")
        await peer.registration.wait()
        assert peer.registration.registered
        assert cluster.commands(RegisterNode) == [peer.describe()]

    run_scenario(scenario)


def test_registration_waits_until_the_faults_of_the_previous_incarnation_are_reverted() -> None:
    """The schedule `reap_owner`: registering declares that the previous incarnation's faults are reverted."""

    async def scenario(cluster: LeaseCluster, peer: LeasePeer) -> None:
        cluster.elect("b")
        await asyncio.sleep(5.0)
        assert not peer.log.proposals
        peer.clean = True
        await until(lambda: peer.registration.registered, 1.0)

    run_scenario(scenario, clean=False)


def test_registration_is_retried_with_the_same_request_id() -> None:
    async def scenario(cluster: LeaseCluster, peer: LeasePeer) -> None:
        peer.log.lose_answers = 3
        cluster.elect("b")
        await peer.registration.wait()
        assert len(peer.log.proposals) == 4
        assert set(peer.log.proposals) == {"dir-a:1:1"}

    run_scenario(scenario)


def test_a_name_that_another_data_directory_has_is_fatal() -> None:
    async def scenario(cluster: LeaseCluster, peer: LeasePeer) -> None:
        cluster.elect("b")
        await peer.registration.wait()
        second = LeasePeer(cluster, "a")
        second.directory = "another"
        second.request_ids.next()
        await second.registration.run()

    with pytest.raises(ExceptionGroup) as raised:
        run_scenario(scenario)
    assert raised.group_contains(Conflict, match="taken")


def test_a_change_of_the_proxies_is_reported_once() -> None:
    async def scenario(cluster: LeaseCluster, peer: LeasePeer) -> None:
        cluster.elect("b")
        await peer.registration.wait()
        peer.registration.proxies_changed()
        await asyncio.sleep(1.0)
        assert not cluster.commands(UpdateProxies)
        peer.proxies = ["orders", "payments"]
        peer.registration.proxies_changed()
        await until(lambda: cluster.commands(UpdateProxies))
        peer.registration.proxies_changed()
        await asyncio.sleep(1.0)
        assert cluster.commands(UpdateProxies) == [UpdateProxies("a", 1, ["orders", "payments"])]

    run_scenario(scenario)


def test_proxies_that_change_during_registration_are_reported_afterwards() -> None:
    async def scenario(cluster: LeaseCluster, peer: LeasePeer) -> None:
        peer.log.lose_answers = 1
        cluster.elect("b")
        await asyncio.sleep(0.1)
        assert not peer.registration.registered
        peer.proxies = ["orders"]
        await until(lambda: cluster.commands(UpdateProxies))
        assert peer.state().nodes["a"].proxies == ("orders",)
        assert peer.log.proposals == ["dir-a:1:1", "dir-a:1:1", "dir-a:1:2"]

    run_scenario(scenario)


def test_a_removed_node_keeps_running_and_publishes_no_proxies() -> None:
    async def scenario(cluster: LeaseCluster, peer: LeasePeer) -> None:
        cluster.elect("b")
        await peer.registration.wait()
        cluster.append("b:1:1", encode(RegisterNode("b", 1, "dir-b", "", "")))
        cluster.append("b:1:2", encode(RemoveNode("a")))
        peer.proxies = []
        peer.registration.proxies_changed()
        await until(lambda: not peer.registration.registered)
        await asyncio.sleep(1.0)
        assert not cluster.commands(UpdateProxies)

    run_scenario(scenario)
