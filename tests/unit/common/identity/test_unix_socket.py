"""Tests of the local user's Unix socket, whose path is derived from the peer's address, and of private files."""

import contextlib
import os
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.identity import private_files, unix_socket
from raftchaos.common.identity.usage_lock import UsageLock
from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE, runtime_directory


@pytest.fixture(autouse=True)
def folders(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[Path]]:
    """Socket folders with short paths. A socket's path has at most 107 bytes, and `tmp_path` is too long."""
    with tempfile.TemporaryDirectory() as folder:
        candidates = [Path(folder, "run", "none", "raftchaos"), Path(folder, "raftchaos-1")]
        monkeypatch.setattr(unix_socket, "candidate_directories", lambda: candidates)
        monkeypatch.setattr("raftchaos.common.system.runtime_directory.candidate_directories", lambda: candidates)
        yield candidates


@contextlib.contextmanager
def listening(path: Path) -> Iterator[None]:
    with socket.socket(socket.AF_UNIX) as sock:
        sock.bind(str(path))
        sock.listen(1)
        yield


def test_server_and_client_derive_the_same_socket_path(folders: list[Path]) -> None:
    assert unix_socket.find_socket("127.0.0.1:7480") is None
    path = unix_socket.server_socket_path("0.0.0.0:7480")
    with listening(path):
        assert (unix_socket.find_peer_pid("127.0.0.1:7480"), unix_socket.find_peer_pid("127.0.0.1:7481")) == (
            os.getpid(),
            0,
        )
        assert unix_socket.find_socket("127.0.0.1:7480") == path
        assert unix_socket.find_socket("localhost:7480") == path
        unix_socket.describe_peer("0.0.0.0:7480")
        assert [peer.address for peer in unix_socket.local_peers()] == ["127.0.0.1:7480"]
        assert unix_socket.find_socket("127.0.0.1:7481") is None
        assert unix_socket.find_socket("127.0.0.2:7480") is None
        assert unix_socket.find_socket("[::1]:7480") is None, "another peer may have that port"
        folders[1].chmod(0o777)  # Other users could have put a socket there.
        assert unix_socket.find_socket("127.0.0.1:7480") is None
        with pytest.raises(HostEnvironmentError, match="other users can access"):
            unix_socket.server_socket_path("127.0.0.1:7480")


def test_a_folder_that_was_made_by_hand_is_closed_to_others(folders: list[Path]) -> None:
    folders[1].mkdir(mode=0o755)
    assert unix_socket.server_socket_path("127.0.0.1:7480").parent == folders[1]
    assert folders[1].stat().st_mode & 0o777 == 0o700


def test_an_address_means_another_peer_in_another_network_namespace(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = unix_socket.server_socket_path("127.0.0.1:7480")
    with listening(path):
        # A file with another inode number stands for another namespace.
        monkeypatch.setattr(unix_socket, "_NETWORK_NAMESPACE", tmp_path)
        assert unix_socket.find_socket("127.0.0.1:7480") is None
        assert unix_socket.server_socket_path("127.0.0.1:7480") != path


def test_without_proc_there_is_no_local_user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unix_socket, "_NETWORK_NAMESPACE", tmp_path / "none")
    assert unix_socket.find_socket("127.0.0.1:7480") is None
    with pytest.raises(HostEnvironmentError, match="network namespace"):
        unix_socket.server_socket_path("127.0.0.1:7480")


def test_a_long_host_has_a_short_name() -> None:
    path = unix_socket.server_socket_path(f"{'a' * 63}.{'b' * 63}.example:7480")
    assert len(path.name) < 60
    assert path != unix_socket.server_socket_path(f"{'a' * 63}.{'b' * 63}.example:7481")
    assert unix_socket.server_socket_path("[::1]:7480").name.startswith("::1-7480.")


def test_only_root_finds_the_socket_of_a_service_user(folders: list[Path], monkeypatch: pytest.MonkeyPatch) -> None:
    path = unix_socket.server_socket_path("127.0.0.1:7480")
    monkeypatch.setattr("raftchaos.common.system.runtime_directory._SERVICE_DIRECTORY", folders[1])
    with listening(path):
        owner = folders[1].stat().st_uid
        for user in (owner + 1, 0):
            monkeypatch.setattr(unix_socket.os, "geteuid", lambda user=user: user)
            socket_path = unix_socket.find_socket("127.0.0.1:7480")
            assert (socket_path == path) is (user == 0)
        monkeypatch.setattr("raftchaos.common.system.runtime_directory._SERVICE_DIRECTORY", folders[0])
        assert (unix_socket.find_socket("127.0.0.1:7480") == path) is (owner == 0)


def test_the_stale_socket_of_a_killed_peer_is_ignored(tmp_path: Path) -> None:
    path = unix_socket.server_socket_path("127.0.0.1:7480")
    with listening(path):
        unix_socket.remove_stale_socket("127.0.0.1:7480")
        assert unix_socket.find_socket("127.0.0.1:7480") == path, "the socket of a running peer is kept"
    assert path.is_socket()
    assert unix_socket.find_socket("127.0.0.1:7480") is None
    with listening(tmp_path / "new"):
        unix_socket.publish_socket(tmp_path / "new", path)
        assert unix_socket.find_socket("127.0.0.1:7480") == path
    unix_socket.remove_stale_socket("127.0.0.1:7480")
    assert not path.exists()


