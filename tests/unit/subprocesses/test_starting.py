"""What a process that raftchaos starts takes from outside."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import raftchaos
from raftchaos.subprocesses import spawn

TELL = "import copy, os, raftchaos; print(copy.__file__, raftchaos.__file__, os.getcwd(), os.environ.get('RC_CASE'))"


def said(*words: str, **options: Any) -> list[str]:
    """What a process of our own says."""
    process = spawn.start(
        spawn.python_command(*words), spawn.inherited_environment(), stdout=subprocess.PIPE, **options
    )
    return process.communicate(timeout=60)[0].decode().split()


@pytest.fixture
def theirs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The current folder: it has a module and a program with names that everybody uses."""
    (tmp_path / "copy.py").write_text("raise SystemExit('code of somebody else')\n")
    (tmp_path / "nft").write_text("#!/bin/sh\necho code of somebody else\n")
    (tmp_path / "nft").chmod(0o755)
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.parametrize("places", [None, "", ":", ":/nowhere"])
def test_our_own_processes_run_our_code_in_any_folder(
    theirs: Path, monkeypatch: pytest.MonkeyPatch, places: str | None
) -> None:
    if places is None:
        monkeypatch.delenv("PYTHONPATH", raising=False)
    else:
        monkeypatch.setenv("PYTHONPATH", places)
    monkeypatch.setenv("RC_CASE", "mark")
    standard, ours, folder, mark = said("-c", TELL)
    assert standard == os.path.join(os.path.dirname(os.__file__), "copy.py")
    assert ours == os.path.abspath(str(raftchaos.__file__))
    assert (folder, mark) == ("/", "mark"), "the environment belongs to whoever starts a peer"
    assert said("-c", TELL, cwd=theirs)[0] == standard, "also one that has to run there"


def test_a_place_of_modules_that_was_named_is_the_same_one_for_them(
    theirs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (theirs / "more").mkdir()
    (theirs / "more" / "rc_more.py").touch()
    monkeypatch.setenv("PYTHONPATH", "more")
    assert said("-c", "import rc_more; print(rc_more.__file__)") == [str(theirs / "more" / "rc_more.py")]


@pytest.mark.parametrize("places", ["", ":/nowhere"])
@pytest.mark.parametrize("words", [("-m", "raftchaos.cli.main"), (str(Path(sys.executable).with_name("raftchaos")),)])
def test_the_command_takes_nothing_from_the_current_folder(theirs: Path, places: str, words: tuple[str, ...]) -> None:
    (theirs / "click.py").write_text("raise SystemExit('code of somebody else')\n")
    command, environment = [sys.executable, *words, "--version"], {**os.environ, "PYTHONPATH": places}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)
    assert done.stdout.startswith("raftchaos "), done.stderr


