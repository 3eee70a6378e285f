"""While faults are active, a reaper must run: if none does, and main does not start one, the proxy process does."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from raftchaos import limits
from raftchaos.files import is_locked
from raftchaos.proxy.table import FaultTable
from raftchaos.subprocesses import starting

_REAPER_AGAIN: Final = 2.0  # and starts one no more often than this

log = logging.getLogger("raftchaos.proxy")


def reaper_runs(lock: Path) -> bool:
    """Whether a process holds the reaper's lock. May block on a disk."""
    try:
        return is_locked(lock) or not lock.parent.is_dir()
    except OSError:
        return True  # the data directory is gone or unreadable: a reaper could do nothing either


async def guard_reaper(table: FaultTable, command: Sequence[str], lock: Path, faulty: asyncio.Event) -> None:
    """Check repeatedly while `faulty` is set, until cancelled. Starting a reaper is always safe: a second one ends by
    itself at once."""
    started: starting.Process | None = None
    pause = limits.REAPER_LOOK
    while started is not None or await faulty.wait():
        await asyncio.sleep(pause)
        pause = limits.REAPER_LOOK
        if started is not None and started.poll() is not None:
            started = None
        if started is not None or not table.keys() or await asyncio.to_thread(reaper_runs, lock):
            continue  # in a thread: relayed traffic must not wait for the disk of the data directory
        log.warning("no reaper runs while faults are active; one is started")
        try:
            started = await asyncio.to_thread(_start, [*command, "--lease-end", str(table.lease_end)])
        except OSError as error:
            log.error("the reaper cannot be started: %s", error)
        pause = _REAPER_AGAIN


def _start(command: Sequence[str]) -> starting.Process:
    return starting.start(command, starting.inherited(), start_new_session=True)
