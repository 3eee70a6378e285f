"""Tests of when a peer rests."""

import asyncio

from tests.support.agent.lease_cluster import LeaseCluster, LeasePeer
from tests.support.virtual_time import run_virtually
from tests.support.waiting import until


def test_a_peer_that_is_kept_awake_keeps_its_lease_without_a_task() -> None:
    async def main() -> None:
        cluster = LeaseCluster("a", "b", "c")
        peers = {name: LeasePeer(cluster, name) for name in cluster.names}
        node = peers["b"]
        del node.this.activity.is_unneeded  # The other peers act as if a task needed them.
        node.this.activity.keep_awake(True)
        async with asyncio.TaskGroup() as group:
            tasks = [task for peer in peers.values() for task in peer.start(group)]
            cluster.elect("a")
            await until(node.keeper.has_lease)
            await asyncio.sleep(30)
            assert node.told == [("renewed", 1)]
            node.this.activity.keep_awake(False)
            assert node.this.activity.is_resting
            await until(lambda: ("lapsed", 1) in node.told)
            for task in tasks:
                task.cancel()

    run_virtually(main)
