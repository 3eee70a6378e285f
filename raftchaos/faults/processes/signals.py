"""Whether a signal has any effect on a process, from /proc/PID/status: that it was sent proves nothing."""

from __future__ import annotations

import asyncio
import signal
import time
from pathlib import Path
from typing import Final

from raftchaos.faults.processes.proc import Handle

_TAKEN_WITHIN: Final = 0.3
"""Seconds until a process that does not stand or sleep in the kernel has taken a signal."""
_LOOK: Final = 0.01
_NO_ACTION: Final = (signal.SIGCHLD, signal.SIGCONT, signal.SIGURG, signal.SIGWINCH)
"""Ignored by who does not ask for them, see signal(7)."""


def ignored(status: str, number: int) -> bool:
    """Whether the kernel discards this signal: the process ignores it, or has no handler for one that does nothing by
    default; for the first process of a container that is every signal but SIGKILL. Blocked signals just wait."""
    fields = dict(line.split(":", 1) for line in status.splitlines() if ":" in line)

    def has(mask: str) -> bool:
        return bool(int(fields.get(mask, "0"), 16) >> (number - 1) & 1)

    if number == signal.SIGKILL or has("SigBlk") or has("SigCgt"):
        return False
    first = fields.get("NSpid", "").split()[-1:] == ["1"]
    return has("SigIgn") or first or number in _NO_ACTION


async def send(handle: Handle, number: int) -> bool | None:
    """Send a signal, and wait until it is taken; False if the process ignores or blocks it, None if it is gone. Raises
    PermissionError."""
    status = _status(handle.pid)
    if not handle.send(number):
        return None
    if status is not None and ignored(status, number):
        return False
    until = time.monotonic() + _TAKEN_WITHIN
    while handle.look() is not None and _waits(_status(handle.pid), number):
        if time.monotonic() > until:
            return False
        await asyncio.sleep(_LOOK)
    return True


def _waits(status: str | None, number: int) -> bool:
    if status is None:
        return False
    if "VmSize:" not in status:  # it is ending: the signal may stay pending until its memory is released
        return False
    pending = [line.split()[1] for line in status.splitlines() if line.startswith(("SigPnd:", "ShdPnd:"))]
    return any(int(mask, 16) >> (number - 1) & 1 for mask in pending)


def _status(pid: int) -> str | None:
    try:
        return Path(f"/proc/{pid}/status").read_text(errors="replace")
    except OSError:
        return None
