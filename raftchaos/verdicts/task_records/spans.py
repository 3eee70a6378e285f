"""The *spans* of equal length into which a record divides a task's time.

They depend only on the task, so they are the same on all nodes, and records can be added up span by span.
"""

from typing import Final, Self

from raftchaos.cluster.state.tasks import Task
from raftchaos.common.records.record import Count, Record

BASELINE_SECONDS: Final = 60
"""The length of the recorded period before the first fault."""
MAX_RECORDED_SECONDS: Final = 6 * 3600
"""The longest duration that a record covers. For a longer task, only the most recent part is recorded."""
MAX_LIVE_SECONDS: Final = 900
"""The longest duration that the live report of a running task covers.

It is shorter than `MAX_RECORDED_SECONDS`, because live reports are rebuilt often.
"""
_MAX_SPANS: Final = 600
"""The largest number of spans in a record, which is as many as a chart can show."""


class SpanGrid(Record, frozen=True, array_like=True):
    """A sequence of consecutive spans of equal length."""

    start_ms: Count
    interval_ms: Count
    """The length of each span."""
    count: Count

    @classmethod
    def for_task(cls, task: Task, ended_ms: int, max_seconds: int = MAX_RECORDED_SECONDS) -> Self:
        """Return the spans of a task, covering at most its last `max_seconds`.

        The spans normally begin `BASELINE_SECONDS` before the task. If the task has a load, they begin when the task is
        accepted, because the load sends nothing earlier.
        """
        accepted_ms = task.approved_ms or task.submitted_ms
        if task.orchestration.load:
            first_ms = accepted_ms
        else:
            first_ms = (task.started_ms or accepted_ms) - 1000 * BASELINE_SECONDS
        start_second = max(first_ms // 1000, ended_ms // 1000 - max_seconds)
        seconds = max(ended_ms // 1000 + 1 - start_second, 1)
        step_seconds = _divide_rounding_up(seconds, _MAX_SPANS)
        return cls(start_second * 1000, step_seconds * 1000, _divide_rounding_up(seconds, step_seconds))

    def index_of(self, at_ms: int) -> int | None:
        """Return the index of the span that contains this time, or None if there is none."""
        index = (at_ms - self.start_ms) // self.interval_ms
        return index if 0 <= index < self.count else None


def _divide_rounding_up(dividend: int, divisor: int) -> int:
    return (dividend + divisor - 1) // divisor
