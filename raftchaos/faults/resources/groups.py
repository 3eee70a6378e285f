"""A control group for each load, where this machine lets us make one: all processes in it can be killed at once."""

from __future__ import annotations

import contextlib
import os
import time
from pathlib import Path
from typing import Final

from raftchaos.faults.resources import own_groups

_NAME: Final = "raftchaos-"
_EMPTY_WITHIN: Final = 0.3
_LOOK: Final = 0.01


def mount() -> Path | None:
    """Where cgroup v2 is mounted, also beside v1; None if it is not."""
    with contextlib.suppress(OSError):
        for line in Path("/proc/self/mounts").read_text().splitlines():
            fields = line.split(" ")
            if len(fields) > 2 and fields[2] == "cgroup2":
                return Path(fields[1].replace("\\040", " "))
    return None


def planned(token: str) -> str | None:
    """The path for a load's group, below the peer's own so that its limits apply too; None if it may make none."""
    own = own_groups.above(own_groups.UNIFIED)
    return str(own[0] / f"{_NAME}{token}") if own and os.access(own[0], os.W_OK) else None


def make(path: str) -> None:
    """Make the group; without one the load runs in the group of the peer."""
    if path:
        with contextlib.suppress(OSError):
            os.mkdir(path)


def join(path: str) -> None:
    """Put this process into a group. Raises OSError."""
    with open(f"{path}/cgroup.procs", "w") as file:
        file.write("0")


def kill(path: str) -> None:
    """SIGKILL to everything in the group. Older kernels cannot do this; the marks still find the processes."""
    if path:
        with contextlib.suppress(OSError), open(f"{path}/cgroup.kill", "w") as file:
            file.write("1")


def remove(path: str) -> None:
    """Remove the group, once the killed processes have left it. Raises OSError if something stays in it."""
    until = time.monotonic() + _EMPTY_WITHIN
    while path:
        try:
            os.rmdir(path)
        except FileNotFoundError:
            return
        except OSError:
            if time.monotonic() > until:
                raise
            time.sleep(_LOOK)
        else:
            return
