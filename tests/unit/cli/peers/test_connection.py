"""Tests of how a command chooses its cluster: from a login, or from the user's local peer."""

import contextlib
import json
import socket
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from raftchaos.cli.commands.exec import command as exec_command
from raftchaos.cli.peers import local_peer
from raftchaos.cli.peers.connection import call_peer, select_cluster
from raftchaos.client.api_client import Client
from raftchaos.client.contexts import Login, contexts_file, read_contexts, usable_logins, write_context
from raftchaos.common.errors import HostEnvironmentError, Unreachable, UsageError
from raftchaos.common.identity import unix_socket
from raftchaos.common.network.address import AUTO_PEER, DEFAULT_API
from raftchaos.common.system.portability import short_socket_path
from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE, runtime_directory
from raftchaos.peer.local.temporary_peer import startup_lock

LOCAL_ADDRESS = DEFAULT_API
REMOTE_ADDRESS = "node-1.example:7480"


@pytest.fixture(autouse=True)
def own_peer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """Listen on the Unix socket of the default address, as a local peer does."""
    monkeypatch.delenv("RAFTCHAOS_TOKEN", raising=False)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setenv(RUNTIME_DIR_VARIABLE, str(tmp_path / "run"))
    with socket.socket(socket.AF_UNIX) as listener:
        # `tmp_path` contains the user's name, so the whole path can exceed the kernel's limit for sockets.
        with short_socket_path(unix_socket.server_socket_path(LOCAL_ADDRESS)) as name:
            listener.bind(name)
        listener.listen()
        yield listener


def test_the_local_peer_takes_precedence_over_a_remote_login(own_peer: socket.socket) -> None:
    write_context("default", Login([REMOTE_ADDRESS], "rct_token", "its CA"))
    assert select_cluster(AUTO_PEER) == ([LOCAL_ADDRESS], None)
    own_peer.close()
    unix_socket.remove_stale_socket(LOCAL_ADDRESS)
    peers, credentials = select_cluster(AUTO_PEER)
    assert peers == [REMOTE_ADDRESS]
    assert credentials is not None
    assert select_cluster(LOCAL_ADDRESS) == ([LOCAL_ADDRESS], None), "an explicitly named peer has no fallback"


def test_exec_does_not_fall_back_to_another_cluster(own_peer: socket.socket) -> None:
    write_context("default", Login([REMOTE_ADDRESS], "rct_token", "its CA"))
    own_peer.close()
    unix_socket.remove_stale_socket(LOCAL_ADDRESS)
    with pytest.raises(Unreachable, match=LOCAL_ADDRESS):
        exec_command.main(["true"], standalone_mode=False)


def test_a_killed_local_peer_does_not_cause_a_fallback_to_another_cluster(own_peer: socket.socket) -> None:
    write_context("default", Login([REMOTE_ADDRESS], "rct_token", "its CA"))
    own_peer.close()
    with pytest.raises(Unreachable, match="was killed") as caught:
        select_cluster(AUTO_PEER)
    assert f"--peer {REMOTE_ADDRESS}" in (caught.value.hint or "")


def test_every_command_says_that_the_peer_was_killed(own_peer: socket.socket) -> None:
    own_peer.close()
    with pytest.raises(Unreachable, match="your peer was killed; start it again with the same options"):
        call_peer(LOCAL_ADDRESS, lambda client: client.status())


@pytest.mark.parametrize("allow_fallback", [True, False])
def test_a_login_pins_the_cluster_at_its_address(*, allow_fallback: bool) -> None:
    """Another cluster may have taken over the address. It has a different CA, so nothing is sent to it."""
    write_context("default", Login([LOCAL_ADDRESS], "rct_token", "its CA"))
    peers, credentials = select_cluster(LOCAL_ADDRESS, allow_fallback=allow_fallback)
    assert peers == [LOCAL_ADDRESS]
    assert credentials is not None
    assert credentials.authorities == "its CA"


@contextlib.contextmanager
def peer_at(address: str) -> Iterator[None]:
    with socket.socket(socket.AF_UNIX) as listener:
        with short_socket_path(unix_socket.server_socket_path(address)) as name:
            listener.bind(name)
        listener.listen()
        unix_socket.describe_peer(address)
        yield


