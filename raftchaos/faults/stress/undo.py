"""The undo steps of the stress faults.

Executing a step returns counters that measure the fault's effect. The counter `affected` is zero if the fault had no
effect.

This module may use only the standard library, because the reaper imports it.
"""

import contextlib
import errno
import os
import resource
import shutil
from collections.abc import Container
from pathlib import Path
from typing import Any, Final

from raftchaos.common.errors import RevertFailed
from raftchaos.faults.machine import cgroups, process_tree
from raftchaos.faults.machine.procfs import ProcessHandle, find_descendants
from raftchaos.faults.stress import progress_file

_KILL_TIMEOUT_SECONDS: Final = 1.0
"""The time for a killed process to release its memory. After that, the step fails and is retried."""
_MAX_DESCENDANT_PASSES: Final = 20
"""The maximum number of scans for descendants with a lowered open-file limit.

Scans are repeated because a descendant may fork during a scan.
"""


def stop_stressor(step: dict[str, Any]) -> dict[str, int]:
    """Stop a stressor and return its final counters.

    The stressor's processes are those that have `step["token"]` in their environment or belong to `step["cgroup"]`.
    After killing them, this function removes the cgroup, the paths that the stressor created (`step["files"]`), and the
    directory in which it reported its counters (`step["folder"]`).
    """
    survivors = process_tree.kill_stressor(str(step["token"]), _KILL_TIMEOUT_SECONDS)
    cgroups.kill_cgroup(str(step["cgroup"]))  # The cgroup may contain processes without the token.
    if survivors:
        raise RevertFailed(f"the stressor processes {', '.join(map(str, survivors))} did not exit")
    folder = Path(str(step["folder"]))
    effect = dict(progress_file.read_progress(folder).effect)
    try:
        for path in step["files"]:
            _remove_path(str(path))
        cgroups.remove_cgroup(str(step["cgroup"]))
        _remove_path(str(folder))
    except OSError as error:
        raise RevertFailed(f"the stressor's files cannot be removed: {error}") from None
    return effect


def restore_io_limits(step: dict[str, Any]) -> dict[str, int]:
    """Restore a cgroup's I/O limits, and return the bytes that it read and wrote during the fault.

    The step holds the cgroup's directory (`group`), the disk (`device`), the original limits (`before`) and the I/O
    counters at the start of the fault (`passed`). If the cgroup or the disk no longer exists, the step succeeds without
    doing anything.
    """
    cgroup = Path(str(step["group"]))
    device = str(step["device"])
    try:
        effect = cgroups.io_since(cgroup, device, dict(step["passed"]))
        cgroups.write_io_limits(cgroup, device, dict(step["before"]))
    except FileNotFoundError:
        return {}
    except OSError as error:
        if error.errno in (errno.ENODEV, errno.ENXIO) or not cgroup.is_dir():
            return {}
        raise RevertFailed(f"the limits of {cgroup} cannot be reverted: {error}") from None
    return effect


def record_lowered_limit(step: dict[str, Any], soft: int) -> None:
    """Record a process's new soft limit in the file at the path `step["lowered"]`. Raises `OSError`.

    `restore_file_limit` uses the file to recognize descendants that have inherited the limit.
    """
    path = Path(str(step["lowered"]))
    path.parent.mkdir(mode=0o700, exist_ok=True)
    append_private(path, f"{soft}\n")


def append_private(path: Path, text: str) -> None:
    """Append to a file, creating it with owner-only access regardless of the umask. Raises `OSError`."""
    with open(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600), "a") as file:
        file.write(text)


def restore_file_limit(step: dict[str, Any]) -> dict[str, int]:
    """Restore a process's soft limit on open files. Do the same for descendants that inherited the lowered limit.

    The step holds the process's ID (`pid`), start time (`start`), session ID (`session`) and original limit (`soft`). A
    limit that is already at least `soft` is left alone. It is not an error if the process has exited.

    Returns:
        An empty dictionary if the process's limit was left alone. Otherwise, `limited` is 1, and `affected` is 1 if the
        process had no free descriptor.
    """
    pid = int(step["pid"])
    start_ticks = int(step["start"])
    original_limit = int(step["soft"])
    was_exhausted = False
    with contextlib.suppress(OSError):  # The process is gone.
        current_limit, _ = resource.prlimit(pid, resource.RLIMIT_NOFILE)
        was_exhausted = has_no_free_descriptor(pid, current_limit)
    was_limited = _raise_file_limit(pid, start_ticks, original_limit, range(original_limit))
    path = Path(str(step["lowered"]))
    if path.exists():
        lowered_limits = {int(word) for word in path.read_text().split()}
        if not any(_restore_descendants(step, original_limit, lowered_limits) for _ in range(_MAX_DESCENDANT_PASSES)):
            raise RevertFailed(f"child processes of {pid} keep inheriting its lowered open-file limit")
        path.unlink(missing_ok=True)
    return {"limited": 1, "affected": int(was_exhausted)} if was_limited else {}


def has_no_free_descriptor(pid: int, limit: int) -> bool:
    """Return whether a process uses every descriptor number below `limit`. Raises `OSError`."""
    return {int(name) for name in os.listdir(f"/proc/{pid}/fd")}.issuperset(range(limit))


def _restore_descendants(step: dict[str, Any], soft: int, lowered: Container[int]) -> bool:
    """Raise the lowered limits of a process's descendants. Return True if no descendant had a lowered limit."""
    descendants = find_descendants(int(step["pid"]), int(step["start"]), int(step["session"]))
    restored = [proc for proc in descendants if _raise_file_limit(proc.pid, proc.start_ticks, soft, lowered)]
    return not restored


def _raise_file_limit(pid: int, start: int, soft: int, lowered: Container[int]) -> bool:
    """Raise a process's soft limit to `soft` if it is one of the `lowered` values, and return whether it changed."""
    with ProcessHandle(pid, start) as handle:
        if handle.read_info() is None:
            return False
        try:
            current, hard = _read_file_limits(pid)
            original = min(soft, hard)
            if current >= original or current not in lowered:
                return False
            resource.prlimit(pid, resource.RLIMIT_NOFILE, (original, hard))
        except ProcessLookupError, FileNotFoundError:
            return False
        except OSError as error:
            raise RevertFailed(f"cannot restore the open-file limit of process {pid}: {error}") from None
    return True


def _read_file_limits(pid: int) -> tuple[int, int]:
    """Return a process's soft and hard limit on open files. Raises `OSError`.

    prlimit(2) refuses even to read the limits of another user's process. Such a process may share the target's session
    without having inherited the lowered limit, and must not make the revert fail.
    """
    for line in Path(f"/proc/{pid}/limits").read_text().splitlines():
        if line.startswith("Max open files"):
            *_, soft, hard, _unit = line.split()
            return int(soft), int(hard)
    raise ProcessLookupError(f"process {pid} has exited")  # The file is empty while the kernel removes the process.


def _remove_path(path: str) -> None:
    """Remove a file or directory that a stressor created. It may be missing or incomplete."""
    with contextlib.suppress(FileNotFoundError):
        if os.path.isdir(path) and not os.path.islink(path):
            shutil.rmtree(path)
        else:
            os.unlink(path)
