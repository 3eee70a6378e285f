"""The worker process, which runs one stressor.

    python -m raftchaos.faults.stress.worker

The first line on standard input is a JSON object with these keys:

- `stressor` and `parameters`: the stressor's class, as `module:class`, and its parameters.
- `parent`: the PID of the peer's main process.
- `folder`: the directory for the file in which the worker reports its progress.
- `cgroup`: the stressor's own cgroup, if it has one.
- `deadline`: the end of the lease, in seconds of CLOCK_BOOTTIME.
- `container_cgroups`: if the target is a pod, the cgroups to join.
- `container_pid`: if the target is a pod, the PID of a process in its container. The worker exits when that process
  does, because the container's cgroups cannot be removed while the worker is in them.

Each further line holds a new deadline, which extends the lease. The worker releases its resources and exits when the
deadline passes, standard input is closed, or the main process dies.
"""

import contextlib
import json
import os
import select
import sys
import time
from pathlib import Path
from typing import Any, Final

from raftchaos.common.system import syscalls
from raftchaos.faults.machine import cgroups
from raftchaos.faults.stress.progress_file import ProgressWriter, StressorProgress
from raftchaos.faults.stress.stressors import Stressor, StressorError, make_stressor
from raftchaos.faults.stress.stressors.workers import die_with_parent

_PROGRESS_INTERVAL_SECONDS: Final = 0.1
_STDIN_FD: Final = 0
_READ_SIZE_BYTES: Final = 65_536


class LeaseDeadline:
    """The end of the lease. The main process extends the lease by writing lines to the worker's standard input."""

    def __init__(self, end: float, container_pid: int) -> None:
        """Set the deadline to `end`.

        If `container_pid` is not 0, the deadline also counts as passed once that process exits.
        """
        self._end = end
        self._partial_line = b""
        self._watched_fds = [_STDIN_FD]
        if container_pid:
            self._watched_fds.append(syscalls.pidfd_open(container_pid))
        self.closed = False
        """Whether standard input was closed or the container's process has exited."""

    @property
    def has_passed(self) -> bool:
        """Whether the worker must stop."""
        return self.closed or time.clock_gettime(time.CLOCK_BOOTTIME) > self._end

    def wait(self, seconds: float) -> None:
        """Wait for up to `seconds`, and read any new deadlines that arrive."""
        ready_fds, _, _ = select.select(self._watched_fds, [], [], seconds)
        has_container_exited = any(fd != _STDIN_FD for fd in ready_fds)
        self.closed = self.closed or has_container_exited
        if _STDIN_FD in ready_fds:
            data = os.read(_STDIN_FD, _READ_SIZE_BYTES)
            self.closed = self.closed or not data
            *lines, self._partial_line = (self._partial_line + data).split(b"\n")
            for line in lines:
                self._end = max(self._end, float(line))


def run_stressor(stressor: Stressor, progress: ProgressWriter, deadline: LeaseDeadline) -> int:
    """Run a stressor until the deadline, and return the worker's exit code."""
    try:
        stressor.start()
        progress.write(StressorProgress(is_running=True, effect=stressor.effect()))
        reported_at = time.monotonic()
        while not deadline.has_passed:
            deadline.wait(stressor.work())
            if time.monotonic() - reported_at >= _PROGRESS_INTERVAL_SECONDS:
                progress.write(StressorProgress(is_running=True, effect=stressor.effect()))
                reported_at = time.monotonic()
    except (StressorError, OSError) as error:
        progress.write(StressorProgress(error=str(error), effect=stressor.effect()))
        with contextlib.suppress(OSError):
            stressor.stop()
        return 1
    with contextlib.suppress(OSError):  # Reverting the fault removes anything that remains.
        stressor.stop()
    progress.write(StressorProgress(is_running=False, effect=stressor.effect()))
    return 0


def configure_process(config: dict[str, Any]) -> None:
    """Make this process die with its parent, run at normal priority, and be the OOM killer's first choice.

    The process also joins the stressor's own cgroup, if there is one.
    """
    die_with_parent(int(config["parent"]))
    if os.sched_getscheduler(0) != os.SCHED_OTHER:  # A stressor must not inherit a real-time priority.
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
    if config["cgroup"]:  # Otherwise the worker stays in its parent's cgroup.
        with contextlib.suppress(OSError):
            cgroups.join_cgroup(str(config["cgroup"]))
    with contextlib.suppress(OSError), open("/proc/self/oom_score_adj", "w") as file:
        file.write("1000")


def main() -> int:
    """Run the worker and return its exit code."""
    line = b""
    while not line.endswith(b"\n"):
        data = os.read(_STDIN_FD, 1)
        if not data:
            return 0
        line += data
    config = json.loads(line)
    configure_process(config)
    progress = ProgressWriter(Path(config["folder"]))
    container_pid = int(config["container_pid"])
    with cgroups.use_cgroups_of(container_pid):
        stressor = make_stressor(str(config["stressor"]), config["parameters"])
        try:
            # Join only after the setup above, for which Python would take seconds with a tenth of a CPU.
            for folder in config["container_cgroups"]:
                cgroups.join_cgroup(str(folder))
            deadline = LeaseDeadline(float(config["deadline"]), container_pid)
        except OSError as error:
            progress.write(StressorProgress(error=f"cannot join the container's cgroups: {error}"))
            return 1
        return run_stressor(stressor, progress, deadline)


if __name__ == "__main__":
    sys.exit(main())
