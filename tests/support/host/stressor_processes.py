"""Find and inspect the stressor processes of a resource fault."""

from collections.abc import Callable
from pathlib import Path

import psutil

from raftchaos.faults.machine import process_tree
from tests.support.host.fault_driver import FaultDriver

MEBIBYTE = 1024 * 1024
StressorFaultFactory = Callable[..., FaultDriver]


def stressor_pids(fault: FaultDriver) -> list[int]:
    """Return the IDs of the fault's stressor processes, identified by their environment."""
    return [pid for step in fault.plan if "token" in step for pid in process_tree.stressor_pids(step["token"])]


def stressor_process_tree(fault: FaultDriver) -> list[psutil.Process]:
    """Return the fault's stressors that are children of this process, with all their descendants."""
    roots = [child for child in psutil.Process().children() if child.pid in stressor_pids(fault)]
    return [process for root in roots for process in (root, *root.children(recursive=True))]


def read_proc_file(pid: int, what: str) -> str:
    """Return the contents of a file in `/proc/<pid>`."""
    return Path(f"/proc/{pid}/{what}").read_text()
