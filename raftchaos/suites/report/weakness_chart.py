"""Draws what the users met in a cell's task: its good, late and failed requests and its jobs, with the faults shaded.

The plots stretch to the width of their card. So their shapes are scaled, and their labels are placed by percentages.
"""

import math
from collections.abc import Iterable, Sequence
from itertools import accumulate, batched
from typing import Final, NamedTuple

from raftchaos.experiments.cells import MatrixCell
from raftchaos.reports.html import COLORS
from raftchaos.reports.markup import Markup, join, tag
from raftchaos.reports.text import format_count, format_duration
from raftchaos.suites.judging.user_harm import job_watchers, user_watchers
from raftchaos.suites.report.labels import on_one_line
from raftchaos.verdicts.results.report import TaskReport
from raftchaos.verdicts.results.timeline import FaultSpan

_MAX_BARS: Final = 80
"""Thinner bars would blur on a phone."""
_BAR_WIDTH: Final = 0.85
"""The share of its period that a bar fills."""
_PLOT_HEIGHT_PX: Final = 92
_MIN_FAULT_WIDTH_PERCENT: Final = 0.6
_TICK_SECONDS: Final = (5, 10, 20, 30, 60, 120, 300, 600, 1800, 3600)
_MAX_TICKS: Final = 5
_EDGE_PERCENT: Final = 6
"""A label this close to an edge would be cut off."""
_REQUEST_TONES: Final = {"good": "ok", "late": "late", "failed": "failed"}


class _Period(NamedTuple):
    """The intervals of a report that the chart shows."""

    intervals: slice
    start_ms: int
    end_ms: int

    def percent(self, at_ms: int) -> float:
        """Return the horizontal position of a time."""
        return min(100, max(0, 100 * (at_ms - self.start_ms) / (self.end_ms - self.start_ms)))

    def add_up(self, series: Iterable[Sequence[int]]) -> list[int]:
        """Return the sum of some series in each interval."""
        return [sum(values) for values in zip(*(each[self.intervals] for each in series), strict=True)]


