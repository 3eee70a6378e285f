"""The process that makes one load.

    python -m raftchaos.faults.resources.helper

Its first line on standard input is a JSON object: `load` and `parameters`, `parent` (main's number), `folder` (for its
counts), `cgroup`, `deadline` (seconds of CLOCK_BOOTTIME). Each later line is a later deadline. It ends when the
deadline has passed, its input ends, or main ends; then it releases what it holds. In a pod it also has `beside`, a
process of the container, in whose control groups (`groups`) it runs, and with which it ends: it would keep them alive.
"""

from __future__ import annotations

import contextlib
import json
import os
import select
import sys
import time
from pathlib import Path
from typing import Any, Final

from raftchaos.faults.resources import groups, own_groups
from raftchaos.faults.resources.counts import Counts, CountsFile
from raftchaos.faults.resources.loads import Load, LoadFailed, make_load
from raftchaos.faults.resources.loads.workers import end_with

_COUNT_EVERY: Final = 0.1
_LINE: Final = 65_536


class Deadline:
    """The end of the lease, which main sends line by line."""

    def __init__(self, end: float, beside: int) -> None:
        """`beside` is a process that it is not to outlive, or 0."""
        self._end = end
        self._rest = b""
        self._sources = [0, *([os.pidfd_open(beside)] if beside else [])]
        self.closed = False
        """Main has nothing more to say."""

    @property
    def passed(self) -> bool:
        """The deadline has passed."""
        return self.closed or time.clock_gettime(time.CLOCK_BOOTTIME) > self._end

    def wait(self, seconds: float) -> None:
        """Wait for this many seconds, and take new deadlines from main meanwhile."""
        ready = select.select(self._sources, [], [], seconds)[0]
        self.closed = self.closed or ready not in ([], [0])
        if 0 in ready:
            data = os.read(0, _LINE)
            self.closed = self.closed or not data
            *lines, self._rest = (self._rest + data).split(b"\n")
            for line in lines:
                self._end = max(self._end, float(line))


def run_load(load: Load, counts: CountsFile, deadline: Deadline) -> int:
    """Do the work until the deadline; returns the exit code."""
    try:
        load.start()
        counts.write(Counts(True, "", load.effect()))
        counted = time.monotonic()
        while not deadline.passed:
            deadline.wait(load.work())
            if time.monotonic() - counted >= _COUNT_EVERY:
                counts.write(Counts(True, "", load.effect()))
                counted = time.monotonic()
    except (LoadFailed, OSError) as error:
        counts.write(Counts(False, str(error), load.effect()))
        with contextlib.suppress(OSError):
            load.stop()
        return 1
    with contextlib.suppress(OSError):  # the undo step removes what is left
        load.stop()
    counts.write(Counts(False, "", load.effect()))
    return 0


def prepare(order: dict[str, Any]) -> None:
    """Make this process end with main, yield to others, and be the first that the kernel kills if memory is short."""
    end_with(int(order["parent"]))
    if os.sched_getscheduler(0) != os.SCHED_OTHER:  # main may have a real-time priority: its loads must not
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
    if order["cgroup"]:  # without one it runs in the group of the peer
        with contextlib.suppress(OSError):
            groups.join(str(order["cgroup"]))
    with contextlib.suppress(OSError), open("/proc/self/oom_score_adj", "w") as file:
        file.write("1000")


def main() -> int:
    """The process. Returns its exit code."""
    line = b""
    while not line.endswith(b"\n"):
        data = os.read(0, 1)
        if not data:
            return 0
        line += data
    order = json.loads(line)
    prepare(order)
    counts, beside = CountsFile(Path(order["folder"])), int(order["beside"])
    with own_groups.beside(beside):
        load = make_load(str(order["load"]), order["parameters"])
        try:
            for folder in order["groups"]:  # last: a container may have little CPU time
                groups.join(str(folder))
            deadline = Deadline(float(order["deadline"]), beside)
        except OSError as error:
            counts.write(Counts(False, f"it cannot join the container: {error}"))
            return 1
        return run_load(load, counts, deadline)


if __name__ == "__main__":
    sys.exit(main())
