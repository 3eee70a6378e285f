"""When a starting peer takes itself for a member."""

from __future__ import annotations

import dataclasses
import socket
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from raftchaos.agent.data_directory import DataDirectory, Identity
from raftchaos.clock import SystemClock
from raftchaos.config import peer_settings
from raftchaos.consensus.ballot import COPY
from raftchaos.consensus.config import ReplicaConfig
from raftchaos.consensus.entries import Configuration, encode_configuration
from raftchaos.consensus.messages import check
from raftchaos.consensus.node import PeerNode
from raftchaos.core.machine import ReplicatedState
from raftchaos.errors import MachineUnusable
from raftchaos.model.nodes import Node
from raftchaos.peer.membership import PeerReplica, is_let_in, open_replica
from raftchaos.subprocesses.launch import free_port

NEW = Identity("b", "cluster", member=True, voted=False, directory="new", incarnation=1)
NODE = Node("b", 0, "new", "127.0.0.1:1", "127.0.0.1:2")


def config(folder: Path) -> ReplicaConfig:
    address = f"127.0.0.1:{free_port()}"
    return ReplicaConfig("b", "cluster", "new", 1, folder, listen=address, advertise=address)


async def test_a_newcomer_does_not_take_the_past_of_its_name_for_its_own(tmp_path: Path) -> None:
    replica = PeerReplica.join(config(tmp_path), ReplicatedState(), members={"a": "127.0.0.1:1"})
    both = {"a": "127.0.0.1:1", "b": "127.0.0.1:2"}
    replica.raft.members.entry_added((encode_configuration(Configuration(both)), 2, 1))
    assert replica.raft.state.is_member  # so says what it has of the log: one of its name was, before it was removed
    assert not is_let_in(replica, NEW)
    replica.nodes = lambda: {"b": replace(NODE, directory="old")}
    assert not is_let_in(replica, NEW)
    replica.raft.members.entry_added((encode_configuration(Configuration({"a": "127.0.0.1:1"})), 3, 1))
    replica.nodes = lambda: {"b": NODE}
    assert not is_let_in(replica, NEW)
    replica.raft.members.entry_added((encode_configuration(Configuration(both)), 5, 1))
    assert is_let_in(replica, NEW)
    await replica.close()


async def test_one_that_was_let_in_before_is_a_member(tmp_path: Path) -> None:
    replica = PeerReplica.join(config(tmp_path / "other"), ReplicatedState(), members={"a": "127.0.0.1:1"})
    replica.raft.members.entry_added((encode_configuration(Configuration({"b": "127.0.0.1:2"})), 2, 1))
    assert is_let_in(replica, replace(NEW, voted=True))
    await replica.close()


async def test_no_cluster_is_founded_if_a_port_is_taken(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        flags = {name: f"127.0.0.1:{free_port()}" for name in ("listen", "raft-listen")}
        settings = peer_settings(
            {**flags, "toxiproxy-listen": address, "name": "node-1", "data-dir": str(tmp_path), "insecure": True}
        )
        directory = DataDirectory(tmp_path)
        directory.begin("node-1", SystemClock())
        with pytest.raises(MachineUnusable, match=address):
            await open_replica(settings, directory, ReplicatedState(), None)
        assert directory.identity is not None
        assert not directory.identity.cluster
        directory.close()


class Deaf(PeerReplica):
    """Hands what it would send to another replica."""

    other: PeerReplica

    def transmit(self, peer: str, message: dict[str, Any]) -> bool:
        """See Replica."""
        self.other.received("a", check(message))
        return True


@pytest.mark.parametrize(("previous", "doubt"), [(7, ""), (8, ""), (6, COPY), (0, COPY)])
async def test_a_disk_that_was_set_back_without_a_trace_is_older_than_the_registry(
    tmp_path: Path, previous: int, doubt: str
) -> None:
    mine = dataclasses.replace(config(tmp_path / "b"), incarnation=9, previous=previous)
    replica = PeerReplica.join(mine, ReplicatedState(), members={"a": "127.0.0.1:1"})
    other = Deaf.join(
        dataclasses.replace(config(tmp_path / "a"), name="a"), ReplicatedState(), members={"b": "127.0.0.1:2"}
    )
    other.other, other.nodes = replica, lambda: {"b": replace(NODE, incarnation=7)}
    other.raft.connected(PeerNode("b", ""))
    assert replica.raft.state.log.doubt == doubt
    replica.raft.state.log.set_doubt("")
    replica.raft.doubts._was_level = True
    other.raft.connected(PeerNode("b", ""))
    assert replica.raft.state.log.doubt == "", "a leader knows better"
    await replica.close()
    await other.close()
