"""How long the answers to a probe took: before the faults, under them, and afterwards."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from raftchaos.core.measures.spans import Window, apart
from raftchaos.model.judged import Times
from raftchaos.model.runs import Run


def response_times(took: Iterable[tuple[int, int]], runs: Iterable[Run]) -> tuple[Times | None, ...]:
    """The three, given when each answer was asked for and how many milliseconds it took. What was asked between two
    faults belongs to none of them."""
    spans = apart((run.active_ms, run.ended_ms) for run in runs if run.active_ms and run.ended_ms)
    parts: tuple[list[int], ...] = [], [], []
    for at_ms, answer_ms in took:
        place = _place(at_ms, spans)
        if place is not None:
            parts[place].append(answer_ms)
    return tuple(_times(sorted(part)) for part in parts)


def _place(at_ms: int, spans: Sequence[Window]) -> int | None:
    if not spans or at_ms < spans[0][0]:
        return 0
    if at_ms >= spans[-1][1]:
        return 2
    return 1 if any(on_ms <= at_ms < off_ms for on_ms, off_ms in spans) else None


def _times(took: Sequence[int]) -> Times | None:
    """Of a probe that takes no time, such as one of a node's health, there are none."""
    if not took or not took[-1]:
        return None
    return Times(*(took[-(-len(took) * percent // 100) - 1] for percent in (50, 95, 99)))
