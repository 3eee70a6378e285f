"""Tests of when a starting peer considers itself a member of the cluster."""

import dataclasses
import socket
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state_machine.machine import ReplicatedState
from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.subprocesses.ports import free_port
from raftchaos.common.system.clock import SystemClock
from raftchaos.node.config import peer_settings
from raftchaos.node.data_directory import DataDirectory, StoredIdentity
from raftchaos.node.joining.join import is_admitted, open_replica
from raftchaos.node.joining.peer_replica import PeerReplica
from raftchaos.raft.config import ReplicaConfig
from raftchaos.raft.entries import VOTER_CHANGE, MemberChange
from raftchaos.raft.transport.connection import Connection
from raftchaos.raft.transport.handshake import HandshakeRefused, PeerIdentity
from tests.support.consensus.virtual_cluster import append_entries
from tests.support.waiting import until

NEW = StoredIdentity("b", "cluster", has_raft_files=True, was_admitted=False, directory_id="new", incarnation=1)
NODE = Node("b", 0, "new", "127.0.0.1:1", "127.0.0.1:2")


def config(folder: Path) -> ReplicaConfig:
    address = f"127.0.0.1:{free_port()}"
    return ReplicaConfig("b", "cluster", "new", 1, folder, listen=address, advertise=address)


def receive_change(replica: PeerReplica, action: str, name: str, *, committed: bool = True) -> None:
    """Let the replica receive one membership change from the leader a."""
    index = replica.status().last_index + 1
    address = "127.0.0.1:1" if action == "add" else ""
    entry = MemberChange(VOTER_CHANGE, action, name, address).encode(), index, 0
    replica.on_received("a", append_entries(0, (index - 1, 0), [entry], commit=index if committed else 0))


async def test_a_new_peer_does_not_inherit_the_membership_of_an_earlier_peer_with_its_name(tmp_path: Path) -> None:
    replica = PeerReplica.join(config(tmp_path), ReplicatedState(), members={"a": "127.0.0.1:1"})
    receive_change(replica, "add", "a")
    receive_change(replica, "add", "b")
    # The log so far says so, because a peer of the same name was a member before its removal.
    assert replica.is_member
    assert not is_admitted(replica, NEW)
    replica.nodes = lambda: {"b": replace(NODE, data_directory_id="old")}
    assert not is_admitted(replica, NEW)
    receive_change(replica, "rem", "b")
    replica.nodes = lambda: {"b": NODE}
    assert not is_admitted(replica, NEW)
    receive_change(replica, "add", "b", committed=False)
    assert not is_admitted(replica, NEW)
    receive_change(replica, "add", "c")
    assert is_admitted(replica, NEW)
    await replica.close()


async def test_a_peer_with_a_leader_admits_a_name_only_with_its_registered_directory(tmp_path: Path) -> None:
    replica = PeerReplica.join(config(tmp_path), ReplicatedState(), members={"a": "127.0.0.1:1"})
    for name in "abc":
        receive_change(replica, "add", name)
    connection = Connection(replica.network, "c")
    old_holder = PeerIdentity("cluster", "c", "old", 1, "127.0.0.1:1")
    replica.network._admit(connection, old_holder)
    replica.nodes = lambda: {"c": replace(NODE, name="c", data_directory_id="rebuilt")}
    with pytest.raises(HandshakeRefused, match="another data directory"):
        replica.network._admit(connection, old_holder)
    replica.network._admit(connection, replace(old_holder, directory_id="rebuilt"))
    await replica.close()


async def test_no_cluster_is_founded_if_a_port_is_taken(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        flags = {name: f"127.0.0.1:{free_port()}" for name in ("listen", "raft-listen")}
        settings = peer_settings(
            {**flags, "toxiproxy-listen": address, "name": "node-1", "data-dir": str(tmp_path), "insecure": True}
        )
        directory = DataDirectory(tmp_path)
        directory.begin_incarnation("node-1", SystemClock())
        with pytest.raises(HostEnvironmentError, match=address):
            await open_replica(settings, directory, ReplicatedState(), None)
        assert directory.identity is not None
        assert not directory.identity.cluster
        directory.close()


@pytest.mark.parametrize(("previous", "is_rolled_back"), [(7, False), (8, False), (6, True), (0, True)])
async def test_a_peer_notices_from_the_registry_that_its_disk_was_rolled_back(
    tmp_path: Path, previous: int, is_rolled_back: bool
) -> None:
    own_config = dataclasses.replace(config(tmp_path / "b"), incarnation=9, previous_registration=previous)
    other_config = dataclasses.replace(config(tmp_path / "a"), name="a")
    replica = PeerReplica.join(own_config, ReplicatedState(), members={"a": other_config.advertise})
    other = PeerReplica.join(other_config, ReplicatedState(), members={"b": own_config.advertise})
    other.nodes = lambda: {"b": replace(NODE, incarnation=7)}
    later_messages = []
    replica.on_message(lambda sender, message: later_messages.append(message))
    try:
        await other.start()
        await replica.start()
        await until(lambda: other.send("b", {}) and later_messages)
        assert replica.recovering == is_rolled_back
    finally:
        await replica.close()
        await other.close()
