"""Tests that stressors respect the limits of the peer's cgroup and its ancestors, also inside a container."""

import itertools
import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from raftchaos.verdicts.evaluation.fault_coverage import shortfall
from tests.support.host.stressor_processes import MEBIBYTE
from tests.support.requirements import require

pytestmark = pytest.mark.root

ROOT = Path("/sys/fs/cgroup")
V1 = not (ROOT / "cgroup.controllers").exists()
LIMITS = {
    "memory": ("memory.limit_in_bytes", str(600 * MEBIBYTE)) if V1 else ("memory.max", str(600 * MEBIBYTE)),
    "pids": ("pids.max", "100"),
    "cpu": ("cpu.cfs_quota_us", "50000") if V1 else ("cpu.max", "50000 100000"),
}
HEADROOM_SCRIPT = """
import json
from raftchaos.faults.stress import headroom
print(json.dumps([headroom.total_memory(), headroom.process_headroom(), headroom.cpu_headroom()]))
"""
ENTER_CGROUP = 'echo 0 > "$0"/cgroup.procs && exec "$@"'
CgroupFactory = Callable[..., Path]


@pytest.fixture
def limited() -> Iterator[CgroupFactory]:
    """A function that creates a limited cgroup and nested cgroups in it, and returns the innermost."""
    cgroups: list[Path] = []

    def make(controller: str, *below: str) -> Path:
        top = ROOT / controller if V1 else ROOT
        require(os.access(top / "cgroup.procs", os.W_OK), f"control groups for {controller} (run as root)")
        if not V1:
            (top / "cgroup.subtree_control").write_text(f"+{controller}")
        group = top / f"raftchaos-bounds-{os.getpid()}"
        for folder in itertools.accumulate((group, *below), lambda parent, name: Path(parent) / name):
            Path(folder).mkdir()
            cgroups.append(Path(folder))
        file, value = LIMITS[controller]
        (group / file).write_text(value)
        return cgroups[-1]

    yield make
    for folder in reversed(cgroups):
        deadline = time.monotonic() + 10
        while (folder / "cgroup.procs").read_text() and time.monotonic() < deadline:
            time.sleep(0.02)
        folder.rmdir()


def run_in_cgroup(group: Path, *arguments: str) -> Any:
    """Run a program in a cgroup, and return its output parsed as JSON."""
    command = ["sh", "-c", ENTER_CGROUP, str(group), *arguments]
    return json.loads(subprocess.run(command, check=True, capture_output=True, text=True, timeout=60).stdout)


@pytest.mark.parametrize("below", [(), ("inner",), ("pod", "container")])
def test_the_nearest_limit_applies(limited: CgroupFactory, below: tuple[str, ...]) -> None:
    python = (sys.executable, "-c", HEADROOM_SCRIPT)
    assert run_in_cgroup(limited("memory", *below), *python)[0] == 600 * MEBIBYTE
    assert 50 < run_in_cgroup(limited("pids", *below), *python)[1] < 100
    assert run_in_cgroup(limited("cpu", *below), *python)[2] == [0.4, True]


@pytest.mark.parametrize("namespace", [(), ("--cgroup",)], ids=["v1 of Docker", "own cgroup namespace"])
def test_a_container_has_its_own_group_in_place_of_the_root(limited: CgroupFactory, namespace: tuple[str, ...]) -> None:
    group = limited("memory", "container")
    mount_point = ROOT / "memory" if V1 else ROOT
    unshare = ("unshare", "--mount", *namespace, "--propagation", "private", "sh", "-c")
    mount = f'mount --bind {group} {mount_point} && exec "$0" "$@"'
    python = (sys.executable, "-c", HEADROOM_SCRIPT)
    if V1:  # Only v1 shows a container the limits of cgroups that it cannot see.
        assert run_in_cgroup(group, *unshare, mount, *python)[0] == 600 * MEBIBYTE
    # The host's mount is visible.
    assert run_in_cgroup(group, *unshare, 'exec "$0" "$@"', *python)[0] == 600 * MEBIBYTE


