"""Tests of what a process started by raftchaos inherits: modules, programs, environment, descriptors and signals."""

import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

import raftchaos
from raftchaos.common.subprocesses import spawn

PRINT_ORIGINS = (
    "import copy, os, raftchaos; print(copy.__file__, raftchaos.__file__, os.getcwd(), os.environ.get('RC_CASE'))"
)


def python_output(*arguments: str, **options: Any) -> list[str]:
    """Run Python as raftchaos runs its own child processes, and return the words of its output."""
    process = spawn.start(
        spawn.python_command(*arguments), spawn.inherited_environment(), stdout=subprocess.PIPE, **options
    )
    return process.communicate(timeout=60)[0].decode().split()


@pytest.fixture
def theirs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An untrusted working directory that contains a module and a program with common names."""
    (tmp_path / "copy.py").write_text("raise SystemExit('code of somebody else')\n")
    (tmp_path / "nft").write_text("#!/bin/sh\necho code of somebody else\n")
    (tmp_path / "nft").chmod(0o755)
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.parametrize("places", [None, "", ":", ":/nowhere"])
def test_child_processes_run_raftchaos_code_in_any_directory(
    theirs: Path, monkeypatch: pytest.MonkeyPatch, places: str | None
) -> None:
    if places is None:
        monkeypatch.delenv("PYTHONPATH", raising=False)
    else:
        monkeypatch.setenv("PYTHONPATH", places)
    monkeypatch.setenv("RC_CASE", "mark")
    stdlib_module, package, folder, mark = python_output("-c", PRINT_ORIGINS)
    assert stdlib_module == os.path.join(os.path.dirname(os.__file__), "copy.py")
    assert package == os.path.abspath(str(raftchaos.__file__))
    assert (folder, mark) == ("/", "mark"), "the environment of the peer is inherited"
    assert python_output("-c", PRINT_ORIGINS, cwd=theirs)[0] == stdlib_module, (
        "this also holds for a process that runs in that directory"
    )


def test_a_relative_pythonpath_means_the_same_directory_in_child_processes(
    theirs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (theirs / "more").mkdir()
    (theirs / "more" / "rc_more.py").touch()
    monkeypatch.setenv("PYTHONPATH", "more")
    assert python_output("-c", "import rc_more; print(rc_more.__file__)") == [str(theirs / "more" / "rc_more.py")]


@pytest.mark.parametrize("places", ["", ":/nowhere"])
@pytest.mark.parametrize("words", [("-m", "raftchaos.cli.main"), (str(Path(sys.executable).with_name("raftchaos")),)])
def test_the_command_takes_nothing_from_the_current_folder(theirs: Path, places: str, words: tuple[str, ...]) -> None:
    (theirs / "click.py").write_text("raise SystemExit('code of somebody else')\n")
    command = [sys.executable, *words, "--version"]
    environment = {**os.environ, "PYTHONPATH": places}
    process = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)
    assert process.stdout.startswith("raftchaos "), process.stderr


def test_programs_are_found_only_in_directories_that_other_users_cannot_write(
    theirs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    program = str(theirs / "nft")
    monkeypatch.setenv("PATH", f"{theirs}:/usr/bin")
    assert spawn.find_program("nft") == program, "the user who starts a peer may add a private directory"
    for path in ("", ".", ":/usr/bin", f"{theirs.name}:/usr/bin"):
        monkeypatch.setenv("PATH", path)
        assert spawn.find_program("nft") != program
    monkeypatch.setenv("PATH", f"{theirs}:/usr/bin")
    for mode in (0o777, 0o1777):  # The second mode is that of /tmp.
        theirs.chmod(mode)
        spawn.trusted_directories.cache_clear()
        assert spawn.find_program("nft") != program
        assert str(theirs) not in spawn.minimal_environment()["PATH"]
    theirs.chmod(0o755)
    spawn.trusted_directories.cache_clear()
    (theirs / "nft").chmod(0o777)
    assert spawn.find_program("nft") != program


@pytest.mark.root
def test_a_folder_of_another_user_is_not_searched_for_programs(theirs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (theirs / "bin").mkdir()
    (theirs / "bin" / "nft").symlink_to(theirs / "nft")
    monkeypatch.setenv("PATH", str(theirs / "bin"))
    assert spawn.find_program("nft") == str(theirs / "bin" / "nft")
    os.chown(theirs, 65534, 65534)
    spawn.trusted_directories.cache_clear()
    assert spawn.find_program("nft") != str(theirs / "bin" / "nft"), (
        "its owner can put another folder in the place of bin"
    )


@pytest.mark.root
def test_a_link_of_another_user_is_not_searched_for_programs(theirs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (theirs / "good").mkdir()
    (theirs / "good" / "nft").symlink_to("/bin/true")
    (theirs / "home").mkdir()
    (theirs / "home" / "bin").symlink_to(theirs / "good")
    monkeypatch.setenv("PATH", str(theirs / "home" / "bin"))
    assert spawn.find_program("nft") == str(theirs / "home" / "bin" / "nft"), "a link of the same user is trusted"
    os.chown(theirs / "home", 65534, 65534)
    spawn.trusted_directories.cache_clear()
    assert spawn.find_program("nft") != str(theirs / "home" / "bin" / "nft"), "its owner can point the link elsewhere"


def test_a_broken_link_in_path_does_not_prevent_starting(theirs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (theirs / "loop").symlink_to("loop")
    monkeypatch.setenv("PATH", f"{theirs / 'loop'}:/proc/1/root:/usr/bin:/bin")
    assert spawn.run(["true"], timeout=10).returncode == 0


def test_external_programs_get_a_minimal_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("RAFTCHAOS_TOKEN", "RAFTCHAOS_LOAD", "AWS_SECRET_ACCESS_KEY", "LD_PRELOAD", "PYTHONPATH"):
        monkeypatch.setenv(name, "")
    environment = spawn.minimal_environment({"MORE": "1"})
    assert "RAFTCHAOS_LOAD" in environment, "a stressor's processes are found by this variable"
    assert environment["MORE"] == "1"
    assert not environment.keys() & {"RAFTCHAOS_TOKEN", "AWS_SECRET_ACCESS_KEY", "LD_PRELOAD", "PYTHONPATH"}


def test_a_missing_program_is_reported_as_not_installed() -> None:
    with pytest.raises(FileNotFoundError, match="not installed"):
        spawn.run(["no-such-program"], timeout=1)


LIST_DESCRIPTORS_SCRIPT = """
import sys, uvloop
from raftchaos.common.subprocesses import spawn

