"""Where our control group is, in each of the ways that control groups are mounted, and what binds there."""

from __future__ import annotations

import os
from pathlib import Path
from typing import NoReturn

import pytest

from raftchaos.clock import SystemClock
from raftchaos.errors import Refused
from raftchaos.faults.base import Host, NodeContext
from raftchaos.faults.stress import cgroups, cpu_load, disk_fill, headroom
from raftchaos.model.spec.safety import SELF_HARM
from tests.support.fakes.fake_data_plane import FakeDataPlane

MEBI = 1024 * 1024
PID = 7
V1, V2 = "4:cpu,cpuacct:/x\n3:memory:{}\n0::/else\n", "0::{}\n"


def found(place: Path, root: str, path: str, here: str, kind: str = "cgroup2", more: str = "") -> list[str]:
    """The folders that are found where our group is at `here`, below a mount that shows a hierarchy from `root` on."""
    (place / here).mkdir(parents=True, exist_ok=True)
    (place / here / "cgroup.procs").write_text(f"1\n{PID}\n")
    mounts = f"30 1 0:9 / / rw - ext4 /dev/a rw\n31 30 0:10 {root} {place} rw - {kind} cgroup rw,memory\n{more}"
    names = (V1 if kind == "cgroup" else V2).format(path)
    return [str(folder.relative_to(place)) for folder in cgroups._find_ancestry("memory", names, mounts, PID)]


@pytest.mark.parametrize("kind", ["cgroup", "cgroup2"])
def test_each_way_of_mounting(kind: str, tmp_path: Path) -> None:
    ways = (
        ("/", "/a.slice/b.service", "a.slice/b.service", ["a.slice/b.service", "a.slice", "."]),
        ("/docker/12", "/docker/12", ".", ["."]),  # as Docker mounts v1
        ("/docker/12", "/docker/12/inner", "inner", ["inner", "."]),
        ("/lxc/1", "/lxc/1/../2", ".", ["."]),
        ("/", "/outside/12", ".", ["."]),  # the root shown is another than the kernel says
        ("/../..", "/", "pod/12", ["pod/12", "pod", "."]),  # a cgroup namespace, and the machine's mount
    )
    for number, (root, path, here, expected) in enumerate(ways):
        place = tmp_path / str(number)
        assert found(place, root, path, here, kind) == expected, (root, path)


def test_a_folder_that_we_are_not_in_does_not_count(tmp_path: Path) -> None:
    (tmp_path / "a").mkdir()
    (tmp_path / "a" / "cgroup.procs").write_text("77\n")
    assert found(tmp_path, "/", "/a", "b") == []


GROUPS = {
    "v2": {"memory.max": 600, "memory.high": 500, "memory.current": 200},
    "v1": {"memory.limit_in_bytes": 500, "memory.usage_in_bytes": 200},
    "v1 with swap": {
        "memory.limit_in_bytes": 550, "memory.usage_in_bytes": 100,
        "memory.memsw.limit_in_bytes": 500, "memory.memsw.usage_in_bytes": 200,
    },
}  # fmt: skip


@pytest.mark.parametrize("files", GROUPS.values(), ids=GROUPS)
def test_the_nearest_limit_of_memory(files: dict[str, int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    own = tmp_path / "own"
    own.mkdir()
    for name, size in files.items():
        (tmp_path / name).write_text(f"{size * MEBI}\n")
    (own / "memory.max").write_text("max\n")
    (own / "memory.current").write_text("5\n")
    (tmp_path / "memory.stat").write_text(f"anon 5\ninactive_file {50 * MEBI}\n")
    monkeypatch.setattr(cgroups, "cgroup_ancestry", lambda controller: (own, tmp_path))
    assert headroom.total_memory() == 500 * MEBI
    assert headroom.available_memory() == 350 * MEBI
    (own / "memory.stat").write_text(f"hierarchical_memory_limit {400 * MEBI}\n")  # of a group that we do not see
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


def test_the_disk_of_the_peer_is_not_filled_unless_that_is_meant(tmp_path: Path) -> None:
    fault = disk_fill.make(Host(FakeDataPlane(SystemClock()), tmp_path))
    with pytest.raises(Refused, match=r"which holds .*this peer's data"):
        fault.resolve(fault.decode({"path": str(tmp_path)}), NodeContext("here", ()))
    assert fault.resolve(fault.decode({"path": str(tmp_path)}), NodeContext("here", (), (SELF_HARM,))) == (
        f"path:{tmp_path}",
    )


def test_a_path_that_may_not_be_looked_at_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Python lets the error of such a link through, which /proc has for processes of others."""

    def hidden(path: str) -> NoReturn:
        raise PermissionError(13, "Permission denied", path)

    monkeypatch.setattr(os, "readlink", hidden)
    (tmp_path / "link").symlink_to("/")
    fault = disk_fill.make(Host(FakeDataPlane(SystemClock()), tmp_path))
    with pytest.raises(Refused, match="cannot be inspected: Permission denied"):
        fault.resolve(fault.decode({"path": str(tmp_path / "link")}), NodeContext("here", ()))
