"""The wording of a cell that has become weaker."""

from typing import assert_never

from raftchaos.experiments.cells import CellFigures, Figure, Weakening
from raftchaos.reports.text import count_of, format_count, format_duration


def describe_weakening(figures: CellFigures, weakening: Weakening) -> str:
    """Return a clause with the present and the usual value of each figure that is worse."""
    return "; ".join(_describe_figure(figure, figures, weakening.usual) for figure in weakening.worse)


def _describe_figure(figure: Figure, present: CellFigures, usual: CellFigures) -> str:
    match figure:
        case Figure.FAILED_REQUESTS:
            now = f"{format_count(present.failed_requests or 0)} of {count_of(present.requests or 0, 'request')}"
            before = f"{format_count(usual.failed_requests or 0)} of {format_count(usual.requests or 0)}"
            return f"{now} failed, usually {before}"
        case Figure.LONGEST_WAIT:
            return f"the longest wait was {_times(present.longest_wait_ms, usual.longest_wait_ms)}"
        case Figure.RECOVERY:
            return f"the recovery took {_times(present.recovery_ms, usual.recovery_ms)}"
        case _:
            assert_never(figure)


def _times(present_ms: int | None, usual_ms: int | None) -> str:
    return f"{format_duration((present_ms or 0) / 1000)}, usually {format_duration((usual_ms or 0) / 1000)}"
