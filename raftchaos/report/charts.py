"""The time-line of a report as SVG: lanes of faults and probes above what clients saw, all on the same time.

Each plot is as wide as the page allows. So places in it are in percent, and only curves are stretched.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterator, Sequence
from itertools import groupby
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.model.api.report import ProbeState, TaskReport
from raftchaos.model.api.tasks import RunView
from raftchaos.report.markup import Markup, join, tag
from raftchaos.report.words import few, length, runs

_HIGH: Final = 100  # pixels of a chart
_LANE: Final = 16  # pixels of a lane
_STEPS: Final = (1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200)  # seconds between two marks
_MARKS: Final = 6  # at most
_CALM: Final = 20_000  # ms before the first fault that are always worth a look
_LATE: Final = 3_000  # ms at the end of which not all nodes have told
_BESIDE: Final = 14  # percent of the width: on a phone two texts that are nearer would overlap
STATES: Final = {
    ProbeState.OK: "as expected",
    ProbeState.BAD: "not as expected",
    ProbeState.UNKNOWN: "without an answer",
}
"""What a probe found, for people."""

STYLE: Final = Markup(Path(__file__).with_name("page.css").read_text())
_COLOURS: Final = dict(reversed(re.findall(r"--(\w+): (#\w+)", STYLE)))
"""Those of the light page, which come first. Shapes have them as attributes, too: CI servers show reports without their
styles, and all would be black."""

Values = Sequence[float | None]


def shown(report: TaskReport) -> TaskReport:
    """The report with the time that a picture shows: what is known, with half as much calm before the first fault as
    the experiment lasted."""
    seen, task, step = report.traffic, report.task, report.step_ms
    zero = task.started_ms or task.submitted_ms
    calm = max(_CALM, (task.ended_ms - zero) // 2)
    series = [seen.requests, *(probe.states for probe in report.probes)]
    known = (place for place, found in enumerate(zip(*series, strict=True)) if any(one is not None for one in found))
    first = max(next(known, 0), (zero - calm - report.start_ms) // step)
    last = max(len(seen.requests) - math.ceil(_LATE / step), first + 1)
    cut = slice(first, last)
    return replace(
        report,
        start_ms=report.start_ms + first * step,
        traffic=replace(
            seen,
            requests=seen.requests[cut],
            failed=seen.failed[cut],
            p50=seen.p50[cut],
            p95=seen.p95[cut],
            p99=seen.p99[cut],
            hung=tuple(place - first for place in seen.hung if first <= place < last),
        ),
        probes=tuple(replace(probe, states=probe.states[cut]) for probe in report.probes),
    )


class Time(NamedTuple):
    """The time of all plots."""

    start_ms: int
    end_ms: int
    zero_ms: int
    """When the first fault began, or the task if there was none."""
    zero: str
    """What happened then."""

    @classmethod
    def of(cls, report: TaskReport) -> Time:
        """That of a report."""
        end_ms = report.start_ms + report.step_ms * len(report.traffic.requests)
        begun = report.task.started_ms
        return cls(report.start_ms, end_ms, begun or report.task.submitted_ms, "first fault" if begun else "submitted")

    def place(self, wall_ms: float) -> float:
        """A moment in percent of the width."""
        return min(100.0, max(0.0, 100 * (wall_ms - self.start_ms) / (self.end_ms - self.start_ms)))

    def marks(self) -> Iterator[int]:
        """Round moments, counted from the first fault."""
        seconds = (self.end_ms - self.start_ms) / 1000
        step = 1000 * next((one for one in _STEPS if seconds / one <= _MARKS), 14_400)
        first = math.ceil((self.start_ms - self.zero_ms) / step)
        yield from range(self.zero_ms + first * step, self.end_ms, step)


class Curve(NamedTuple):
    """A line of a chart."""

    name: str
    kind: str
    """Its class in the style sheet."""
    values: Values


def figure(report: TaskReport) -> Markup:
    """The whole time-line."""
    time = Time.of(report)
    shade = _shade(report, time)
    charts = _charts(report, time, shade) if any(report.traffic.requests) or report.traffic.hung else ()
    lanes = *_faults(report, time), *_probes(report, time, shade)
    return tag("div", *lanes, *charts, _axis(time), class_="timeline", id="timeline")


def _charts(report: TaskReport, time: Time, shade: Markup) -> Iterator[Markup]:
    """What clients saw."""
    seen, seconds, hung = report.traffic, report.step_ms / 1000, set(report.traffic.hung)
    rate = [None if count is None else count / seconds for count in seen.requests]
    yield _chart("Requests a second", [Curve("requests", "rate", rate)], time, shade, lambda top: f"{top:g}/s")
    shares = [
        100.0 if place in hung else None if asked is None or bad is None else 100 * bad / asked if asked else 0.0
        for place, (asked, bad) in enumerate(zip(seen.requests, seen.failed, strict=True))
    ]
    bad = [Curve("failed", "failed", shares)]
    yield _chart("Failed or waiting", bad, time, shade, lambda top: f"{top:g} %", 100)
    slow = [Curve("p50", "p50", seen.p50), Curve("p95", "p95", seen.p95), Curve("p99", "p99", seen.p99)]
    yield _chart("Response time", slow, time, shade, _milliseconds)


def _milliseconds(value: float) -> str:
    return f"{value:g} ms" if value < 1_000 else f"{value / 1000:g} s"


def _row(name: Markup | str, plot: Markup, kind: str = "") -> Markup:
    return tag("div", tag("div", name, class_="name"), plot, class_=f"row {kind}".strip())


def _faults(report: TaskReport, time: Time) -> Iterator[Markup]:
    """A lane for each step that was on somewhere, with a bar for all nodes that had it in the same seconds."""
    for step in report.task.steps:
        together: dict[tuple[int, int], list[RunView]] = {}
        for run in step.runs:
            if run.active_ms:
                together.setdefault((run.active_ms // 1000, run.ended_ms // 1000), []).append(run)
        if not together:
            continue
        told = ", ".join(fault.type for fault in step.faults)
        parts = []
        for found in together.values():
            on, off = min(run.active_ms for run in found), max(run.ended_ms for run in found)
            where = few([run.node for run in found])
            parts.append(_bar(time, on, off, "fault", f"{told} on {where} for {length((off - on) / 1000)}"))
        name = join(tag("b", step.name), " ", tag("span", told) if told != step.name else None)
        yield _row(name, tag("svg", *parts, class_="lane", width="100%", height=_LANE), "faults")


def _probes(report: TaskReport, time: Time, shade: Markup) -> Iterator[Markup]:
    for probe in report.probes:
        parts, begin_ms = [shade], report.start_ms
        for state, found in groupby(probe.states):
            end_ms = begin_ms + len(list(found)) * report.step_ms
            if state is not None:
                told = f"{STATES[state]} for {length((end_ms - begin_ms) / 1000)}"
                parts.append(_bar(time, begin_ms, end_ms, state, told))
            begin_ms = end_ms
        yield _row(tag("b", probe.name), tag("svg", *parts, class_="lane", width="100%", height=_LANE), "probes")


def _bar(time: Time, begin_ms: int, end_ms: int, kind: str, told: str = "") -> Markup:
    left, right = time.place(begin_ms), time.place(end_ms)
    width = f"{max(right - left, 0.15):.3f}%"
    title = tag("title", told) if told else None
    colour = _COLOURS["failed" if kind == ProbeState.BAD else kind]
    return tag("rect", title, x=f"{left:.3f}%", width=width, height="100%", class_=kind, fill=colour)


def _shade(report: TaskReport, time: Time) -> Markup:
    """The time in which a fault was active, behind everything."""
    spans: list[list[int]] = []
    for run in sorted((run for _, run in runs(report) if run.active_ms), key=lambda run: run.active_ms):
        if spans and run.active_ms <= spans[-1][1]:
            spans[-1][1] = max(spans[-1][1], run.ended_ms)
        else:
            spans.append([run.active_ms, run.ended_ms])
    return join(*(_bar(time, begin, end, "shade") for begin, end in spans))


def _chart(
    name: str,
    curves: Sequence[Curve],
    time: Time,
    shade: Markup,
    told: Callable[[float], str],
    most: float = math.inf,
) -> Markup:
    """Curves over the same height. `told` writes the value of its top, which is at least 2."""
    highest = max((value for one in curves for value in one.values if value is not None), default=0.0)
    top = min(most, max(2.0, _round_up(max(highest, 1.0))))
    heights = {0.0: top, 0.5: top / 2}
    line = _COLOURS["line"]
    grid = [
        tag("line", x1="0", x2="100%", y1=f"{100 * at:g}%", y2=f"{100 * at:g}%", class_="grid", stroke=line)
        for at in heights
    ]
    values = [tag("text", told(value), x=4, y=_HIGH * at + 12, class_="value") for at, value in heights.items()]
    places = len(curves[0].values)
    thin = {"fill": "none", "vector_effect": "non-scaling-stroke"}
    paths = [
        tag("path", d=_path(one.values, top), class_=f"curve {one.kind}", stroke=_COLOURS[one.kind], **thin)
        for one in curves
    ]
    drawn = tag("svg", *paths, viewBox=f"0 0 {places} 100", preserveAspectRatio="none", width="100%", height="100%")
    marks = [
        tag("line", x1=f"{time.place(at):.3f}%", x2=f"{time.place(at):.3f}%", y2="100%", class_="mark", stroke=line)
        for at in time.marks()
    ]
    legend = [join(tag("span", one.name, class_=f"key {one.kind}"), " ") for one in curves] if len(curves) > 1 else []
    plot = tag("svg", shade, *marks, *grid, drawn, *values, class_="chart", width="100%", height=_HIGH)
    return _row(join(tag("b", name), tag("div", *legend) if legend else None), plot, "charts")


def _path(values: Values, top: float) -> str:
    """Steps would be truer, lines are easier to read: each point is in the middle of its span."""
    parts, pen = [], "M"
    for place, value in enumerate(values):
        if value is None:
            pen = "M"
            continue
        height = 100 - 100 * min(value, top) / top
        alone = pen == "M" and (place + 1 == len(values) or values[place + 1] is None)
        parts.append(f"{pen}{place + 0.5:g} {height:.2f}" + ("h.01" if alone else ""))
        pen = "L"
    return "".join(parts)


def _round_up(value: float) -> float:
    """The next number that people read easily, also its half."""
    size = 10.0 ** math.floor(math.log10(value))
    return next(size * one for one in (1, 1.6, 2, 3, 4, 5, 6, 8, 10, 12) if size * one >= 1.05 * value)


def _axis(time: Time) -> Markup:
    parts = []
    for at in time.marks():
        place, seconds = time.place(at), (at - time.zero_ms) // 1000
        if seconds and abs(place - time.place(time.zero_ms)) < _BESIDE:
            continue
        away = f"{'−' if seconds < 0 else '+'}{length(abs(seconds))}"
        anchor = "start" if place < 4 else "end" if place > 96 else "middle"
        parts.append(tag("text", away if seconds else time.zero, x=f"{place:.3f}%", y=14, text_anchor=anchor))
    return _row("", tag("svg", *parts, class_="axis", width="100%", height=20), "times")
