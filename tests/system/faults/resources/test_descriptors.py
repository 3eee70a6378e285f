"""Tests of exhausting the file descriptors of a process or the host, as seen by processes that open files."""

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

from raftchaos.faults.machine import procfs
from raftchaos.faults.machine.scan_cache import SharedScan
from tests.support.host.fault_driver import INJECTION_KEY
from tests.support.host.stressor_processes import StressorFaultFactory, read_proc_file, stressor_process_tree
from tests.support.waiting import until

OPENER_SCRIPT = """
import sys
for line in sys.stdin:
    try:
        open("/dev/null").close()
        print("open", flush=True)
    except OSError as error:
        print(error.errno, flush=True)
"""


class Opener:
    """A process that opens a file on request and reports the result."""

    def __init__(self, folder: Path) -> None:
        self.script = folder / "opener.py"
        self.script.write_text(OPENER_SCRIPT)
        self.process = subprocess.Popen(
            [sys.executable, str(self.script)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        assert self.try_open() == "open"

    def try_open(self) -> str:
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
    """A running `Opener`."""
    process = Opener(tmp_path)
    yield process
    process.close()


async def test_a_process_can_open_no_more_files(make: StressorFaultFactory, opener: Opener) -> None:
    pid = opener.process.pid
    before = read_proc_file(pid, "limits")
    fault = make("file_descriptors", commandLine=f"*{opener.script}")
    assert fault.resolve() == (f"process:{pid}",)
    await fault.inject()
    assert opener.try_open() == str(errno.EMFILE)
    assert await fault.seen() == [f"process:{pid}"]
    assert await fault.revert() == {"limited": 1, "affected": 1}
    assert opener.try_open() == "open"
    await fault.again()
    assert opener.try_open() == str(errno.EMFILE)
    assert fault.reap() == {"limited": 1, "affected": 1}
    assert read_proc_file(pid, "limits") == before
    opener.close()
    assert fault.reap() == {"affected": 0}


async def test_a_limit_that_is_never_reached_touches_nothing(make: StressorFaultFactory, opener: Opener) -> None:
    fault = make("file_descriptors", commandLine=f"*{opener.script}", leaveFree=100)
    fault.resolve()
    await fault.inject()
    assert opener.try_open() == "open"
    assert await fault.revert() == {"limited": 1, "affected": 0}
    await fault.again()
    assert fault.reap() == {"limited": 1, "affected": 0}


@pytest.mark.root
async def test_another_users_process_in_the_session_does_not_prevent_the_revert(
    make: StressorFaultFactory, opener: Opener
) -> None:
    """The revert lacks the capability to change that process's limits, as it does in a container."""
    fault = make("file_descriptors", commandLine=f"*{opener.script}")
    await fault.inject()
    program = f"from raftchaos.faults.stress import undo; undo.restore_file_limit({fault.plan[0]!r})"

    def revert_beside_another_user() -> None:
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE, user="nobody"):
            command = ["setpriv", "--bounding-set=-sys_resource", sys.executable, "-c", program]
            subprocess.run(command, check=True, timeout=60)

    await asyncio.to_thread(revert_beside_another_user)
    assert opener.try_open() == "open"


@pytest.fixture
def sleepers() -> Iterator[list[subprocess.Popen[bytes]]]:
    """Many idle processes."""
    processes = [subprocess.Popen(["sleep", f"600.{os.getpid()}"]) for _ in range(60)]
    yield processes
    for process in processes:
        process.kill()
        process.wait()


@pytest.mark.parametrize("by", ["main", "reaper"])
async def test_many_processes_get_their_limits_back_together(
    make: StressorFaultFactory, sleepers: list[subprocess.Popen[bytes]], monkeypatch: pytest.MonkeyPatch, by: str
) -> None:
    """Finding children that inherited the lowered limit takes a process scan, which the reverts must share."""
    scans = []
    scan = procfs._scan_process_tree
    monkeypatch.setattr(procfs, "_shared_process_tree", SharedScan(lambda: scans.append(0) or scan()))
    fault = make("file_descriptors", commandLine=f"sleep 600.{os.getpid()}")
    before = [read_proc_file(process.pid, "limits") for process in sleepers]
    await fault.inject()
    assert len(fault.targets) == len(sleepers)
    if by == "main":
        await asyncio.gather(*(fault.fault.revert(INJECTION_KEY, target) for target in fault.targets))
    else:
        fault.reap()
    assert [read_proc_file(process.pid, "limits") for process in sleepers] == before
    assert 0 < len(scans) < len(sleepers)


FORKER_SCRIPT = """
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
    """A process that forks on request. The child gets its own session if its parent is to stay `alive`."""

    def __init__(self, folder: Path) -> None:
        self.script = folder / "forker.py"
        self.script.write_text(FORKER_SCRIPT)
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
    """A running `Forker`."""
    process = Forker(tmp_path)
    yield process
    process.close()


@pytest.mark.parametrize("parent", ["alive", "gone"])
@pytest.mark.parametrize("undone_by", ["main", "reaper"])
async def test_a_child_started_during_the_fault_gets_its_limit_back(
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
    if undone_by == "main":
        await fault.revert()
    else:
        fault.reap()
    assert read_proc_file(child, "limits") == before
    assert resource.prlimit(older, resource.RLIMIT_NOFILE) == (20, hard)  # The fault did not set this limit.


async def test_descriptors_of_the_host_are_held(make: StressorFaultFactory) -> None:
    fault = make("file_descriptors", count=500)
    assert fault.resolve() == ("descriptors",)
    await fault.inject()
    await until(lambda: any(process.num_fds() >= 500 for process in stressor_process_tree(fault)))
    assert await fault.revert() == {"requested": 500, "reached": 500, "affected": 500}
