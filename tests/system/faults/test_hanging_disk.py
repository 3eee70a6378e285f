"""Tests that faults are reverted in time, and recorded later, if the undo journal's disk hangs or is read-only.

The tests use a real file system on a loop device, frozen as a snapshot or a dead SAN would freeze it. They run a real
reaper but no peer.
"""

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

from raftchaos.common import limits
from raftchaos.common.errors import RaftchaosError
from raftchaos.faults.journal.offline_revert import revert_all
from raftchaos.faults.journal.store import UndoJournal
from raftchaos.faults.machine.pid_watch import process_start_time, read_stat
from raftchaos.faults.reaper.main import boot_clock
from raftchaos.node.data_directory import DataDirectory

pytestmark = pytest.mark.root

REVERT_BOUND_SECONDS = limits.REVERT_BUDGET + 1.0
"""Everything is reverted within `REVERT_BUDGET` of the lease's end. The extra second allows for a busy machine."""

MAIN_SCRIPT = """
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
"""A main process that is idle, or begins an injection whose record it cannot write."""


def until(condition: Callable[[], object], description: str, seconds: float = 30) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"not within {seconds} s: {description}"
        time.sleep(0.01)


class FailingDisk:
    """A dedicated file system with an undo journal on it, and victim processes that have open undo records."""

    def __init__(self, disk: Path) -> None:
        self.disk = disk
        self.frozen = False
        self.data_dir = self.disk / "data"
        self.journal = UndoJournal(self.data_dir)
        self.children: list[subprocess.Popen[str]] = []

    def pause(self, run: str) -> int:
        """Start a process, pause it as `process_pause` would, and return its PID."""
        victim = self._child(["sleep", "600"])
        step = {"do": "processes.resume", "pid": victim.pid, "start": process_start_time(victim.pid), "fault": 0}
        with self.journal.lock(5):
            self.journal.record_open(run, "continuous", [step])
        victim.send_signal(signal.SIGSTOP)
        until(lambda: self.is_paused(victim.pid), "the victim is paused")
        return victim.pid

    def limit(self, run: str) -> int:
        """Start a process, lower its descriptor limit as `file_descriptors` would, and return its PID."""
        pid = self._child(["sleep", "600"]).pid
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (100, 200))
        marker_file = self.data_dir / f"lowered-{pid}"
        step = {
            "do": "resources.restore_files",
            "pid": pid,
            "start": process_start_time(pid),
            "session": pid,
            "soft": 100,
        }
        with self.journal.lock(5):
            self.journal.record_open(run, "continuous", [{**step, "lowered": str(marker_file)}])
        marker_file.write_text("10\n")
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (10, 200))
        return pid

    @staticmethod
    def is_paused(pid: int) -> bool:
        stat = read_stat(pid)
        return stat is not None and stat.state == "T"

    def main(self) -> subprocess.Popen[str]:
        main = self._child([sys.executable, "-c", MAIN_SCRIPT, str(self.data_dir)])
        assert main.stdout is not None
        assert main.stdout.readline() == "there\n"
        return main

    def inject(self, main: subprocess.Popen[str]) -> None:
        """Let the main process begin an injection, which then blocks on the disk."""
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

    def reverted_by(self) -> list[str]:
        """Return which component marked each record as done."""
        return [record.reverted_by for record in self.journal.records().values()]

    def close(self) -> None:
        self.thaw()
        for child in self.children:
            child.kill()
            child.communicate()
        self.journal.close()
        until(lambda: not self._is_in_use(), "all background writers have exited")

    def _is_in_use(self) -> bool:
        """Return whether any process has the data directory on its command line."""
        data_dir = str(self.data_dir).encode()
        for cmdline in Path("/proc").glob("[0-9]*/cmdline"):
            with contextlib.suppress(OSError):
                if data_dir in cmdline.read_bytes():
                    return True
        return False


@pytest.fixture
def stage(small_disk: Path) -> Iterator[FailingDisk]:
    disk = FailingDisk(small_disk)
    with contextlib.closing(disk):
        yield disk


def test_faults_end_with_their_lease_while_the_disk_hangs(stage: FailingDisk) -> None:
    main = stage.main()
    stage.reaper(main, lease=4)
    until((stage.data_dir / "reaper.sock").exists, "the reaper is running")
    victims = [stage.pause(f"t/1/{number}/a/1") for number in range(3)]
    time.sleep(0.5)  # the reaper reads ahead several times a second
    stage.fail("hangs")
    until(lambda: not any(map(stage.is_paused, victims)), "they run", 4 + REVERT_BOUND_SECONDS)
    assert stage.reverted_by() == ["", "", ""], "nothing can be written"
    stage.thaw()
    until(lambda: stage.reverted_by() == ["reaper"] * 3, "the revert is recorded")
    assert stage.journal.epoch == 1
    assert main.poll() is None
    assert [record.effects for record in stage.journal.records().values()] == [({"signalled": 1, "affected": 1},)] * 3


def test_a_limit_whose_marker_file_cannot_be_removed_blocks_no_other(stage: FailingDisk) -> None:
    main = stage.main()
    stage.reaper(main, lease=4)
    until((stage.data_dir / "reaper.sock").exists, "the reaper is running")
    victims = [stage.limit(f"t/1/{number}/a/1") for number in range(2)]
    time.sleep(0.5)  # the reaper reads ahead several times a second
    stage.fail("hangs")
    files = resource.RLIMIT_NOFILE
    until(
        lambda: all(resource.prlimit(pid, files)[0] == 100 for pid in victims),
        "they may open files",
        4 + REVERT_BOUND_SECONDS,
    )


def test_a_main_process_that_holds_the_lock_and_waits_for_the_disk_blocks_no_revert(stage: FailingDisk) -> None:
    main = stage.main()
    stage.reaper(main, lease=4)
    until((stage.data_dir / "reaper.sock").exists, "the reaper is running")
    victim = stage.pause("t/1/0/a/1")
    time.sleep(0.5)
    stage.fail("hangs")
    stage.inject(main)
    until(lambda: not stage.is_paused(victim), "it runs", 4 + REVERT_BOUND_SECONDS)
    stage.thaw()
    until(lambda: "" not in stage.reverted_by(), "the revert is recorded")
    assert main.wait(30) == -signal.SIGKILL


@pytest.mark.parametrize("how", ["hangs", "is read-only"])
def test_the_faults_of_a_killed_peer_are_reverted_at_the_next_start(stage: FailingDisk, how: str) -> None:
    main = stage.main()
    reaper = stage.reaper(main, lease=60)
    until((stage.data_dir / "reaper.sock").exists, "the reaper is running")
    victim = stage.pause("t/1/0/a/1")
    for killed in (reaper, main):
        killed.kill()
        killed.wait()
    stage.fail(how)
    stage.reaper(stage.main(), lease=0)
    until(lambda: not stage.is_paused(victim), "it runs", 20)


def test_a_killed_peer_that_waits_for_the_disk_leaves_no_fault_active(stage: FailingDisk, tmp_path: Path) -> None:
    """The killed peer still holds its data directory, so the next start is refused, but that start still reverts."""
    main = stage.main()
    reaper = stage.reaper(main, lease=60)
    until((stage.data_dir / "reaper.sock").exists, "the reaper is running")
    victim = stage.pause("t/1/0/a/1")
    held = DataDirectory(stage.data_dir)  # This process holds it in place of the main process.
    stage.fail("hangs")
    stage.inject(main)
    reaper.kill()
    reaper.wait()
    main.kill()
    arguments = ("-m", "raftchaos.cli.main", "peer", "--data-dir", str(stage.data_dir), "--name", "a")
    with (tmp_path / "said").open("w") as stderr:  # A pipe would not close, because the reaper inherits it.
        subprocess.run([sys.executable, *arguments], stderr=stderr, timeout=60, check=False)
    assert "in use by another peer" in (tmp_path / "said").read_text()
    until(lambda: not stage.is_paused(victim), "it runs", 20)
    held.close()
    stage.thaw()
    until(lambda: "" not in stage.reverted_by(), "the revert is recorded")


@pytest.mark.parametrize("how", ["hangs", "is read-only"])
def test_a_manual_revert_works_and_reports_what_was_not_recorded(stage: FailingDisk, how: str) -> None:
    victim = stage.pause("t/1/0/a/1")
    stage.fail(how)
    began = time.monotonic()
    reverted = revert_all(stage.data_dir)
    assert not stage.is_paused(victim)
    assert time.monotonic() - began < 20, "the revert does not wait for the disk"
    assert reverted.reverted == ()
    assert reverted.problem_by_run["t/1/0/a/1"].startswith("the run was reverted")
    if how == "hangs":
        stage.thaw()
        until(lambda: stage.reverted_by() == ["command"], "the revert is recorded")
    else:
        with pytest.raises(RaftchaosError, match="Read-only"), stage.journal.lock(5):
            stage.journal.mark_done("t/1/0/a/1", (), "main")