def test_a_start_removes_the_stale_sockets_of_killed_peers(tmp_path: Path) -> None:
    default, killed, living, new = (
        unix_socket.server_socket_path(f"127.0.0.1:{port}") for port in (7480, 7482, 7484, 7486)
    )
    for path in (default, killed):
        with listening(tmp_path / "old"):
            unix_socket.publish_socket(tmp_path / "old", path)
    with listening(tmp_path / "1"), listening(tmp_path / "2"):
        unix_socket.publish_socket(tmp_path / "1", living)
        unix_socket.publish_socket(tmp_path / "2", new)
        remaining = {file.name for file in default.parent.iterdir()}
        assert remaining == {default.name, living.name, new.name, "127.0.0.1-7484.sock", "127.0.0.1-7486.sock"}
        assert unix_socket.find_socket("127.0.0.1:7484") == living
        assert unix_socket.was_killed("127.0.0.1:7480"), "the socket of the default address is kept for diagnosis"


def test_a_short_name_leads_to_the_first_peer_of_an_address(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    first = unix_socket.server_socket_path("127.0.0.1:7480")
    monkeypatch.setattr(unix_socket, "_NETWORK_NAMESPACE", tmp_path)
    second = unix_socket.server_socket_path("127.0.0.1:7480")
    short = first.with_name("127.0.0.1-7480.sock")
    with listening(tmp_path / "1"), listening(tmp_path / "2"):
        unix_socket.publish_socket(tmp_path / "1", first)
        unix_socket.publish_socket(tmp_path / "2", second)
        assert short.samefile(first)
        unix_socket.unpublish_socket(first)
        assert short.samefile(second), "the peer that stays is found"
        unix_socket.unpublish_socket(second)
        assert not short.is_symlink()


def test_the_socket_of_a_living_peer_is_never_taken_over(tmp_path: Path) -> None:
    path = unix_socket.server_socket_path("node-1:7480")
    with listening(path), listening(tmp_path / "new"):
        before = path.stat().st_ino
        with pytest.raises(HostEnvironmentError, match="another peer listens"):
            unix_socket.publish_socket(tmp_path / "new", path)
        assert path.stat().st_ino == before


def test_a_peer_with_a_full_backlog_still_counts_as_listening(tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        stack.enter_context(listening(tmp_path / "busy"))
        for _ in range(5):
            waiting = stack.enter_context(socket.socket(socket.AF_UNIX))
            waiting.setblocking(False)
            if waiting.connect_ex(str(tmp_path / "busy")):
                break
        assert unix_socket.is_listening(tmp_path / "busy")


@pytest.mark.parametrize(("mode", "is_accepted"), [(0o400, True), (0o440, True), (0o444, False), (0o420, False)])
@pytest.mark.root
def test_a_group_may_read_the_secret_that_root_gives_to_another_user(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mode: int, is_accepted: bool
) -> None:
    file = tmp_path / "tls.key"
    file.write_text("secret")
    file.chmod(mode)
    monkeypatch.setattr(private_files.os, "geteuid", lambda: 1000)
    with (
        contextlib.nullcontext()
        if is_accepted
        else pytest.raises(HostEnvironmentError, match="other users may be able to read")
    ):
        private_files.check_private_file(file)


def test_a_group_may_not_read_ones_own_secret(tmp_path: Path) -> None:
    file = tmp_path / "tls.key"
    file.write_text("secret")
    file.chmod(0o440)
    with pytest.raises(HostEnvironmentError, match="other users may be able to read"):
        private_files.check_private_file(file)


def test_a_chosen_runtime_directory_must_be_private(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.undo()
    monkeypatch.setenv(RUNTIME_DIR_VARIABLE, str(tmp_path / "run"))
    assert runtime_directory() == tmp_path / "run"
    (tmp_path / "run").chmod(0o777)
    with pytest.raises(HostEnvironmentError, match="other users can access it"):
        runtime_directory()
    monkeypatch.setenv(RUNTIME_DIR_VARIABLE, "run")
    with pytest.raises(HostEnvironmentError, match="expected an absolute path"):
        runtime_directory()


def test_a_start_removes_the_files_of_temporary_peers_and_of_ended_namespaces() -> None:
    killed, new = (unix_socket.server_socket_path(f"127.0.0.1:{port}") for port in (7480, 7482))
    folder = new.parent
    with listening(killed), listening(folder / "127.0.0.1-7480.0-0.sock"), listening(folder / "proxy-killed"):
        unix_socket.describe_peer("127.0.0.1:7480")
        UsageLock.create(unix_socket.usage_lock_path(killed)).close()
    assert not unix_socket.was_killed("127.0.0.1:7480")
    lock = UsageLock.create(unix_socket.usage_lock_path(new))
    with contextlib.closing(lock), listening(folder / "proxy-live"), listening(folder / "new"):
        unix_socket.publish_socket(folder / "new", new)
    assert set(os.listdir(folder)) == {new.name, lock.path.name, "127.0.0.1-7482.sock", "proxy-live"}
