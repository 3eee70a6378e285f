"""The undo step of `process_pause`.

The reaper imports this module, so it may use only the standard library.
"""

from __future__ import annotations

import signal
from typing import Any

from raftchaos.errors import RevertFailed
from raftchaos.faults.process.procfs import ProcessHandle


def resume(step: dict[str, Any]) -> dict[str, int]:
    """Resume the process with the step's `pid` and `start` time. A missing or running process is not an error.

    SIGCONT is sent even to a running process, because one that waits for a disk may not have received its SIGSTOP yet.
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