@pytest.mark.parametrize("address", ["10.9.0.1:7480", "[fd00::1]:7480", f"{'a' * 60}.example:7480"])
def test_the_only_peer_is_found_and_several_are_listed(own_peer: socket.socket, address: str) -> None:
    own_peer.close()
    unix_socket.remove_stale_socket(LOCAL_ADDRESS)
    with peer_at(address):
        assert select_cluster(AUTO_PEER) == ([address], None)
        assert list(Client().peers) == [address]
        assert select_cluster(LOCAL_ADDRESS) == ([LOCAL_ADDRESS], None)
        with peer_at("127.0.0.1:7482"), pytest.raises(UsageError) as caught:
            select_cluster(AUTO_PEER)
        assert set(caught.value.details["peers"]) == {address, "127.0.0.1:7482"}
        with peer_at(LOCAL_ADDRESS):
            assert select_cluster(AUTO_PEER) == ([LOCAL_ADDRESS], None)
        unix_socket.remove_stale_socket(LOCAL_ADDRESS)
        write_context("default", Login([REMOTE_ADDRESS], "rct_token", "its CA"))
        assert select_cluster(AUTO_PEER) == ([address], None)
        write_context("default", Login([REMOTE_ADDRESS, address], "rct_token", "its CA"))
        peers, credentials = select_cluster(AUTO_PEER)
        assert peers == [address, REMOTE_ADDRESS]
        assert credentials is not None


def test_a_killed_peer_with_its_own_address_falls_back_only_to_its_cluster(own_peer: socket.socket) -> None:
    own_peer.close()
    unix_socket.remove_stale_socket(LOCAL_ADDRESS)
    address = "10.9.0.1:7480"
    with peer_at(address):
        write_context("default", Login([REMOTE_ADDRESS], "rct_token", "its CA"))
    with pytest.raises(Unreachable, match="was killed"):
        select_cluster(AUTO_PEER)
    write_context("default", Login([REMOTE_ADDRESS, address], "rct_token", "its CA"))
    assert select_cluster(AUTO_PEER)[0] == [REMOTE_ADDRESS, address]


def test_a_killed_peer_with_its_own_address_is_named_in_the_error(own_peer: socket.socket) -> None:
    own_peer.close()
    unix_socket.remove_stale_socket(LOCAL_ADDRESS)
    with peer_at("10.9.0.1:7480"):
        pass
    with pytest.raises(Unreachable, match=r"10\.9\.0\.1:7480: your peer was killed"):
        call_peer(AUTO_PEER, lambda client: client.status())


def test_faults_for_a_killed_peer_do_not_go_to_another_local_one(own_peer: socket.socket) -> None:
    other_address = "127.0.0.1:7490"
    own_peer.close()
    with socket.socket(socket.AF_UNIX) as other_peer:
        with short_socket_path(unix_socket.server_socket_path(other_address)) as name:
            other_peer.bind(name)
        other_peer.listen()
        unix_socket.describe_peer(other_address)
        with pytest.raises(Unreachable, match="was killed"), click.Context(click.Command("run")):
            local_peer.ensure_peer(AUTO_PEER, ())


def test_a_command_does_not_wait_forever_for_another_to_start_a_peer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.peer.local.temporary_peer._STARTUP_LOCK_SECONDS", 0.1)
    with startup_lock(runtime_directory()), pytest.raises(HostEnvironmentError, match="another raftchaos command"):
        local_peer.ensure_peer(AUTO_PEER, ())


def token_for(address: str) -> str:
    _, credentials = select_cluster(address)
    assert credentials is not None
    return credentials.token


def test_a_login_replaces_only_one_to_the_same_cluster() -> None:
    other_address = "other.example:7480"
    write_context("default", Login([REMOTE_ADDRESS], "first", "one CA"))
    write_context("default", Login([other_address], "second", "another CA"))
    write_context("default", Login([other_address], "renewed", "another CA"))
    assert [login.token for login in read_contexts().values()] == ["renewed", "first"]
    assert (token_for(REMOTE_ADDRESS), token_for(other_address)) == ("first", "renewed")


def test_the_logins_to_clusters_behind_one_forwarded_port_are_all_kept() -> None:
    for cluster in "abc":
        write_context("default", Login([REMOTE_ADDRESS], cluster, f"the CA of {cluster}"))
    assert [login.token for login in read_contexts().values()] == ["c", "b", "a"]
    assert [login.token for login in usable_logins()] == ["c"]


def test_a_login_that_0_4_0_has_stored_outlasts_the_next_one() -> None:
    contexts_file().parent.mkdir(mode=0o700)
    fields = {"peers": [REMOTE_ADDRESS], "token": "first", "authorities": "one CA", "certificate": ""}
    contexts_file().write_text(json.dumps({"default": fields}))
    contexts_file().chmod(0o600)
    write_context("default", Login(["other.example:7480"], "second", "another CA"))
    assert token_for(REMOTE_ADDRESS) == "first"
