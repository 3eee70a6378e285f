"""The disk under the undo journal hangs or is read-only: what is on goes off in time, and is written down later.

A real file system on a loop device, frozen as a snapshot or a dead SAN freezes it; a real reaper, and no peer.
"""

from __future__ import annotations

import contextlib
import os
import resource
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftchaos import limits
from raftchaos.agent.data_directory import DataDirectory
from raftchaos.errors import RaftchaosError
from raftchaos.faults.journal.offline_revert import revert_all
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.reaper.main import boot_clock
from raftchaos.faults.reaper.pid_watch import process_start_time, read_stat

BOUND = limits.REVERT_BUDGET + 1.0
"""Within `REVERT_BUDGET` of the end of a lease everything is off; the machine may be busy."""

MAIN = """
import sys, time
from pathlib import Path
from raftchaos.faults.journal.store import UndoJournal
journal = UndoJournal(Path(sys.argv[1]))
print("there", flush=True)
if sys.stdin.readline() == "inject\\n":
    assert journal.try_lock()
    print("writes", flush=True)
    journal.record_open("next/1/0/a/1", "continuous", [])
time.sleep(600)
"""
"""A main that does nothing, or begins an injection whose record it cannot write."""


def until(condition: Callable[[], object], what: str, seconds: float = 30) -> None:
    end = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < end, f"not within {seconds} s: {what}"
        time.sleep(0.01)


class Stage:
    """A file system of its own, an undo journal on it, and victims that stand still by an open record."""

    def __init__(self, disk: Path) -> None:
        self.disk, self.frozen = disk, False
        self.data_dir = self.disk / "data"
        self.journal = UndoJournal(self.data_dir)
        self.children: list[subprocess.Popen[str]] = []

    def pause(self, run: str) -> int:
        """A process that stands still, as `process_pause` leaves it."""
        victim = self._child(["sleep", "600"])
        step = {"do": "processes.resume", "pid": victim.pid, "start": process_start_time(victim.pid), "fault": 0}
        with self.journal.lock(5):
            self.journal.record_open(run, "continuous", [step])
        victim.send_signal(signal.SIGSTOP)
        until(lambda: self.stands(victim.pid), "it stands")
        return victim.pid

    def limit(self, run: str) -> int:
        """A process that may open few files, as `file_descriptors` leaves it."""
        pid = self._child(["sleep", "600"]).pid
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (100, 200))
        note = self.data_dir / f"lowered-{pid}"
        step = {
            "do": "resources.restore_files",
            "pid": pid,
            "start": process_start_time(pid),
            "session": pid,
            "soft": 100,
        }
        with self.journal.lock(5):
            self.journal.record_open(run, "continuous", [{**step, "lowered": str(note)}])
        note.write_text("10\n")
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (10, 200))
        return pid

    @staticmethod
    def stands(pid: int) -> bool:
        stat = read_stat(pid)
        return stat is not None and stat.state == "T"

    def main(self) -> subprocess.Popen[str]:
        main = self._child([sys.executable, "-c", MAIN, str(self.data_dir)])
        assert main.stdout is not None
        assert main.stdout.readline() == "there\n"
        return main

    def inject(self, main: subprocess.Popen[str]) -> None:
        """Let it begin: it waits for the disk then."""
        assert main.stdin is not None
        assert main.stdout is not None
        main.stdin.write("inject\n")
        main.stdin.flush()
        assert main.stdout.readline() == "writes\n"

    def reaper(self, main: subprocess.Popen[str], lease: float) -> subprocess.Popen[str]:
        command = [sys.executable, "-m", "raftchaos.faults.reaper.main", "--data-dir", str(self.data_dir)]
        end = boot_clock() + lease if lease else 0.0
        return self._child([*command, "--main-pid", str(main.pid), "--lease-end", repr(end)])

    def _child(self, command: list[str]) -> subprocess.Popen[str]:
        pipe = subprocess.PIPE
        child = subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, start_new_session=True)
        self.children.append(child)
        return child

    def fail(self, how: str) -> None:
        if how == "hangs":
            subprocess.run(["fsfreeze", "-f", self.disk], check=True)
            self.frozen = True
        else:
            subprocess.run(["mount", "-o", "remount,ro", self.disk], check=False)
            if not os.statvfs(self.disk).f_flag & os.ST_RDONLY:  # something is open for writing
                subprocess.run(["mount", "-o", "remount,abort", self.disk], check=False)

    def thaw(self) -> None:
        if self.frozen:
            subprocess.run(["fsfreeze", "-u", self.disk], check=True)
            self.frozen = False

    def by(self) -> list[str]:
        """Who has marked each record as done."""
        return [record.reverted_by for record in self.journal.records().values()]

    def close(self) -> None:
        self.thaw()
        for child in self.children:
            child.kill()
            child.communicate()
        self.journal.close()
        until(lambda: not self._anybody(), "whoever writes down by himself is through")

    def _anybody(self) -> bool:
        """Whether a process has been told to work there."""
        words = str(self.data_dir).encode()
        for found in Path("/proc").glob("[0-9]*/cmdline"):
            with contextlib.suppress(OSError):
                if words in found.read_bytes():
                    return True
        return False


