"""Reverts the fault `process_pause`, given its undo step.

This module may use only the standard library, because it is imported by the reaper, a small watchdog process.
"""

import signal
from typing import Any

from raftchaos.common.errors import RevertFailed
from raftchaos.faults.machine.procfs import ProcessHandle


def resume(step: dict[str, Any]) -> dict[str, int]:
    """Resume the process that the step identifies by `pid` and `start` (its start time).

    It is not an error if the process is gone or is already running. SIGCONT is sent even if the process is not stopped,
    because the earlier SIGSTOP may still be pending while the process is blocked on disk I/O.

    Returns:
        The fault's counters, or an empty dictionary if the process was not stopped. `signalled` counts the processes
        that were signaled. `affected` is the counter in which every fault reports how many things it affected.
    """
    with ProcessHandle(int(step["pid"]), int(step["start"])) as handle:
        proc = handle.read_info()
        if proc is None:
            return {}
        try:
            handle.send_signal(signal.SIGCONT)
        except PermissionError:
            raise RevertFailed(f"cannot resume process {proc}: raftchaos lacks the capability CAP_KILL") from None
    return {"signalled": 1, "affected": 1} if proc.is_stopped else {}
