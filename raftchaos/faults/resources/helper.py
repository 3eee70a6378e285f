"""The worker process, which runs one stressor.

    python -m raftchaos.faults.resources.helper

The first line on standard input is a JSON object with these keys:

- `load` and `parameters`: the stressor's name and parameters.
- `parent`: the PID of the peer's main process.
- `folder`: the directory for the progress file.
- `cgroup`: the stressor's own cgroup, if it has one.
- `deadline`: the end of the lease, in seconds of CLOCK_BOOTTIME.
- `beside` and `groups`: for a pod, a process of the container and the cgroups to join. The worker exits with that
  process, because it would otherwise keep the cgroups alive.

Each further line is a later deadline. The worker releases its resources and exits when the deadline passes, its input
is closed, or the main process dies.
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
    """The end of the lease, which the main process extends by writing lines to standard input."""

    def __init__(self, end: float, container_pid: int) -> None:
        """Create the deadline. It also passes when the process `container_pid` exits, unless that is 0."""
        self._end = end
        self._rest = b""
        self._sources = [0, *([os.pidfd_open(container_pid)] if container_pid else [])]
        self.closed = False
        """Whether standard input was closed or the container's process has exited."""

    @property
    def passed(self) -> bool:
        """Whether the worker must stop."""
        return self.closed or time.clock_gettime(time.CLOCK_BOOTTIME) > self._end

    def wait(self, seconds: float) -> None:
        """Wait for up to `seconds`, and read any new deadlines that arrive."""
        ready = select.select(self._sources, [], [], seconds)[0]
        self.closed = self.closed or ready not in ([], [0])
        if 0 in ready:
            data = os.read(0, _LINE)
            self.closed = self.closed or not data
            *lines, self._rest = (self._rest + data).split(b"\n")
            for line in lines:
                self._end = max(self._end, float(line))


def run_load(stressor: Load, progress: CountsFile, deadline: Deadline) -> int:
    """Run a stressor until the deadline, and return the worker's exit code."""
    try:
        stressor.start()
        progress.write(Counts(True, "", stressor.effect()))
        reported_at = time.monotonic()
        while not deadline.passed:
            deadline.wait(stressor.work())
            if time.monotonic() - reported_at >= _COUNT_EVERY:
                progress.write(Counts(True, "", stressor.effect()))
                reported_at = time.monotonic()
    except (LoadFailed, OSError) as error:
        progress.write(Counts(False, str(error), stressor.effect()))
        with contextlib.suppress(OSError):
            stressor.stop()
        return 1
    with contextlib.suppress(OSError):  # The undo step removes anything that remains.
        stressor.stop()
    progress.write(Counts(False, "", stressor.effect()))
    return 0


def prepare(config: dict[str, Any]) -> None:
    """Make this process die with its parent, run at normal priority, and be the OOM killer's first choice."""
    end_with(int(config["parent"]))
    if os.sched_getscheduler(0) != os.SCHED_OTHER:  # A stressor must not inherit a real-time priority.
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
    if config["cgroup"]:  # Otherwise the worker stays in the peer's cgroup.
        with contextlib.suppress(OSError):
            groups.join(str(config["cgroup"]))
    with contextlib.suppress(OSError), open("/proc/self/oom_score_adj", "w") as file:
        file.write("1000")


def main() -> int:
    """Run the worker and return its exit code."""
    line = b""
    while not line.endswith(b"\n"):
        data = os.read(0, 1)
        if not data:
            return 0
        line += data
    config = json.loads(line)
    prepare(config)
    progress = CountsFile(Path(config["folder"]))
    container_pid = int(config["beside"])
    with own_groups.beside(container_pid):
        stressor = make_load(str(config["load"]), config["parameters"])
        try:
            for folder in config["groups"]:  # Join last, because the container may have little CPU time.
                groups.join(str(folder))
            deadline = Deadline(float(config["deadline"]), container_pid)
        except OSError as error:
            progress.write(Counts(False, f"it cannot join the container: {error}"))
            return 1
        return run_load(stressor, progress, deadline)


if __name__ == "__main__":
    sys.exit(main())
