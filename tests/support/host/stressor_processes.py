"""The processes that bear a load, found from outside."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import psutil

from raftchaos.faults.resources import marks
from tests.support.host.fault_driver import OneFault

MEBI = 1024 * 1024
Make = Callable[..., OneFault]


def bearers(fault: OneFault) -> list[int]:
    """The processes of its load, found by their environment."""
    return [pid for step in fault.plan if "token" in step for pid in marks.bearers(step["token"])]


def tree(fault: OneFault) -> list[psutil.Process]:
    """The processes of its load, found by who started whom."""
    mine = [each for each in psutil.Process().children() if each.pid in bearers(fault)]
    return [each for one in mine for each in (one, *one.children(recursive=True))]


def of(pid: int, what: str) -> str:
    """A file of a process in /proc."""
    return Path(f"/proc/{pid}/{what}").read_text()
