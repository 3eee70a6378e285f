"""Tests of finding the peer's cgroup under each kind of mount, and of the limits that apply to it."""

import os
from pathlib import Path
from typing import NoReturn

import pytest

from raftchaos.common.errors import Refused
from raftchaos.common.system.clock import SystemClock
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.machine import cgroups
from raftchaos.faults.spec.safeguards import SELF_HARM
from raftchaos.faults.stress import cpu_load, disk_fill, headroom
from raftchaos.faults.stress.stressors.disk_space import DiskSpaceStressor
from tests.support.fakes.fake_data_plane import FakeDataPlane

MEBI = 1024 * 1024
PID = 7
V1 = "4:cpu,cpuacct:/x\n3:memory:{}\n0::/else\n"
V2 = "0::{}\n"


def find_ancestry(
    mount_point: Path, root: str, path: str, own_cgroup: str, kind: str = "cgroup2", extra: str = ""
) -> list[str]:
    """Return the cgroup folders found if the process is in `own_cgroup` below a mount that exposes `root`."""
    (mount_point / own_cgroup).mkdir(parents=True, exist_ok=True)
    (mount_point / own_cgroup / "cgroup.procs").write_text(f"1\n{PID}\n")
    mounts = f"30 1 0:9 / / rw - ext4 /dev/a rw\n31 30 0:10 {root} {mount_point} rw - {kind} cgroup rw,memory\n{extra}"
    cgroup_file = (V1 if kind == "cgroup" else V2).format(path)
    return [
        str(folder.relative_to(mount_point)) for folder in cgroups._find_ancestry("memory", cgroup_file, mounts, PID)
    ]


def test_a_mount_of_cgroup_v2_that_a_later_mount_hides_is_passed_over(tmp_path: Path) -> None:
    (tmp_path / "cgroup.controllers").touch()
    hidden = f"cgroup2 {tmp_path}/unified cgroup2 rw 0 0\n"
    visible = f"cgroup {tmp_path} cgroup2 rw 0 0\n"
    assert cgroups._find_unified_mount_point(hidden + visible) == tmp_path
    assert cgroups._find_unified_mount_point(hidden) is None


@pytest.mark.parametrize("kind", ["cgroup", "cgroup2"])
def test_the_cgroup_is_found_under_each_kind_of_mount(kind: str, tmp_path: Path) -> None:
    layouts = (
        ("/", "/a.slice/b.service", "a.slice/b.service", ["a.slice/b.service", "a.slice", "."]),
        ("/docker/12", "/docker/12", ".", ["."]),  # Docker mounts v1 like this.
        ("/docker/12", "/docker/12/inner", "inner", ["inner", "."]),
        ("/lxc/1", "/lxc/1/../2", ".", ["."]),
        ("/", "/outside/12", ".", ["."]),  # The mounted root differs from the one that the kernel reports.
        ("/../..", "/", "pod/12", ["pod/12", "pod", "."]),  # A cgroup namespace with the host's mount.
    )
    for number, (root, path, own_cgroup, expected) in enumerate(layouts):
        mount_point = tmp_path / str(number)
        assert find_ancestry(mount_point, root, path, own_cgroup, kind) == expected, (root, path)


def test_a_cgroup_without_the_process_is_ignored(tmp_path: Path) -> None:
    (tmp_path / "a").mkdir()
    (tmp_path / "a" / "cgroup.procs").write_text("77\n")
    assert find_ancestry(tmp_path, "/", "/a", "b") == []


MEMORY_FILES = {
    "v2": {"memory.max": 600, "memory.high": 500, "memory.current": 200},
    "v1": {"memory.limit_in_bytes": 500, "memory.usage_in_bytes": 200},
    "v1 with swap": {
        "memory.limit_in_bytes": 550,
        "memory.usage_in_bytes": 100,
        "memory.memsw.limit_in_bytes": 500,
        "memory.memsw.usage_in_bytes": 200,
    },
}


@pytest.mark.parametrize("files", MEMORY_FILES.values(), ids=MEMORY_FILES)
def test_the_tightest_memory_limit_applies(
    files: dict[str, int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    own_cgroup = tmp_path / "own"
    own_cgroup.mkdir()
    for name, size in files.items():
        (tmp_path / name).write_text(f"{size * MEBI}\n")
    (own_cgroup / "memory.max").write_text("max\n")
    (own_cgroup / "memory.current").write_text("5\n")
    (tmp_path / "memory.stat").write_text(f"anon 5\ninactive_file {50 * MEBI}\n")
    monkeypatch.setattr(cgroups, "cgroup_ancestry", lambda controller: (own_cgroup, tmp_path))
    assert headroom.total_memory() == 500 * MEBI
    assert headroom.available_memory() == 350 * MEBI
    # This is the limit of a cgroup that is not visible.
    (own_cgroup / "memory.stat").write_text(f"hierarchical_memory_limit {400 * MEBI}\n")
    assert headroom.total_memory() == 400 * MEBI


def test_processes_and_cpu_time_have_limits_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "pids.max").write_text("100")
    (tmp_path / "pids.current").write_text("30")
    (tmp_path / "cpu.max").write_text("50000 100000")
    monkeypatch.setattr(cgroups, "cgroup_ancestry", lambda controller: (tmp_path,))
    assert headroom.process_headroom() == 70
    assert headroom.cpu_headroom() == (0.4, True)
    fault = cpu_load.make(Host(FakeDataPlane(SystemClock()), tmp_path))
    assert fault.resolve(fault.decode({}), NodeContext("here", ())) == ("cpu",)
    (tmp_path / "pids.current").write_text("35")
    with pytest.raises(Refused, match="65 more processes"):
        fault.resolve(fault.decode({}), NodeContext("here", ()))


def test_the_peers_own_disk_is_not_filled_unless_self_harm_is_disabled(tmp_path: Path) -> None:
    fault = disk_fill.make(Host(FakeDataPlane(SystemClock()), tmp_path))
    with pytest.raises(Refused, match=r"which holds .*this peer's data"):
        fault.resolve(fault.decode({"path": str(tmp_path)}), NodeContext("here", ()))
    assert fault.resolve(fault.decode({"path": str(tmp_path)}), NodeContext("here", (), (SELF_HARM,))) == (
        f"path:{tmp_path}",
    )


def test_the_peers_own_disk_keeps_its_reserve_even_if_a_full_disk_is_requested(tmp_path: Path) -> None:
    fault = disk_fill.make(Host(FakeDataPlane(SystemClock()), tmp_path))
    parameters = fault.decode({"path": str(tmp_path), "full": True})
    (target,) = fault.resolve(parameters, NodeContext("here", (), (SELF_HARM,)))
    assert fault.stressor_class(parameters, target) is DiskSpaceStressor
    stressor_parameters = fault.stressor_parameters(parameters, target, ["filler"])
    assert (stressor_parameters["floor"], stressor_parameters["maintains_floor"]) == (128 * MEBI, True)


def test_a_path_that_cannot_be_inspected_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Python propagates the error of an unreadable link, such as those in /proc for other users' processes."""

    def deny_readlink(path: str) -> NoReturn:
        raise PermissionError(13, "Permission denied", path)

    monkeypatch.setattr(os, "readlink", deny_readlink)
    (tmp_path / "link").symlink_to("/")
    fault = disk_fill.make(Host(FakeDataPlane(SystemClock()), tmp_path))
    with pytest.raises(Refused, match="cannot be inspected: Permission denied"):
        fault.resolve(fault.decode({"path": str(tmp_path / "link")}), NodeContext("here", ()))
