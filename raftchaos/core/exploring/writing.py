"""While a search runs, changes that the next leader must know are written to the log promptly, and others at a limited
byte rate.
"""

from __future__ import annotations

from typing import Final

from raftchaos.model.statuses import TaskStatus
from raftchaos.model.tasks import Task
from raftchaos.model.weak_spots import FaultSetState, Findings
from raftchaos.records.record import pack

MIN_WRITE_INTERVAL_SECONDS: Final = 1.0
_ROUTINE_BYTES_PER_SECOND: Final = 8 * 1024  # This limits the writes that only update counts.


def is_write_due(task: Task, findings: Findings, age_seconds: float) -> bool:
    """Return whether `findings` should replace the task's findings, which were written `age_seconds` ago."""
    stored = task.searched.findings
    if findings == stored or age_seconds < MIN_WRITE_INTERVAL_SECONDS:
        return False
    is_stopped = task.status is not TaskStatus.RUNNING or bool(task.searched.over)
    return (
        is_stopped
        or _critical_state(findings) != _critical_state(stored)
        or len(pack(findings)) <= _ROUTINE_BYTES_PER_SECOND * age_seconds
    )


def _critical_state(findings: Findings) -> object:
    """Return the state without which the next leader would repeat harmful trials or exceed the failure budget."""
    suspected = [cell.faults for cell in findings.cells if cell.state is FaultSetState.SUSPECTED]
    return findings.failed, len(findings.weak_spots), suspected, findings.turn, findings.ending