HOLD_MEMORY_SCRIPT = """
import asyncio, json, sys
from pathlib import Path
from raftchaos.faults.stress import headroom
from tests.support.host.fault_driver import FaultDriver

async def hold():
    fault = FaultDriver("memory_pressure", {"percent": 100}, Path(sys.argv[1]))
    await fault.inject()
    while headroom.memory_headroom() > 40 << 20:
        await asyncio.sleep(0.05)
    await asyncio.sleep(0.5)
    left = headroom.available_memory()
    return left, await fault.revert()

print(json.dumps(asyncio.run(hold())))
"""


@pytest.mark.parametrize("below", [(), ("inner",)])
def test_taking_all_memory_of_a_cgroup_leaves_the_reserve(
    limited: CgroupFactory, below: tuple[str, ...], tmp_path: Path
) -> None:
    group = limited("memory", *below)
    available, effect = run_in_cgroup(group, sys.executable, "-c", HOLD_MEMORY_SCRIPT, str(tmp_path))
    assert available > 230 * MEBIBYTE
    assert 100 * MEBIBYTE < effect["reached"] < 350 * MEBIBYTE
    events = group / ("memory.oom_control" if V1 else "memory.events")
    assert "oom_kill 0" in events.read_text()


FILL_MEMORY_SCRIPT = """
import json
from raftchaos.faults.stress import headroom
from raftchaos.faults.stress.stressors.memory import MemoryStressor
room = 60 << 20
load = MemoryStressor({"bytes": 1 << 30, "requested": room, "floor": headroom.available_memory() - room})
load.start()
while not load.work():
    pass
print(json.dumps(load.effect()))
"""


def test_a_small_amount_of_free_memory_is_filled_too(limited: CgroupFactory) -> None:
    effect = run_in_cgroup(limited("memory"), sys.executable, "-c", FILL_MEMORY_SCRIPT)
    assert not shortfall("memory_pressure", effect), effect
    assert effect["reached"] <= effect["requested"]


RESOLVE_WORKERS_SCRIPT = """
import json, sys
from pathlib import Path
from raftchaos.common.errors import Refused
from tests.support.host.fault_driver import FaultDriver
said = []
for workers in (2, 90):
    try:
        said.append(FaultDriver("cpu_load", {"workers": workers}, Path(sys.argv[1])).resolve())
    except Refused as error:
        said.append(str(error))
print(json.dumps(said))
"""


def test_a_stressor_leaves_processes_for_the_peer(limited: CgroupFactory, tmp_path: Path) -> None:
    few, many = run_in_cgroup(limited("pids"), sys.executable, "-c", RESOLVE_WORKERS_SCRIPT, str(tmp_path))
    assert few == ["cpu"]
    assert "90 workers are too many" in many


BURN_CPU_SCRIPT = """
import asyncio, json, sys
from pathlib import Path
from tests.support.host.fault_driver import FaultDriver

def periods():
    found = dict(line.split() for line in Path(sys.argv[2], "cpu.stat").read_text().splitlines())
    return int(found["nr_periods"]), int(found["nr_throttled"])

async def burn():
    fault = FaultDriver("cpu_load", {"workers": 4}, Path(sys.argv[1]))
    await fault.inject()
    await asyncio.sleep(1)
    before = periods()
    await asyncio.sleep(3)
    after = periods()
    return [now - then for now, then in zip(after, before)], await fault.revert()

print(json.dumps(asyncio.run(burn())))
"""


def test_a_stressor_leaves_cpu_time_for_the_peer(limited: CgroupFactory, tmp_path: Path) -> None:
    group = limited("cpu")
    (periods, throttled), effect = run_in_cgroup(
        group, sys.executable, "-c", BURN_CPU_SCRIPT, str(tmp_path), str(group)
    )
    assert effect["reached"] > 0
    assert throttled < periods / 2, "the whole cgroup is throttled, including the peer"
