"""Where commands keep and look for files, unless they are told."""

from __future__ import annotations

import os
import pwd
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftchaos.cli.main import main
from raftchaos.config import peer_settings
from tests.support.cli import CliResult

Command = Callable[..., CliResult]


def test_a_user_without_a_home_is_told_what_to_set(raftchaos: Command, monkeypatch: pytest.MonkeyPatch) -> None:
    """A container with an arbitrary user id and an empty environment."""

    def nobody(_: int) -> None:
        raise KeyError("uid not found")

    for variable in ("HOME", "XDG_STATE_HOME", "XDG_CONFIG_HOME"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setattr(pwd, "getpwuid", nobody)
    done = raftchaos("peer", "--name", "n")
    assert (done.code, "HOME" in done.err, "--data-dir" in done.err) == (5, True, True)
    assert f"the user {os.geteuid()}" in done.err
    assert peer_settings({"data-dir": "/data"}).data_dir == Path("/data")
    asked = raftchaos("status", "--peer", "127.0.0.1:1")
    assert (asked.code, "home directory" in asked.err) == (3, False), "a command that needs no home asks for none"


@pytest.fixture
def home_of_another(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """As a container has that was built for root, and runs as somebody else."""
    for variable in ("XDG_STATE_HOME", "XDG_CONFIG_HOME"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    (tmp_path / "home").mkdir(mode=0)
    for words in ["status", "--peer", "127.0.0.1:1"], ["fault", "revert", "--all"]:
        main(words)  # imports what it needs, which may be closed to others, too
    user = os.geteuid()
    if user == 0:
        os.seteuid(65534)
    yield tmp_path / "home"
    os.seteuid(user)


def test_a_home_that_is_closed_to_the_user_is_no_home(raftchaos: Command, home_of_another: Path) -> None:
    assert raftchaos("status", "--peer", "127.0.0.1:1").code == 3
    done = raftchaos("fault", "revert", "--all")
    assert (done.code, f"cannot use {home_of_another}" in done.err) == (5, True)


def test_a_command_on_files_finds_the_only_peer_of_the_machine(
    raftchaos: Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its name need not be that of the host."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    none = raftchaos("fault", "revert", "--all")
    assert (none.code, "found no peer" in none.err) == (2, True)
    (tmp_path / "raftchaos" / "node-1").mkdir(parents=True)
    one = raftchaos("fault", "revert", "--all")
    assert str(tmp_path / "raftchaos" / "node-1") in one.err
    (tmp_path / "raftchaos" / "node-2").mkdir()
    several = raftchaos("fault", "revert", "--all")
    assert (several.code, "the peers node-1, node-2" in several.err) == (2, True)
