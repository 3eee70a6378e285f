"""Which cluster a command means: by a login, or by the peer of this user that runs here."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.address import DEFAULT_API
from raftchaos.cli.commands.exec import command as exec_command
from raftchaos.cli.connection import call_peer
from raftchaos.cli.contexts import Login, credentials_for, write_context
from raftchaos.errors import Unreachable
from raftchaos.identity import unix_socket

HERE = DEFAULT_API
THERE = "node-1.example:7480"


@pytest.fixture(autouse=True)
def own_peer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """Somebody listens at the socket of the default address."""
    monkeypatch.delenv("RAFTCHAOS_TOKEN", raising=False)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setattr(unix_socket, "_candidate_directories", lambda: [tmp_path / "run"])
    with socket.socket(socket.AF_UNIX) as listening:
        listening.bind(str(unix_socket.server_socket_path(HERE)))
        listening.listen()
        yield listening


def test_the_peer_here_goes_before_a_login_elsewhere(own_peer: socket.socket) -> None:
    write_context("default", Login([THERE], "rct_token", "its CA"))
    assert credentials_for(HERE) == ([HERE], None)
    own_peer.close()
    unix_socket.remove_stale_socket(HERE)
    peers, credentials = credentials_for(HERE)
    assert peers == [THERE]
    assert credentials is not None
    assert credentials_for(HERE, allow_fallback=False) == ([HERE], None), "who names a peer means that one"


def test_no_other_cluster_says_where_a_program_finds_its_services(own_peer: socket.socket) -> None:
    write_context("default", Login([THERE], "rct_token", "its CA"))
    own_peer.close()
    unix_socket.remove_stale_socket(HERE)
    with pytest.raises(Unreachable, match=HERE):
        exec_command.main(["--peer", HERE, "true"], standalone_mode=False)


def test_what_is_meant_for_a_killed_peer_goes_to_no_other_cluster(own_peer: socket.socket) -> None:
    write_context("default", Login([THERE], "rct_token", "its CA"))
    own_peer.close()
    with pytest.raises(Unreachable, match="was killed") as told:
        credentials_for(HERE)
    assert f"--peer {THERE}" in (told.value.hint or "")


def test_every_command_says_that_the_peer_was_killed(own_peer: socket.socket) -> None:
    own_peer.close()
    with pytest.raises(Unreachable, match="your peer was killed; start it again"):
        call_peer(HERE, lambda client: client.status())


@pytest.mark.parametrize("other", [True, False])
def test_a_login_says_which_cluster_is_meant_at_its_address(*, other: bool) -> None:
    """Another cluster may have the address by now: its CA is another one, so nothing is said to it."""
    write_context("default", Login([HERE], "rct_token", "its CA"))
    peers, credentials = credentials_for(HERE, allow_fallback=other)
    assert peers == [HERE]
    assert credentials is not None
    assert credentials.authorities == "its CA"
