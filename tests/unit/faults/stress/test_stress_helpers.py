"""Tests of the stressors' helpers that need no privileges: limits of disks and open files, progress and cleanup."""

import errno
import itertools
import os
from pathlib import Path

import pytest

from raftchaos.common.errors import RevertFailed
from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.base import Host
from raftchaos.faults.machine import cgroups, process_tree
from raftchaos.faults.stress import progress_file, undo
from raftchaos.faults.stress.disk_throttle import DiskThrottle, _CgroupDisk, contains_cgroup, unified_cgroup_path
from raftchaos.faults.stress.file_descriptors import limit_leaving_free
from raftchaos.faults.stress.progress_file import ProgressWriter, StressorProgress
from tests.support.fakes.fake_data_plane import FakeDataPlane


@pytest.mark.parametrize(
    ("free", "taken", "limit"),
    [(0, {0, 1, 2}, 3), (0, {0, 1, 2, 9}, 3), (2, {0, 1, 2}, 5), (1, {0, 2}, 3), (0, set(), 0), (3, {1}, 4)],
)
def test_a_descriptor_limit_leaves_the_requested_number_free(free: int, taken: set[int], limit: int) -> None:
    assert limit_leaving_free(free, frozenset(taken)) == limit
    assert len(set(range(limit)) - taken) == free


def fake_cgroup(folder: Path, limit: str, stat: str) -> Path:
    (folder / "io.max").write_text(limit)
    (folder / "io.stat").write_text(stat)
    return folder


def test_io_limits_are_read_and_written(tmp_path: Path) -> None:
    stat = "8:16 rbytes=1 wbytes=1 rios=1 wios=1\n8:0 rbytes=4096 wbytes=100 rios=7 wios=3 dbytes=0 dios=0\n"
    cgroup = fake_cgroup(tmp_path, "8:0 rbps=max wbps=1048576 riops=max wiops=max\n", stat)
    assert cgroups.read_io_limits(cgroup, "8:0") == {"rbps": "max", "wbps": "1048576", "riops": "max", "wiops": "max"}
    assert cgroups.read_io_limits(cgroup, "9:0") == dict.fromkeys(cgroups.IO_LIMIT_KEYS, "max")
    assert cgroups.io_since(cgroup, "8:0", {"rbytes": 96}) == {"read_bytes": 4000, "written_bytes": 100}
    cgroups.write_io_limits(cgroup, "8:0", {"rbps": 5, "wiops": "max"})
    assert (cgroup / "io.max").read_text() == "8:0 rbps=5 wiops=max"


@pytest.mark.parametrize(("limit", "affected"), [(1_000, 5), (1_000_000_000, 0)])
async def test_a_throttle_above_the_traffic_touches_nothing(limit: int, affected: int, tmp_path: Path) -> None:
    throttle = DiskThrottle(Host(proxy=FakeDataPlane(SystemClock()), data_dir=tmp_path))
    throttle._resolved["io:/a 8:0"] = _CgroupDisk(fake_cgroup(tmp_path, "", ""), "8:0")
    (tmp_path / "cgroup.events").write_text("populated 1\nfrozen 0\n")
    throttle.undo_steps("run", "io:/a 8:0")
    parameters = throttle.decode({"name": "x", "path": "/", "writeBytesPerSecond": limit})
    await throttle.inject("run", "io:/a 8:0", parameters, 0, 0)
    (tmp_path / "io.stat").write_text("8:0 rbytes=0 wbytes=4096 rios=0 wios=5")
    assert await throttle.ended_early() == {}
    assert await throttle.effects("run", "io:/a 8:0") == {"read_bytes": 0, "written_bytes": 4096, "affected": affected}
    assert (await throttle.revert("run", "io:/a 8:0"))["affected"] == affected


def test_restoring_the_limits_of_a_removed_cgroup_succeeds(tmp_path: Path) -> None:
    step = {"group": str(tmp_path / "gone"), "device": "8:0", "before": {"rbps": "max"}, "passed": {}}
    assert undo.restore_io_limits(step) == {}
    (tmp_path / "io.stat").write_text("")
    (tmp_path / "io.max").mkdir()
    with pytest.raises(RevertFailed, match="cannot be reverted"):
        undo.restore_io_limits({**step, "group": str(tmp_path)})


@pytest.mark.parametrize("code", [errno.ENODEV, errno.ENXIO])
def test_restoring_the_limits_of_a_removed_disk_succeeds(
    code: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def write(*_: object) -> None:
        raise OSError(code, os.strerror(code))

    cgroup = fake_cgroup(tmp_path, "", "")
    monkeypatch.setattr(cgroups, "write_io_limits", write)
    assert undo.restore_io_limits({"group": str(cgroup), "device": "8:0", "before": {}, "passed": {}}) == {}


def test_cgroup_paths_are_parsed_and_compared() -> None:
    assert unified_cgroup_path("1:cpu:/x\n0::/system.slice/a.service\n") == "/system.slice/a.service"
    assert unified_cgroup_path("1:cpu:/x\n") == "/"
    assert contains_cgroup("/a", "/a/b")
    assert contains_cgroup("/a", "/a")
    assert not contains_cgroup("/a", "/ab")


def test_counts_outlive_their_writer(tmp_path: Path) -> None:
    assert progress_file.read_progress(tmp_path) == StressorProgress()
    file = ProgressWriter(tmp_path)
    file.write(StressorProgress(is_running=True, effect={"cpu_ms": 123_456_789}))
    file.write(StressorProgress(error="x" * 1000, effect={"cpu_ms": 5}))
    file.close()
    progress = progress_file.read_progress(tmp_path)
    assert (progress.is_running, progress.effect) == (False, {"cpu_ms": 5})
    assert (tmp_path / "counts").stat().st_size == 512
    (tmp_path / "counts").write_bytes(b"damaged")
    assert progress_file.read_progress(tmp_path) == StressorProgress()


def test_tokens_differ_between_injections() -> None:
    injections = itertools.product(("peer", "other"), ("a#0", "a#1"), ("cpu", "path:/x"))
    assert len({process_tree.make_token(*injection) for injection in injections}) == 8
    assert process_tree.stressor_pids(process_tree.make_token("nobody", "no", "thing")) == []


def test_killing_a_stressor_returns_the_processes_that_survive(monkeypatch: pytest.MonkeyPatch) -> None:
    scans = iter([[], [7], [7]])
    monkeypatch.setattr(process_tree, "stressor_pids", lambda token: next(scans))
    assert process_tree.kill_stressor("0" * 24, -1.0) == [7]


def test_stopping_a_stressor_that_never_started_succeeds(tmp_path: Path) -> None:
    step = {"token": "0" * 24, "cgroup": "", "folder": str(tmp_path / "f"), "files": [str(tmp_path / "x")]}
    assert undo.stop_stressor(step) == {}
    (tmp_path / "x").mkdir()
    (tmp_path / "x" / "y").write_text("z")
    assert undo.stop_stressor(step) == {}
    assert not (tmp_path / "x").exists()
