"""Reverts the fault `process_pause`, given the *undo step* (a dictionary) that the fault recorded beforehand.

The reaper, a small watchdog process, imports this module, so the module may use only the standard library.
"""

from __future__ import annotations

import signal
from typing import Any

from raftchaos.errors import RevertFailed
from raftchaos.faults.process.procfs import ProcessHandle


def resume(step: dict[str, Any]) -> dict[str, int]:
    """Resume the process with the step's `pid` and `start` time. A missing or running process is not an error.

    SIGCONT is sent even if the process is not stopped, because SIGSTOP may still be pending while it waits for a disk.
    The result holds the fault's counters, in which `touched` is the number of processes affected.
    """
    with ProcessHandle(int(step["pid"]), int(step["start"])) as handle:
        proc = handle.read_info()
        if proc is None:
            return {}
        try:
            handle.send_signal(signal.SIGCONT)
        except PermissionError:
            raise RevertFailed(f"cannot resume process {proc}: raftchaos lacks the capability CAP_KILL") from None
    return {"signalled": 1, "touched": 1} if proc.is_stopped else {}
