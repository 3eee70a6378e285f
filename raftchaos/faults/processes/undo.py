"""The undo step of `process_pause`.

The reaper imports this module, so it may use only the standard library.
"""

from __future__ import annotations

import signal
from typing import Any

from raftchaos.errors import RevertFailed
from raftchaos.faults.processes.proc import Handle


def resume(step: dict[str, Any]) -> dict[str, int]:
    """Resume the process with the step's `pid` and `start` time. A missing or running process is not an error.

    SIGCONT is sent even to a running process, because one that waits for a disk may not have received its SIGSTOP yet.
    """
    with Handle(int(step["pid"]), int(step["start"])) as handle:
        proc = handle.look()
        if proc is None:
            return {}
        try:
            handle.send(signal.SIGCONT)
        except PermissionError:
            raise RevertFailed(f"process {proc} may not be continued: it lacks the capability CAP_KILL") from None
    return {"signalled": 1, "touched": 1} if proc.stopped else {}
