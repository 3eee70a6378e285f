"""File descriptors of a process and of the host that are short, seen by those who open files."""

from __future__ import annotations

import asyncio
import errno
import os
import resource
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftchaos.faults.process import procfs
from raftchaos.faults.process.scan_cache import SharedScan
from tests.support.host.fault_driver import INJECTION_KEY
from tests.support.host.stressor_processes import StressorFaultFactory, read_proc_file, stressor_process_tree
from tests.support.waiting import until

OPENER = """
import sys
for line in sys.stdin:
    try:
        open("/dev/null").close()
        print("open", flush=True)
    except OSError as error:
        print(error.errno, flush=True)
"""


class Opener:
    """A process that opens a file when it is asked to, and says what came of it."""

    def __init__(self, folder: Path) -> None:
        self.script = folder / "opener.py"
        self.script.write_text(OPENER)
        self.process = subprocess.Popen(
            [sys.executable, str(self.script)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        assert self.ask() == "open"

    def ask(self) -> str:
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        self.process.stdin.write("\n")
        self.process.stdin.flush()
        return self.process.stdout.readline().strip()

    def close(self) -> None:
        self.process.kill()
        self.process.communicate()


@pytest.fixture
def opener(tmp_path: Path) -> Iterator[Opener]:
    """One such process."""
    made = Opener(tmp_path)
    yield made
    made.close()


async def test_a_process_can_open_no_more_files(make: StressorFaultFactory, opener: Opener) -> None:
    pid = opener.process.pid
    before = read_proc_file(pid, "limits")
    fault = make("file_descriptors", commandLine=f"*{opener.script}")
    assert fault.resolve() == (f"process:{pid}",)
    await fault.inject()
    assert opener.ask() == str(errno.EMFILE)
    assert await fault.seen() == [f"process:{pid}"]
    assert await fault.revert() == {"limited": 1, "touched": 1}
    assert opener.ask() == "open"
    await fault.again()
    assert opener.ask() == str(errno.EMFILE)
    assert fault.reap() == {"limited": 1, "touched": 1}
    assert read_proc_file(pid, "limits") == before
    opener.close()
    assert fault.reap() == {"touched": 0}


async def test_a_limit_that_nobody_comes_to_touches_nothing(make: StressorFaultFactory, opener: Opener) -> None:
    fault = make("file_descriptors", commandLine=f"*{opener.script}", leave=100)
    fault.resolve()
    await fault.inject()
    assert opener.ask() == "open"
    assert await fault.revert() == {"limited": 1, "touched": 0}
    await fault.again()
    assert fault.reap() == {"limited": 1, "touched": 0}


@pytest.fixture
def sleepers() -> Iterator[list[subprocess.Popen[bytes]]]:
    """Many processes that do nothing."""
    made = [subprocess.Popen(["sleep", f"600.{os.getpid()}"]) for _ in range(60)]
    yield made
    for process in made:
        process.kill()
        process.wait()


@pytest.mark.parametrize("by", ["main", "reaper"])
async def test_many_processes_get_their_limits_back_together(
    make: StressorFaultFactory, sleepers: list[subprocess.Popen[bytes]], monkeypatch: pytest.MonkeyPatch, by: str
) -> None:
    """Whether their children have a lowered limit, too, takes a look at all processes: not one for each of them."""
    looks = []
    look = procfs._scan_process_tree
    monkeypatch.setattr(procfs, "_shared_process_tree", SharedScan(lambda: looks.append(0) or look()))
    fault = make("file_descriptors", commandLine=f"sleep 600.{os.getpid()}")
    before = [read_proc_file(process.pid, "limits") for process in sleepers]
    await fault.inject()
    assert len(fault.targets) == len(sleepers)
    if by == "main":
        await asyncio.gather(*(fault.fault.revert(INJECTION_KEY, target) for target in fault.targets))
    else:
        fault.reap()
    assert [read_proc_file(process.pid, "limits") for process in sleepers] == before
    assert 0 < len(looks) < len(sleepers)


FORKER = """
import os, signal, sys
for line in sys.stdin:
    pid = os.fork()
    if not pid:
        if line.strip() == "alive":
            os.setsid()
        signal.pause()
    print(pid, flush=True)
"""


class Forker:
    """A process that starts another when it is asked to: in a session of its own if its parent stays `alive`."""

    def __init__(self, folder: Path) -> None:
        self.script = folder / "forker.py"
        self.script.write_text(FORKER)
        self.children: list[int] = []
        command = [sys.executable, str(self.script)]
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True
        )

    def fork(self, parent: str) -> int:
        assert self.process.stdin is not None
        assert self.process.stdout is not None
        self.process.stdin.write(f"{parent}\n")
        self.process.stdin.flush()
        self.children.append(int(self.process.stdout.readline()))
        return self.children[-1]

    def end(self) -> None:
        self.process.kill()
        self.process.wait()

    def close(self) -> None:
        self.end()
        for pid in self.children:
            os.kill(pid, signal.SIGKILL)
        self.process.communicate()


@pytest.fixture
def forker(tmp_path: Path) -> Iterator[Forker]:
    """One such process."""
    made = Forker(tmp_path)
    yield made
    made.close()


@pytest.mark.parametrize("parent", ["alive", "gone"])
@pytest.mark.parametrize("undone_by", ["main", "reaper"])
async def test_what_starts_meanwhile_gets_its_files_back(
    make: StressorFaultFactory, forker: Forker, parent: str, undone_by: str
) -> None:
    older = forker.fork(parent)
    before = read_proc_file(older, "limits")
    fault = make("file_descriptors", commandLine=f"*{forker.script}")
    fault.targets = (f"process:{forker.process.pid}",)
    fault.plan = fault.fault.undo_steps(INJECTION_KEY, fault.targets[0])
    await fault.again()
    child = forker.fork(parent)
    assert read_proc_file(child, "limits") != before
    _, hard = resource.prlimit(older, resource.RLIMIT_NOFILE, (20, resource.prlimit(older, resource.RLIMIT_NOFILE)[1]))
    if parent == "gone":
        forker.end()
    await fault.revert() if undone_by == "main" else fault.reap()
    assert read_proc_file(child, "limits") == before
    assert resource.prlimit(older, resource.RLIMIT_NOFILE) == (20, hard)  # that was its own choice


async def test_descriptors_of_the_host_are_held(make: StressorFaultFactory) -> None:
    fault = make("file_descriptors", count=500)
    assert fault.resolve() == ("descriptors",)
    await fault.inject()
    await until(lambda: any(each.num_fds() >= 500 for each in stressor_process_tree(fault)))
    assert await fault.revert() == {"asked": 500, "reached": 500, "touched": 500}
