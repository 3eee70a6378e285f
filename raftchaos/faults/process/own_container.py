"""Tell whether this process is what keeps a container running. When it exits, all other processes there are killed."""

import os
from pathlib import Path
from typing import Final

from raftchaos.faults.discovery.naming import parse_cgroups
from raftchaos.faults.machine.containers import read_cgroup_file

_INIT_PID: Final = 1
_INITIAL_CGROUP_NAMESPACE: Final = 0xEFFFFFFB
"""The inode of the machine's own cgroup namespace (PROC_CGROUP_INIT_INO)."""


def is_main_process_of_container() -> bool:
    """Return whether the exit of this process ends a container. That of a program started from its shell does not."""
    return is_main_process(
        os.getpid(),
        os.getppid(),
        read_cgroup_file(os.getpid()) or "",
        read_cgroup_file(os.getppid()) or "",
        has_cgroup_namespace=Path("/proc/self/ns/cgroup").stat().st_ino != _INITIAL_CGROUP_NAMESPACE,
    )


def is_main_process(
    pid: int, parent_pid: int, cgroup_text: str, parent_cgroup_text: str, *, has_cgroup_namespace: bool
) -> bool:
    """Return whether a process is the main one of a container, given the /proc/PID/cgroup of it and of its parent."""
    if pid == _INIT_PID:
        return True
    cgroups = parse_cgroups(cgroup_text)
    # A cgroup namespace hides the container's ID. If the container boots systemd, it outlives each of its units.
    is_in_container = cgroups.container_id is not None or (has_cgroup_namespace and cgroups.unit is None)
    # The parent is a wrapper such as tini or, if the container shares the host's PIDs, the engine's shim outside of it.
    return is_in_container and (parent_pid == _INIT_PID or parent_cgroup_text != cgroup_text)