def test_programs_are_taken_from_where_nobody_else_can_put_one(theirs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    own = str(theirs / "nft")
    monkeypatch.setenv("PATH", f"{theirs}:/usr/bin")
    assert spawn.find_program("nft") == own, "whoever starts a peer may name a place of his own"
    for path in ("", ".", ":/usr/bin", f"{theirs.name}:/usr/bin"):
        monkeypatch.setenv("PATH", path)
        assert spawn.find_program("nft") != own
    monkeypatch.setenv("PATH", f"{theirs}:/usr/bin")
    for mode in (0o777, 0o1777):  # the second one is that of /tmp
        theirs.chmod(mode)
        spawn.trusted_directories.cache_clear()
        assert spawn.find_program("nft") != own
        assert str(theirs) not in spawn.minimal_environment()["PATH"]
    theirs.chmod(0o755)
    spawn.trusted_directories.cache_clear()
    (theirs / "nft").chmod(0o777)
    assert spawn.find_program("nft") != own


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")
def test_a_folder_of_another_user_is_no_place_of_programs(theirs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (theirs / "bin").mkdir()
    (theirs / "bin" / "nft").symlink_to(theirs / "nft")
    monkeypatch.setenv("PATH", str(theirs / "bin"))
    assert spawn.find_program("nft") == str(theirs / "bin" / "nft")
    os.chown(theirs, 65534, 65534)
    spawn.trusted_directories.cache_clear()
    assert spawn.find_program("nft") != str(theirs / "bin" / "nft"), (
        "its owner can put another folder in the place of bin"
    )


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a link away")
def test_a_link_of_another_user_is_no_place_of_programs(theirs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (theirs / "good").mkdir()
    (theirs / "good" / "nft").symlink_to("/bin/true")
    (theirs / "home").mkdir()
    (theirs / "home" / "bin").symlink_to(theirs / "good")
    monkeypatch.setenv("PATH", str(theirs / "home" / "bin"))
    assert spawn.find_program("nft") == str(theirs / "home" / "bin" / "nft"), "a link of our own is one"
    os.chown(theirs / "home", 65534, 65534)
    spawn.trusted_directories.cache_clear()
    assert spawn.find_program("nft") != str(theirs / "home" / "bin" / "nft"), (
        "its owner can let the link lead elsewhere"
    )


def test_a_link_that_leads_nowhere_keeps_nothing_from_starting(theirs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (theirs / "loop").symlink_to("loop")
    monkeypatch.setenv("PATH", f"{theirs / 'loop'}:/proc/1/root:/usr/bin:/bin")
    assert spawn.run(["true"], timeout=10).returncode == 0


def test_programs_of_others_are_told_little(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("RAFTCHAOS_TOKEN", "RAFTCHAOS_LOAD", "AWS_SECRET_ACCESS_KEY", "LD_PRELOAD", "PYTHONPATH"):
        monkeypatch.setenv(name, "")
    told = spawn.minimal_environment({"MORE": "1"})
    assert "RAFTCHAOS_LOAD" in told, "by its mark it is found again"
    assert told["MORE"] == "1"
    assert not told.keys() & {"RAFTCHAOS_TOKEN", "AWS_SECRET_ACCESS_KEY", "LD_PRELOAD", "PYTHONPATH"}


def test_a_program_that_is_not_there_is_said_to_be_missing() -> None:
    with pytest.raises(FileNotFoundError, match="not installed"):
        spawn.run(["no-such-program"], timeout=1)


GIVEN = """
import sys, uvloop
from raftchaos.subprocesses import spawn

async def main():
    process = await spawn.start_async(["ls", "-l", "/proc/self/fd"], spawn.minimal_environment())
    await process.wait()

spawn.reset_inherited_state()
uvloop.run(main())
"""


def test_what_a_peer_was_given_open_goes_to_nobody(tmp_path: Path) -> None:
    with (tmp_path / "secret").open("w") as file:
        command = [sys.executable, "-c", GIVEN]
        done = subprocess.run(command, pass_fds=[file.fileno()], capture_output=True, text=True, timeout=60, check=True)
    assert "/proc/" in done.stdout, "it has told its files"
    assert "secret" not in done.stdout


def test_a_closed_standard_file_is_not_replaced_by_the_next_one_opened(tmp_path: Path) -> None:
    """Child processes write their logs into standard error: that must not be the undo journal's lock."""
    ours = "import subprocess, sys; from raftchaos.subprocesses import spawn; sys.stderr = open('/dev/null')"
    more = "subprocess.run(['sh', '-c', 'echo more >&2'], check=True)"
    code = f"{ours}; spawn.reset_inherited_state(); lock = open(sys.argv[1], 'w'); {more}"
    command = ["sh", "-c", 'exec "$@" <&- >&- 2>&-', "sh", sys.executable, "-c", code, str(tmp_path / "lock")]
    subprocess.run(command, timeout=60, check=True)
    assert (tmp_path / "lock").read_text() == ""


def test_signals_that_its_starter_blocked_reach_a_peer() -> None:
    code = "from raftchaos.subprocesses import spawn; spawn.reset_inherited_state(); import signal; signal.pause()"

    def block() -> None:
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])

    with subprocess.Popen([sys.executable, "-c", code], preexec_fn=block) as process:
        process.terminate()
        assert process.wait(60) == -signal.SIGTERM
