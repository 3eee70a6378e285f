"""Tests that a peer without data founds no cluster while the one that it was in may still exist."""

from pathlib import Path

import pytest

from raftchaos.common.errors import Conflict
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.node.joining.former_cluster import note_members, refuse_second_cluster
from raftchaos.proxy.control.listening import listen_on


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
