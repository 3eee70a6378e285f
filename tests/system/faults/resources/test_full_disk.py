"""Tests that a disk on which the experiment wants no room left is really full, and does not count as full otherwise."""

import contextlib
import errno
import os
import resource
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from raftchaos.common.errors import Refused
from raftchaos.experiments.reasons.execution import AmountNotReached, TargetPartlyMissed
from raftchaos.faults.base import NodeContext
from raftchaos.faults.spec.safeguards import SELF_HARM
from raftchaos.faults.stress import progress_file
from raftchaos.proxy.results.coverage import Miss, MissCause
from raftchaos.verdicts.evaluation.fault_coverage import shortfall
from tests.support.disk_space import free_bytes
from tests.support.host.fault_driver import FaultDriver
from tests.support.host.stressor_processes import MEBIBYTE, StressorFaultFactory
from tests.support.requirements import require_programs
from tests.support.waiting import until

pytestmark = pytest.mark.root

ROOM_LEFT: Final = TargetPartlyMissed((Miss(MissCause.ROOM_LEFT, 1),))
DISK_BYTES: Final = 320 * MEBIBYTE  # XFS needs 300 MiB.
PROGRAM: Final = """
import ctypes, sys, time
name, path, mode, habit = sys.argv[1:]
PR_SET_NAME = 15
ctypes.CDLL(None).prctl(PR_SET_NAME, name.encode())
file = open(path, mode)
print(flush=True)
while habit == "reopens":
    file.write("entry")
    file.close()
    time.sleep(0.02)
    file = open(path, mode)
time.sleep(600)
"""


@pytest.fixture(params=["ext4", "xfs", "btrfs", "tmpfs"])
def any_disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
    """A small file system with its default settings. For ext4, those reserve blocks for root."""
    folder = tmp_path / "disk"
    folder.mkdir()
    image = tmp_path / "image"
    if request.param == "tmpfs":
        source = ["-t", "tmpfs", "-o", f"size={DISK_BYTES}", "none"]
    else:
        require_programs(f"mkfs.{request.param}")
        with image.open("wb") as file:
            file.truncate(DISK_BYTES)
        subprocess.run([f"mkfs.{request.param}", "-q", image], check=True)
        source = ["-o", "loop", str(image)]
    subprocess.run(["mount", *source, folder], check=True)
    yield folder
    subprocess.run(["umount", folder], check=True)
    image.unlink(missing_ok=True)


def can_append(file: Path) -> bool:
    """Return whether root can add a block to a file."""
    try:
        with file.open("ab") as stream:
            stream.write(os.urandom(4096))
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
        return False
    return True


def reported_effect(fault: FaultDriver) -> dict[str, int]:
    """Return the counters of an active fault."""
    return dict(progress_file.read_progress(Path(fault.plan[0]["folder"])).effect)


async def test_the_writes_of_root_fail_until_the_fault_ends(any_disk: Path, make: StressorFaultFactory) -> None:
    log = any_disk / "log"
    assert can_append(log)
    fault = make("disk_fill", path=str(any_disk), full=True)
    await fault.inject()
    await until(lambda: reported_effect(fault).get("full_ms") and "room_left" not in reported_effect(fault), 60)
    assert [can_append(log) for _ in range(10)] == [False] * 10
    assert shortfall("disk_fill", await fault.revert()) is None
    await until(lambda: can_append(log))
    assert set(os.listdir(any_disk)) <= {"log", "lost+found"}


async def test_space_that_is_freed_later_is_taken_too(small_disk: Path, make: StressorFaultFactory) -> None:
    old_log = small_disk / "old"
    old_log.write_bytes(bytes(50 * MEBIBYTE))
    await make("disk_fill", path=str(small_disk), full=True).inject()
    await until(lambda: free_bytes(small_disk) == 0)
    old_log.unlink()
    os.sync()
    await until(lambda: free_bytes(small_disk) == 0)
    assert not can_append(small_disk / "log")


