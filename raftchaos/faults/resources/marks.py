"""Finds the processes of a load again: by a mark in their environment, which the undo record names.

The record is written before the first of them starts, so it cannot name their process numbers, but it can name a mark.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import select
import signal
import time
from pathlib import Path
from typing import Final

from raftchaos.faults.processes.looking import SharedLook
from raftchaos.faults.processes.proc import Handle, process

MARK: Final = "RAFTCHAOS_LOAD"
"""Environment variable that names the load which a process runs."""
_LOOK: Final = 0.01


def token_of(owner: str, key: str, target: str) -> str:
    """The name of one use of a fault in environments, files and control groups.

    `owner` is the peer: two clusters may share a key, since the submitter of a task may choose its id.
    """
    return hashlib.sha256(f"{owner} {key}@{target}".encode()).hexdigest()[:24]


def token_in(pid: int) -> str | None:
    """The token of the load that a process belongs to; None if it belongs to none, is a zombie or gone."""
    try:
        environment = Path(f"/proc/{pid}/environ").read_bytes()
    except OSError:
        return None
    mark = f"{MARK}=".encode()
    found = next((each for each in environment.split(b"\0") if each.startswith(mark)), mark)
    return found.removeprefix(mark).decode(errors="replace") or None


def _all_loads() -> dict[str, list[int]]:
    found: dict[str, list[int]] = {}
    for name in os.listdir("/proc"):
        if name.isdigit() and (token := token_in(int(name))):
            found.setdefault(token, []).append(int(name))
    return found


loads: Final = SharedLook(_all_loads)
"""The processes of each load of this machine, by its token."""


def bearers(token: str) -> list[int]:
    """The processes of the load with this token."""
    return loads().get(token, [])


def end_bearers(token: str, timeout: float) -> list[int]:
    """SIGKILL to all processes of a load, and those they start meanwhile. Returns those left after `timeout` seconds.

    A process counts as ended when its memory and files are released, not when it has taken the signal.
    """
    end = time.monotonic() + timeout
    with contextlib.ExitStack() as stack:
        dying: dict[int, Handle] = {}
        while True:
            for pid in bearers(token):
                found = process(pid)
                if pid not in dying and found is not None:
                    handle = stack.enter_context(Handle(pid, found.start))
                    if token_in(pid) == token:  # asked again, now that the handle holds this very process
                        handle.send(signal.SIGKILL)
                        dying[pid] = handle
            left = [pid for pid, handle in dying.items() if not handle.ended()]
            if not left and not bearers(token):
                return []
            if time.monotonic() > end:
                return left or bearers(token)  # new ones may start faster than they are killed
            _wait_for_one([dying[pid].fd for pid in left])


def _wait_for_one(handles: list[int]) -> None:
    if not handles:
        time.sleep(_LOOK)
        return
    poll = select.poll()
    for fd in handles:
        poll.register(fd, select.POLLIN)
    poll.poll(_LOOK * 1000)
