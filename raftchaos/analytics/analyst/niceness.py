"""Sets the CPU priority of the analyst.

The priority is low during background work. It is normal while a query is pending, because users need the answers most
when the host is busy, and while a new process starts because of readings that may need a warning.

The analyst runs in its own session, for which Linux creates a scheduling group called an *autogroup* (see sched(7)).
The niceness of the autogroup determines the analyst's share of the CPU, so this module sets it in addition to the
niceness of the process.

Any process can reset the niceness of its autogroup to normal, but only a privileged process can decrease its own
niceness. An unprivileged analyst therefore applies `NICENESS` only to its autogroup. Linux accepts ten such changes a
second from all unprivileged processes together, so one may be lost until the next query.

Next to a busy main process in another session, the niceness of the process alone has no effect: each gets half of a
CPU. That of the autogroup leaves the analyst a tenth, which is too little to answer during the fault that a user asks
about. The `cpu_load` stressor could run at low priority instead, but then it would not affect the services that it
targets.
"""

import contextlib
import os
from pathlib import Path
from typing import Final

NICENESS: Final = 10
_MAX_NICENESS: Final = 19  # The lowest priority on Linux.


def lower_own_priority() -> None:
    """Lower the priority of the current process."""
    original_niceness = os.nice(0)
    # Increase the niceness by 1 and try to undo that. If undoing fails, the process could not restore its priority
    # later, so `NICENESS` is not added.
    os.nice(1)
    with contextlib.suppress(PermissionError):
        os.setpriority(os.PRIO_PROCESS, 0, original_niceness)
        os.nice(NICENESS)
    _set_autogroup_niceness(0, NICENESS)


def set_priority(pid: int, *, low: bool) -> None:
    """Give the analyst process `pid` low or normal priority. Errors, such as a missing permission, are ignored."""
    increment = NICENESS if low else 0
    if not low or os.geteuid() == 0:  # Other users could not undo the increment for the next query.
        with contextlib.suppress(OSError):
            os.setpriority(os.PRIO_PROCESS, pid, min(_MAX_NICENESS, os.nice(0) + increment))
    _set_autogroup_niceness(pid, increment)


def _set_autogroup_niceness(pid: int, niceness: int) -> None:
    """Set the niceness of a process's autogroup. A `pid` of 0 means the current process."""
    with contextlib.suppress(OSError):  # The kernel may not support autogroups.
        Path(f"/proc/{pid or 'self'}/autogroup").write_text(str(niceness))