def weakness_chart(cell: MatrixCell, report: TaskReport) -> Markup | None:
    """Return the chart of a cell's task, or None if its record has no fault, or neither requests nor jobs."""
    if report.timeline is None or not report.timeline.faults:
        return None
    faults = report.timeline.faults
    users = user_watchers(report, cell.counted_at)
    audits = job_watchers(report)
    observed = [
        index
        for series in (*users, *audits)
        for index, counts in enumerate(zip(series.good, series.late, series.failed, strict=True))
        if any(counts) or series.states[index] is not None
    ]
    if not observed:
        return None
    first = min(*observed, max(0, (faults[0].start_ms - report.start_ms) // report.interval_ms))
    end = max(observed) + 1
    period = _Period(slice(first, end), *(report.start_ms + index * report.interval_ms for index in (first, end)))
    requests = {
        "failed": period.add_up(series.failed for series in users),
        "late": period.add_up(series.late for series in users),
        "good": period.add_up(series.good for series in users),
    }
    shade = _shade(period, faults)
    plots = []
    if any(map(any, requests.values())):
        subject = "Test requests" if cell.counted_at is None else f"Requests to {on_one_line(cell.counted_at)}"
        plots.append(_requests_plot(subject, requests, report.interval_ms, shade))
    accepted = period.add_up(counts for series in audits for counts in (series.good, series.late))
    if any(accepted):
        plots.append(_jobs_plot(accepted, period.add_up(series.done for series in audits), shade))
    return tag("figure", *plots, _axis(period, faults[0].start_ms), class_="record") if plots else None


def _requests_plot(subject: str, counts: dict[str, list[int]], interval_ms: int, shade: Markup) -> Markup:
    """Return stacked bars, whose first kind is at the bottom."""
    length = len(counts["good"])
    step = math.ceil(length / _MAX_BARS)
    rates = {
        kind: [1000 * sum(part) / (len(part) * interval_ms) for part in batched(values, step, strict=False)]
        for kind, values in counts.items()
    }
    top = max(map(sum, zip(*rates.values(), strict=True)))
    floors = [float(top)] * len(rates["good"])
    shapes = []
    for kind, values in rates.items():
        outline = ""
        for index, rate in enumerate(values):
            if rate:
                width = _BAR_WIDTH * min(step, length - index * step)
                outline += f"M{index * step},{floors[index]:.2f}v{-rate:.2f}h{width:.2f}v{rate:.2f}z"
                floors[index] -= rate
        tone = _REQUEST_TONES[kind]
        shapes.append(tag("path", d=outline, fill=COLORS[tone], class_=f"area {tone}"))
    keys = {**_REQUEST_TONES, "fault": "shaded"}
    peak = format_count(round(top)) if top >= 1 else f"{top:.1g}"
    totals = ", ".join(f"{sum(counts[kind])} {kind}" for kind in _REQUEST_TONES)
    return _plot(f"{subject}, up to {peak} a second", keys, totals, shade, _scaled(shapes, length, top))


def _jobs_plot(accepted: Sequence[int], finished: Sequence[int], shade: Markup) -> Markup:
    """Return both running totals. A single job is rare enough that bars would not show a stop."""
    top = max(sum(accepted), sum(finished), 1)
    shapes = []
    for counts, tone in ((accepted, "waiting"), (finished, "rate")):
        steps = "".join(f"H{index}V{top - total}" for index, total in enumerate(accumulate(counts)) if counts[index])
        shapes.append(tag("path", d=f"M0,{top}{steps}H{len(counts)}V{top}z", fill=COLORS[tone], class_=f"area {tone}"))
    # More may have finished than were accepted, because a system also works off what an earlier test has left.
    totals = f"{format_count(sum(accepted))} accepted, {format_count(sum(finished))} finished"
    keys = {"finished": "rate", "waiting": "waiting"}
    return _plot(f"Jobs: {totals}", keys, totals, shade, _scaled(shapes, len(accepted), top))


def _scaled(shapes: Sequence[Markup], width: float, height: float) -> Markup:
    return tag("svg", *shapes, viewBox=f"0 0 {width} {height:.2f}", preserveAspectRatio="none", y="20%", height="80%")


def _plot(title: str, keys: dict[str, str], totals: str, shade: Markup, shapes: Markup) -> Markup:
    legend = (tag("span", words, class_=f"key {tone}") for words, tone in keys.items())
    return join(
        tag("p", tag("b", title), *legend, class_="hint"),
        tag("svg", shade, shapes, width="100%", height=_PLOT_HEIGHT_PX, role="img", aria_label=totals, class_="plot"),
    )


def _shade(period: _Period, faults: Sequence[FaultSpan]) -> Markup:
    bands = []
    for fault in faults:
        left = period.percent(fault.start_ms)
        width = max(period.percent(fault.end_ms or period.end_ms) - left, _MIN_FAULT_WIDTH_PERCENT)
        place = {"x": f"{left:.2f}%", "width": f"{width:.2f}%"}
        bands.append(tag("rect", tag("title", fault.step), **place, height="100%", fill=COLORS["band"], class_="band"))
        bands.append(tag("rect", **place, height=3, fill=COLORS["fault"], class_="fault"))
    return join(*bands)


def _axis(period: _Period, origin_ms: int) -> Markup:
    seconds = (period.end_ms - period.start_ms) / 1000
    step = next((step for step in _TICK_SECONDS if seconds / step <= _MAX_TICKS), math.ceil(seconds / _MAX_TICKS))
    ticks = []
    for offset in range(0, (period.end_ms - origin_ms) // 1000, step):
        x = period.percent(origin_ms + 1000 * offset)
        if x < 100 - _EDGE_PERCENT:
            label = f"+{format_duration(offset)}" if offset else "fault"
            anchor = "middle" if x > _EDGE_PERCENT else "start"
            ticks.append(tag("line", x1=f"{x:.2f}%", x2=f"{x:.2f}%", y2=4, class_="tick"))
            ticks.append(tag("text", label, x=f"{x:.2f}%", y=16, text_anchor=anchor))
    return tag("svg", *ticks, width="100%", height=20, aria_hidden="true")
