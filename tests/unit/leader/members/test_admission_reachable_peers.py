"""Tests that an unreachable peer is not admitted, and that the suggested join command starts a reachable one."""

import pytest

from raftchaos.common.errors import Refused
from raftchaos.leader.members.admission import check_reachable
from raftchaos.node.config import join_command


def test_a_peer_on_loopback_does_not_join_those_of_other_machines() -> None:
    with pytest.raises(Refused) as refused:
        check_reachable("127.0.0.1:7481", ["a.example:7481", "10.0.0.2:7481"])
    assert "a.example:7481, 10.0.0.2:7481 cannot reach" in refused.value.message
    assert "--raft-listen HOST:7481" in refused.value.hint


@pytest.mark.parametrize(
    ("address", "members"),
    [
        ("127.0.0.1:7483", ["127.0.0.1:7481"]),
        ("localhost:7483", ["[::1]:7481"]),
        ("b.example:7481", ["a.example:7481"]),
        ("10.0.0.1:7483", ["127.0.0.1:7481"]),
    ],
)
def test_peers_that_reach_each_other(address: str, members: list[str]) -> None:
    check_reachable(address, members)


def test_the_command_for_another_machine_says_where_to_listen() -> None:
    assert join_command("t", "127.0.0.1:7480") == "RAFTCHAOS_JOIN_TOKEN=t raftchaos peer --join 127.0.0.1:7480"
    assert join_command("t", "a.example:7480").endswith(
        " --join a.example:7480 --listen HOST:7480 --raft-listen HOST:7481"
    )