@pytest.fixture
def stage(small_disk: Path) -> Iterator[Stage]:
    made = Stage(small_disk)
    with contextlib.closing(made):
        yield made


def test_what_is_on_ends_with_its_lease_while_the_disk_hangs(stage: Stage) -> None:
    main = stage.main()
    stage.reaper(main, lease=4)
    until((stage.data_dir / "reaper.sock").exists, "the reaper stands")
    victims = [stage.pause(f"t/1/{number}/a/1") for number in range(3)]
    time.sleep(0.5)  # the reaper reads ahead several times a second
    stage.fail("hangs")
    until(lambda: not any(map(stage.stands, victims)), "they run", 4 + BOUND)
    assert stage.by() == ["", "", ""], "nothing can be written"
    stage.thaw()
    until(lambda: stage.by() == ["reaper"] * 3, "it is written down")
    assert stage.journal.epoch == 1
    assert main.poll() is None
    assert [record.effects for record in stage.journal.records().values()] == [({"signalled": 1, "touched": 1},)] * 3


def test_a_limit_whose_note_cannot_be_removed_holds_up_no_other(stage: Stage) -> None:
    main = stage.main()
    stage.reaper(main, lease=4)
    until((stage.data_dir / "reaper.sock").exists, "the reaper stands")
    victims = [stage.limit(f"t/1/{number}/a/1") for number in range(2)]
    time.sleep(0.5)  # the reaper reads ahead several times a second
    stage.fail("hangs")
    files = resource.RLIMIT_NOFILE
    until(lambda: all(resource.prlimit(pid, files)[0] == 100 for pid in victims), "they may open files", 4 + BOUND)


def test_a_main_that_holds_the_journal_and_waits_for_the_disk_holds_up_nothing(stage: Stage) -> None:
    main = stage.main()
    stage.reaper(main, lease=4)
    until((stage.data_dir / "reaper.sock").exists, "the reaper stands")
    victim = stage.pause("t/1/0/a/1")
    time.sleep(0.5)
    stage.fail("hangs")
    stage.inject(main)
    until(lambda: not stage.stands(victim), "it runs", 4 + BOUND)
    stage.thaw()
    until(lambda: "" not in stage.by(), "it is written down")
    assert main.wait(30) == -signal.SIGKILL


@pytest.mark.parametrize("how", ["hangs", "is read-only"])
def test_what_a_killed_peer_left_goes_off_at_the_next_start(stage: Stage, how: str) -> None:
    main = stage.main()
    reaper = stage.reaper(main, lease=60)
    until((stage.data_dir / "reaper.sock").exists, "the reaper stands")
    victim = stage.pause("t/1/0/a/1")
    for killed in (reaper, main):
        killed.kill()
        killed.wait()
    stage.fail(how)
    stage.reaper(stage.main(), lease=0)
    until(lambda: not stage.stands(victim), "it runs", 20)


def test_a_peer_that_was_killed_and_waits_for_the_disk_keeps_nothing_on(stage: Stage, tmp_path: Path) -> None:
    """It holds its data directory, so that the next start is refused; and yet that one reverts."""
    main = stage.main()
    reaper = stage.reaper(main, lease=60)
    until((stage.data_dir / "reaper.sock").exists, "the reaper stands")
    victim = stage.pause("t/1/0/a/1")
    held = DataDirectory(stage.data_dir)  # by this process, in the place of main
    stage.fail("hangs")
    stage.inject(main)
    reaper.kill()
    reaper.wait()
    main.kill()
    words = ("-m", "raftchaos.cli.main", "peer", "--data-dir", str(stage.data_dir), "--name", "a")
    with (tmp_path / "said").open("w") as said:  # no pipe: the reaper that it starts has it, too
        subprocess.run([sys.executable, *words], stderr=said, timeout=60, check=False)
    assert "in use by another peer" in (tmp_path / "said").read_text()
    until(lambda: not stage.stands(victim), "it runs", 20)
    held.close()
    stage.thaw()
    until(lambda: "" not in stage.by(), "it is written down")


@pytest.mark.parametrize("how", ["hangs", "is read-only"])
def test_a_person_takes_back_and_is_told_what_is_not_written(stage: Stage, how: str) -> None:
    victim = stage.pause("t/1/0/a/1")
    stage.fail(how)
    began = time.monotonic()
    reverted = revert_all(stage.data_dir)
    assert not stage.stands(victim)
    assert time.monotonic() - began < 20, "nobody waits for the disk"
    assert reverted.reverted == ()
    assert reverted.problem_by_run["t/1/0/a/1"].startswith("the run was reverted")
    if how == "hangs":
        stage.thaw()
        until(lambda: stage.by() == ["command"], "it is written down")
    else:
        with pytest.raises(RaftchaosError, match="Read-only"), stage.journal.lock(5):
            stage.journal.mark_done("t/1/0/a/1", (), "main")
