"""Sets the CPU priority of the *analyst*, the child process that records and analyzes metrics.

The priority is low for background work. It is normal while a query is pending, because queries matter most when the
host is busy.

The analyst runs in its own session, for which Linux creates a scheduling group called an *autogroup* (see sched(7)).
The niceness of the autogroup decides the analyst's share of the CPU, so it is set in addition to the niceness of the
process. Any process may restore the niceness of its autogroup, but only a privileged process may restore its own. An
unprivileged analyst therefore applies `NICENESS` only to its autogroup.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import Final

NICENESS: Final = 10
_MAX_NICENESS: Final = 19  # The lowest priority on Linux.


def lower_own_priority() -> None:
    """Lower the priority of the current process."""
    original_niceness = os.nice(0)
    # Raise the niceness by 1 and try to undo that, to find out whether this process may restore its priority.
    os.nice(1)
    with contextlib.suppress(PermissionError):
        os.setpriority(os.PRIO_PROCESS, 0, original_niceness)
        os.nice(NICENESS)
    _set_autogroup_niceness(0, NICENESS)


def set_priority(pid: int, *, low: bool) -> None:
    """Give the analyst process `pid` low or normal priority. Errors, such as a missing permission, are ignored."""
    increment = NICENESS if low else 0
    with contextlib.suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, pid, min(_MAX_NICENESS, os.nice(0) + increment))
    _set_autogroup_niceness(pid, increment)


def _set_autogroup_niceness(pid: int, niceness: int) -> None:
    with contextlib.suppress(OSError):  # The kernel may not support autogroups.
        Path(f"/proc/{pid or 'self'}/autogroup").write_text(str(niceness))
