"""Tests of the default directories in which commands store and look for files."""

import os
import pwd
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftchaos.cli.main import main
from raftchaos.node.config import peer_settings
from tests.support.cli import CliResult

Command = Callable[..., CliResult]


def test_a_user_without_a_home_gets_a_hint_on_what_to_set(raftchaos: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    """This happens in a container with an arbitrary user id and an empty environment."""

    def unknown_user(_: int) -> None:
        raise KeyError("uid not found")

    for variable in ("HOME", "XDG_STATE_HOME", "XDG_CONFIG_HOME"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setattr(pwd, "getpwuid", unknown_user)
    result = raftchaos("peer", "--name", "n")
    assert (result.code, "HOME" in result.err, "--data-dir" in result.err) == (5, True, True)
    assert f"the user {os.geteuid()}" in result.err
    assert peer_settings({"data-dir": "/data"}).data_dir == Path("/data")
    status_result = raftchaos("status", "--peer", "127.0.0.1:1")
    assert (status_result.code, "home directory" in status_result.err) == (3, False), (
        "this command needs no home directory"
    )


@pytest.fixture
def home_of_another(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """An inaccessible home directory, as in a container that was built for root and runs as another user."""
    for variable in ("XDG_STATE_HOME", "XDG_CONFIG_HOME"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    (tmp_path / "home").mkdir(mode=0)
    for arguments in ["status", "--peer", "127.0.0.1:1"], ["fault", "revert", "--all"]:
        main(arguments)  # Import the commands' modules now, since the other user may not be able to read them.
    user = os.geteuid()
    if user == 0:
        os.seteuid(65534)
    yield tmp_path / "home"
    os.seteuid(user)


def test_an_inaccessible_home_counts_as_no_home(raftchaos: Command, home_of_another: Path) -> None:
    assert raftchaos("status", "--peer", "127.0.0.1:1").code == 3
    result = raftchaos("fault", "revert", "--all")
    assert (result.code, "run the command as the user of the peer" in result.err) == (2, True)


def test_a_command_on_files_finds_the_only_peer_of_the_machine(
    raftchaos: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The peer's name need not be the host name."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    without_peer = raftchaos("fault", "revert", "--all")
    assert (without_peer.code, "found no peer" in without_peer.err) == (2, True)
    (tmp_path / "raftchaos" / "node-1").mkdir(parents=True)
    with_one_peer = raftchaos("node", "force-new-cluster")
    assert str(tmp_path / "raftchaos" / "node-1") in with_one_peer.err
    (tmp_path / "raftchaos" / "node-2").mkdir()
    with_two_peers = raftchaos("node", "force-new-cluster")
    assert (with_two_peers.code, "node-2 on this machine, expected one" in with_two_peers.err) == (2, True)
