"""When the findings of a search go into the log: soon if the next leader must know them, else as seldom as their size
asks for."""

from __future__ import annotations

from typing import Final

from raftchaos.model.statuses import TaskStatus
from raftchaos.model.tasks import Task
from raftchaos.model.weak_spots import Findings, State
from raftchaos.records.record import pack

WRITES_APART: Final = 1.0
"""Seconds between two writes, at least."""
_BYTES: Final = 8 * 1024  # a second, of counts alone


def is_due(task: Task, findings: Findings, seconds: float) -> bool:
    """Whether these are to replace those of the task, which were written `seconds` ago."""
    known = task.searched.findings
    if findings == known or seconds < WRITES_APART:
        return False
    rests = task.status is not TaskStatus.RUNNING or bool(task.searched.over)
    return rests or _essence(findings) != _essence(known) or len(pack(findings)) <= _BYTES * seconds


def _essence(findings: Findings) -> object:
    """Without it the next leader would harm somebody twice for one answer, or beyond the budget."""
    suspected = [cell.faults for cell in findings.cells if cell.state is State.SUSPECTED]
    return findings.failed, len(findings.weak_spots), suspected, findings.turn, findings.ending
