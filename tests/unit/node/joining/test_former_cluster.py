"""Tests that a peer without data founds no cluster while the one that it was in may still exist."""

import asyncio
from pathlib import Path

import pytest

from raftchaos.cluster.state_machine import commands as c
from raftchaos.common.errors import Conflict
from raftchaos.common.identity.address_book import read_address_book
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system.files import state_home
from raftchaos.node.config import peer_settings
from raftchaos.node.joining.address_book import keep_address_book
from raftchaos.node.joining.former_cluster import note_members, refuse_second_cluster
from raftchaos.proxy.control.listening import listen_on
from tests.support.agent.lease_cluster import LeaseCluster, peer_context
from tests.support.waiting import until


async def test_a_member_on_another_machine_bars_a_new_cluster_without_being_asked(tmp_path: Path) -> None:
    note_members(tmp_path / "data", ["node-2.example:7480"])
    with pytest.raises(Conflict, match=r"node-2\.example:7480"):
        await refuse_second_cluster(tmp_path / "data")
    await refuse_second_cluster(tmp_path / "other")
    note_members(tmp_path / "data", [])
    await refuse_second_cluster(tmp_path / "data")


async def test_a_cluster_on_this_machine_ends_with_its_last_peer(tmp_path: Path) -> None:
    address = f"127.0.0.1:{free_port()}"
    note_members(tmp_path, [address])
    with listen_on(address), pytest.raises(Conflict):
        await refuse_second_cluster(tmp_path)
    await refuse_second_cluster(tmp_path)


async def test_the_notes_of_clusters_in_temporary_folders_do_not_pile_up(tmp_path: Path) -> None:
    for number in range(3):
        note_members(tmp_path / f"demo-{number}", [f"127.0.0.1:{free_port()}"])
    note_members(tmp_path / "lost", ["node-2.example:7480"])
    await refuse_second_cluster(tmp_path / "next")
    assert [note.read_text() for note in (state_home() / "raftchaos-members").iterdir()] == ["node-2.example:7480\n"]


@pytest.mark.parametrize("has_joined", [False, True])
async def test_only_a_peer_without_join_notes_its_members(tmp_path: Path, has_joined: bool) -> None:
    cluster = LeaseCluster("a", "b")
    cluster.elect("b")
    cluster.append("test:1", c.encode(c.RegisterNode("b", 1, "dir-b", "b.example:7481", "b.example:7480")))
    settings = peer_settings({"data-dir": tmp_path}, {"join": ["b.example:7480"]} if has_joined else {})
    async with asyncio.TaskGroup() as group:
        keeper = group.create_task(keep_address_book(settings, peer_context(cluster.logs["a"])))
        await until(lambda: read_address_book(tmp_path) is not None)
        keeper.cancel()
    assert bool(list(state_home().glob("raftchaos-members/*"))) is not has_joined
