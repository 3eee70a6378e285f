"""Makes sure that a reaper is running while faults are active. This module runs in the proxy process.

The main process normally starts the reaper, which holds a lock file while it runs. If no process holds that lock, the
proxy process starts a reaper itself.
"""

import asyncio
import logging
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from raftchaos.common.subprocesses import spawn
from raftchaos.common.system.files import is_locked
from raftchaos.proxy.runtime.fault_table import FaultTable

REAPER_POLL_INTERVAL: Final = 0.5
"""A proxy process with active faults checks this often whether a reaper is running."""
_RESTART_INTERVAL_SECONDS: Final = 2.0  # This is the minimum time between two attempts to start a reaper.

log = logging.getLogger("raftchaos.proxy")


def is_reaper_running(lock: Path) -> bool:
    """Return whether a process holds the reaper's lock. This may block on disk I/O.

    Also return True if the lock's directory is missing or unreadable. A new reaper could not work in that case, so the
    caller should not start one.
    """
    try:
        return is_locked(lock) or not lock.parent.is_dir()
    except OSError:
        return True


async def keep_reaper_running(table: FaultTable, command: Sequence[str], lock: Path, has_faults: asyncio.Event) -> None:
    """Check for a reaper periodically while `has_faults` is set, and start one if needed. Runs until cancelled.

    Starting a reaper is always safe, because a new reaper exits immediately if another is already running.
    """
    reaper: spawn.Process | None = None
    delay = REAPER_POLL_INTERVAL
    while reaper is not None or await has_faults.wait():
        await asyncio.sleep(delay)
        delay = REAPER_POLL_INTERVAL
        if reaper is not None and reaper.poll() is not None:
            reaper = None
        # The lock is checked in a thread, because relayed traffic must not wait for the disk.
        if reaper is not None or not table.keys() or await asyncio.to_thread(is_reaper_running, lock):
            continue
        log.warning("faults are active but no watchdog is running; starting one")
        try:
            reaper = await asyncio.to_thread(_start_reaper, [*command, "--lease-end", str(table.lease_end)])
        except OSError as error:
            log.error("cannot start the watchdog: %s", error)
        delay = _RESTART_INTERVAL_SECONDS


def _start_reaper(command: Sequence[str]) -> spawn.Process:
    return spawn.start(command, spawn.inherited_environment(), start_new_session=True)