async def main():
    process = await spawn.start_async(["ls", "-l", "/proc/self/fd"], spawn.minimal_environment())
    await process.wait()

spawn.reset_inherited_state()
uvloop.run(main())
"""


def test_descriptors_that_a_peer_inherited_are_not_passed_on(tmp_path: Path) -> None:
    with (tmp_path / "secret").open("w") as file:
        command = [sys.executable, "-c", LIST_DESCRIPTORS_SCRIPT]
        process = subprocess.run(
            command, pass_fds=[file.fileno()], capture_output=True, text=True, timeout=60, check=True
        )
    assert "/proc/" in process.stdout, "the child has listed its descriptors"
    assert "secret" not in process.stdout


def test_a_closed_standard_descriptor_is_not_reused_by_the_next_open_file(tmp_path: Path) -> None:
    """Child processes log to standard error, which must therefore never become the undo journal's lock file."""
    setup = "import subprocess, sys; from raftchaos.common.subprocesses import spawn; sys.stderr = open('/dev/null')"
    write_to_stderr = "subprocess.run(['sh', '-c', 'echo more >&2'], check=True)"
    code = f"{setup}; spawn.reset_inherited_state(); lock = open(sys.argv[1], 'w'); {write_to_stderr}"
    command = ["sh", "-c", 'exec "$@" <&- >&- 2>&-', "sh", sys.executable, "-c", code, str(tmp_path / "lock")]
    subprocess.run(command, timeout=60, check=True)
    assert (tmp_path / "lock").read_text() == ""


def test_signals_that_its_parent_blocked_reach_a_peer() -> None:
    code = (
        "from raftchaos.common.subprocesses import spawn; spawn.reset_inherited_state(); import signal; signal.pause()"
    )

    def block() -> None:
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])

    with subprocess.Popen([sys.executable, "-c", code], preexec_fn=block) as process:
        process.terminate()
        assert process.wait(60) == -signal.SIGTERM
