"""Loads stay within the limits of control groups: of the peer's own, of those above it, as a container shows them."""

from __future__ import annotations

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

from raftchaos.core.evaluation.fault_coverage import shortfall
from tests.support.host.stressor_processes import MEBIBYTE

ROOT = Path("/sys/fs/cgroup")
V1 = not (ROOT / "cgroup.controllers").exists()
LIMITS = {
    "memory": ("memory.limit_in_bytes", str(600 * MEBIBYTE)) if V1 else ("memory.max", str(600 * MEBIBYTE)),
    "pids": ("pids.max", "100"),
    "cpu": ("cpu.cfs_quota_us", "50000") if V1 else ("cpu.max", "50000 100000"),
}
SAYS = """
import json
from raftchaos.faults.stress import headroom
print(json.dumps([headroom.total_memory(), headroom.process_headroom(), headroom.cpu_headroom()]))
"""
ENTER = 'echo 0 > "$0"/cgroup.procs && exec "$@"'
Limited = Callable[..., Path]


@pytest.fixture
def limited(require: Callable[[bool, str], None]) -> Iterator[Limited]:
    """Makes a group with a limit, and groups within it."""
    made: list[Path] = []

    def make(controller: str, *below: str) -> Path:
        top = ROOT / controller if V1 else ROOT
        require(os.access(top / "cgroup.procs", os.W_OK), f"control groups for {controller} (run as root)")
        if not V1:
            (top / "cgroup.subtree_control").write_text(f"+{controller}")
        group = top / f"raftchaos-bounds-{os.getpid()}"
        for folder in itertools.accumulate((group, *below), lambda one, name: Path(one) / name):
            Path(folder).mkdir()
            made.append(Path(folder))
        file, value = LIMITS[controller]
        (group / file).write_text(value)
        return made[-1]

    yield make
    for folder in reversed(made):
        end = time.monotonic() + 10
        while (folder / "cgroup.procs").read_text() and time.monotonic() < end:
            time.sleep(0.02)
        folder.rmdir()


def inside(group: Path, *words: str) -> Any:
    """What a program of Python says that runs in a group."""
    command = ["sh", "-c", ENTER, str(group), *words]
    return json.loads(subprocess.run(command, check=True, capture_output=True, text=True, timeout=60).stdout)


@pytest.mark.parametrize("below", [(), ("inner",), ("pod", "container")])
def test_the_nearest_limit_binds(limited: Limited, below: tuple[str, ...]) -> None:
    python = (sys.executable, "-c", SAYS)
    assert inside(limited("memory", *below), *python)[0] == 600 * MEBIBYTE
    assert 50 < inside(limited("pids", *below), *python)[1] < 100
    assert inside(limited("cpu", *below), *python)[2] == [0.4, True]


@pytest.mark.parametrize("namespace", [(), ("--cgroup",)], ids=["v1 of Docker", "own cgroup namespace"])
def test_a_container_has_its_own_group_in_place_of_the_root(limited: Limited, namespace: tuple[str, ...]) -> None:
    group = limited("memory", "container")
    place = ROOT / "memory" if V1 else ROOT
    words = ("unshare", "--mount", *namespace, "--propagation", "private", "sh", "-c")
    mount = f'mount --bind {group} {place} && exec "$0" "$@"'
    python = (sys.executable, "-c", SAYS)
    if V1:  # only v1 tells a container what limits the groups that it does not see
        assert inside(group, *words, mount, *python)[0] == 600 * MEBIBYTE
    assert inside(group, *words, 'exec "$0" "$@"', *python)[0] == 600 * MEBIBYTE  # the machine's mount is visible


HOLDS = """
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
def test_all_memory_of_a_group_leaves_its_floor(limited: Limited, below: tuple[str, ...], tmp_path: Path) -> None:
    group = limited("memory", *below)
    left, effect = inside(group, sys.executable, "-c", HOLDS, str(tmp_path))
    assert left > 230 * MEBIBYTE
    assert 100 * MEBIBYTE < effect["reached"] < 350 * MEBIBYTE
    events = group / ("memory.oom_control" if V1 else "memory.events")
    assert "oom_kill 0" in events.read_text()


FILLS = """
import json
from raftchaos.faults.stress import headroom
from raftchaos.faults.stress.stressors.memory import MemoryStressor
room = 60 << 20
load = MemoryStressor({"bytes": 1 << 30, "asked": room, "floor": headroom.available_memory() - room})
load.start()
while not load.work():
    pass
print(json.dumps(load.effect()))
"""


def test_little_room_is_filled_too(limited: Limited) -> None:
    effect = inside(limited("memory"), sys.executable, "-c", FILLS)
    assert not shortfall("memory_pressure", effect), effect
    assert effect["reached"] <= effect["asked"]


TRIES = """
import json, sys
from pathlib import Path
from raftchaos.errors import Refused
from tests.support.host.fault_driver import FaultDriver
said = []
for workers in (2, 90):
    try:
        said.append(FaultDriver("cpu_load", {"workers": workers}, Path(sys.argv[1])).resolve())
    except Refused as error:
        said.append(str(error))
print(json.dumps(said))
"""


def test_a_load_leaves_processes_to_the_peer(limited: Limited, tmp_path: Path) -> None:
    few, many = inside(limited("pids"), sys.executable, "-c", TRIES, str(tmp_path))
    assert few == ["cpu"]
    assert "90 workers are too many" in many


BURNS = """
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


def test_a_load_leaves_cpu_time_to_the_peer(limited: Limited, tmp_path: Path) -> None:
    group = limited("cpu")
    (periods, throttled), effect = inside(group, sys.executable, "-c", BURNS, str(tmp_path), str(group))
    assert effect["reached"] > 0
    assert throttled < periods / 2, "the whole group stands still, the peer with it"