async def test_100_percent_leaves_room_and_does_not_count_as_full(small_disk: Path, make: StressorFaultFactory) -> None:
    fault = make("disk_fill", path=str(small_disk), percent=100)
    assert "will not be full: 64 MiB stay free (set `full: true`" in fault.foretell()[0]
    await fault.inject()
    await until(lambda: free_bytes(small_disk) < 65 * MEBIBYTE)
    assert can_append(small_disk / "log")
    assert shortfall("disk_fill", await fault.revert()) == ROOM_LEFT


async def test_a_percentage_that_the_reserve_prevents_is_not_reached(
    small_disk: Path, make: StressorFaultFactory
) -> None:
    fault = make("disk_fill", path=str(small_disk), percent=99)
    await fault.inject()
    await until(lambda: free_bytes(small_disk) < 65 * MEBIBYTE)
    assert isinstance(shortfall("disk_fill", await fault.revert()), AmountNotReached)


async def test_a_limit_that_stops_only_the_fault_does_not_count_as_full(
    small_disk: Path, make: StressorFaultFactory
) -> None:
    """A user's quota is such a limit, and so is the maximum file size of a process."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    fault = make("disk_fill", path=str(small_disk), full=True)
    resource.setrlimit(resource.RLIMIT_FSIZE, (100 * MEBIBYTE, before[1]))
    try:
        await fault.inject()
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    await until(lambda: reported_effect(fault)["reached"] > 99 * MEBIBYTE)
    assert can_append(small_disk / "log")
    assert shortfall("disk_fill", await fault.revert()) == ROOM_LEFT


async def test_the_disk_of_the_peer_is_never_filled_completely(small_disk: Path) -> None:
    data = small_disk / "peer"
    data.mkdir()
    parameters = {"path": str(small_disk), "full": True}
    with pytest.raises(Refused, match="this peer's data"):
        FaultDriver("disk_fill", parameters, data).resolve()
    fault = FaultDriver("disk_fill", parameters, data, node=NodeContext("here", (), (SELF_HARM,)))
    assert "128 MiB always stay free for this peer's data" in fault.foretell()[0]
    await fault.inject()
    try:
        await until(lambda: free_bytes(small_disk) < 130 * MEBIBYTE)
        assert free_bytes(small_disk) > 127 * MEBIBYTE
    finally:
        effect = await fault.revert()
    assert shortfall("disk_fill", effect) == ROOM_LEFT


def test_the_root_file_system_is_refused(make: StressorFaultFactory) -> None:
    with pytest.raises(Refused, match="which holds /"):
        make("disk_fill", path="/", full=True).resolve()


@contextlib.contextmanager
def program(name: str, file: Path, mode: str, habit: str = "keeps it open") -> Iterator[int]:
    """Run a process with this name that uses a file, and return its PID."""
    file.touch()
    with subprocess.Popen([sys.executable, "-c", PROGRAM, name, file, mode, habit], stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout is not None
            process.stdout.readline()
            yield process.pid
        finally:
            process.kill()


def test_a_dry_run_names_the_programs_that_write_there(
    small_disk: Path, tmp_path: Path, make: StressorFaultFactory
) -> None:
    assert "no program was seen writing" in make("disk_fill", path=str(small_disk), full=True).foretell()[0]
    (small_disk / "empty").mkdir()
    with (
        program("database", small_disk / "table", "r+") as database_pid,
        program("logger", small_disk / "log", "a", "reopens") as logger_pid,
        program("reader", small_disk / "page", "r"),
        program("elsewhere", tmp_path / "other", "a", "reopens"),
    ):
        (description,) = make("disk_fill", path=str(small_disk / "empty"), full=True).foretell()
    assert f"database (PID {database_pid})" in description
    assert f"logger (PID {logger_pid})" in description
    assert "reader" not in description
    assert "elsewhere" not in description
