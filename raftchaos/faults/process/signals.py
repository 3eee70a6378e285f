"""Send a signal to a process and confirm that it was delivered.

A successful send proves nothing, because the process may ignore or block the signal. Delivery is therefore checked
against the signal masks in /proc/PID/status.

The kernel also discards the signals that a container's first process does not handle.
"""

import asyncio
import signal
import time
from pathlib import Path
from typing import Final

from raftchaos.faults.machine.procfs import ProcessHandle

_DELIVERY_TIMEOUT_SECONDS: Final = 0.3
"""How long to wait for delivery. A process takes longer only if it is stopped or blocked in the kernel."""
_POLL_INTERVAL_SECONDS: Final = 0.01
_IGNORED_BY_DEFAULT: Final = (signal.SIGCHLD, signal.SIGCONT, signal.SIGURG, signal.SIGWINCH)
"""The signals that have no effect without a handler (see signal(7))."""


def is_signal_ignored(status: str, signal_number: int) -> bool:
    """Return whether the kernel discards a signal, given the contents of /proc/PID/status.

    A signal is discarded if the process ignores it, or if the signal has neither a handler nor a default action. For a
    container's init process, only SIGKILL has a default action. Blocked signals stay pending and are not discarded.
    """
    fields = dict(line.split(":", 1) for line in status.splitlines() if ":" in line)

    def is_in_mask(mask: str) -> bool:
        return bool(int(fields.get(mask, "0"), 16) >> (signal_number - 1) & 1)

    # SigBlk lists the blocked signals, SigCgt those with a handler, and SigIgn the ignored ones.
    if signal_number == signal.SIGKILL or is_in_mask("SigBlk") or is_in_mask("SigCgt"):
        return False
    # The last number in NSpid is the PID that the process has in its own PID namespace.
    is_init = fields.get("NSpid", "").split()[-1:] == ["1"]
    return is_in_mask("SigIgn") or is_init or signal_number in _IGNORED_BY_DEFAULT


async def send_and_confirm(handle: ProcessHandle, signal_number: int) -> bool | None:
    """Send a signal and wait for its delivery.

    Returns:
        True if the signal was delivered, False if the process ignores or blocks it, and None if the process is gone.

    Raises:
        PermissionError: The current process is not allowed to send the signal.
    """
    status = _read_status(handle.pid)
    if not handle.send_signal(signal_number):
        return None
    if status is not None and is_signal_ignored(status, signal_number):
        return False
    deadline = time.monotonic() + _DELIVERY_TIMEOUT_SECONDS
    while handle.read_info() is not None and _is_signal_pending(_read_status(handle.pid), signal_number):
        if time.monotonic() > deadline:
            return False
        await asyncio.sleep(_POLL_INTERVAL_SECONDS)
    return True


def _is_signal_pending(status: str | None, signal_number: int) -> bool:
    if status is None:
        return False
    # An exiting process has no VmSize line. In that case the signal has taken effect, even if it is listed as pending.
    if "VmSize:" not in status:
        return False
    pending_masks = [line.split()[1] for line in status.splitlines() if line.startswith(("SigPnd:", "ShdPnd:"))]
    return any(int(mask, 16) >> (signal_number - 1) & 1 for mask in pending_masks)


def _read_status(pid: int) -> str | None:
    try:
        return Path(f"/proc/{pid}/status").read_text(errors="replace")
    except OSError:
        return None
