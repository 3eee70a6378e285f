"""Find control groups (cgroups), create them for stressors, and limit their disk I/O.

Where the machine allows it, each stressor gets its own cgroup, so that all of its processes can be killed at once.
"""

from __future__ import annotations

import contextlib
import os
import time
from pathlib import Path
from typing import Final

from raftchaos.faults.resources import own_groups

_CGROUP_PREFIX: Final = "raftchaos-"
_REMOVE_TIMEOUT_SECONDS: Final = 0.3
_POLL_INTERVAL_SECONDS: Final = 0.01


def unified_mount_point() -> Path | None:
    """Return the mount point of cgroup v2, even if v1 is mounted too, or None if there is none."""
    with contextlib.suppress(OSError):
        for line in Path("/proc/self/mounts").read_text().splitlines():
            fields = line.split(" ")
            if len(fields) > 2 and fields[2] == "cgroup2":
                return Path(fields[1].replace("\\040", " "))
    return None


def stressor_cgroup_path(token: str) -> str | None:
    """Return the path for a stressor's cgroup, or None if the peer may not create one.

    The cgroup lies below the peer's, so the peer's limits apply to it too.
    """
    ancestry = own_groups.cgroup_ancestry(own_groups.UNIFIED)
    return str(ancestry[0] / f"{_CGROUP_PREFIX}{token}") if ancestry and os.access(ancestry[0], os.W_OK) else None


def create_cgroup(path: str) -> None:
    """Create a cgroup if possible. Without one, the stressor runs in the peer's cgroup."""
    if path:
        with contextlib.suppress(OSError):
            os.mkdir(path)


def join_cgroup(path: str) -> None:
    """Move the current process into a cgroup. Raises `OSError`."""
    with open(f"{path}/cgroup.procs", "w") as file:
        file.write("0")


def kill_cgroup(path: str) -> None:
    """Kill all processes in a cgroup. On older kernels this does nothing, and they are found by their token."""
    if path:
        with contextlib.suppress(OSError), open(f"{path}/cgroup.kill", "w") as file:
            file.write("1")


def remove_cgroup(path: str) -> None:
    """Remove a cgroup once its killed processes have left it. Raises `OSError` if it does not become empty."""
    deadline = time.monotonic() + _REMOVE_TIMEOUT_SECONDS
    while path:
        try:
            os.rmdir(path)
        except FileNotFoundError:
            return
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(_POLL_INTERVAL_SECONDS)
        else:
            return
