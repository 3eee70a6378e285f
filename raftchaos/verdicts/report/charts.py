"""Draw the timeline of an experiment's report as SVG.

The timeline has a *lane* (a row of horizontal bars) for each step and each probe, followed by charts of the client
traffic.

All plots share one time axis and stretch to the width of the page. Horizontal positions are therefore percentages. Only
the curves use SVG scaling, because scaling would distort text.

`traffic.stalled_intervals` lists the indexes of the *stalled* intervals, in which clients waited and none got a
response.
"""

import json
import math
from collections.abc import Callable, Iterator, Sequence
from itertools import groupby, pairwise
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.common.text import format_names
from raftchaos.reports.html import COLORS
from raftchaos.reports.markup import Markup, join, tag
from raftchaos.reports.text import format_duration
from raftchaos.verdicts.report.text import UNKNOWN_TIME, all_runs
from raftchaos.verdicts.results.report import TaskReport
from raftchaos.verdicts.results.tasks import RunView
from raftchaos.verdicts.results.timeline import ProbeState

_CHART_HEIGHT_PX: Final = 100
_LANE_HEIGHT_PX: Final = 16
_TICK_SPACINGS_SECONDS: Final = (1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200)
_WIDEST_TICK_SPACING_SECONDS: Final = 14_400
_MAX_TICKS: Final = 6
_MIN_BASELINE_MS: Final = 20_000
"""The baseline is never cropped to less than this length."""
_INCOMPLETE_TAIL_MS: Final = 3_000
"""The length of the period that is omitted at the end, because not all nodes have delivered their data for it."""
_MIN_LABEL_DISTANCE_PERCENT: Final = 14
"""Labels that are closer than this share of the width would overlap on a phone."""
_EDGE_PERCENT: Final = 4
"""A label this close to an edge is aligned with that edge, so that it is not cut off."""
_MIN_BAR_WIDTH_PERCENT: Final = 0.15
"""The width that keeps even the shortest bar visible."""
_PROBE_STATE_LABELS: Final = {
    ProbeState.OK: "as expected",
    ProbeState.BAD: "failing",
    ProbeState.UNKNOWN: "no result",
    ProbeState.QUIET: "running, without readable requests",
}
"""The label for each state of a probe."""

Values = Sequence[float | None]


def crop_to_timeline(report: TaskReport) -> TaskReport:
    """Return a copy of the report whose series are limited to the period that the timeline shows.

    That period starts no earlier than the first data. It includes a baseline of at most half the length of the
    experiment, or `_MIN_BASELINE_MS` if that is longer.
    """
    traffic = report.traffic
    task = report.task
    interval_ms = report.interval_ms
    origin_ms = task.started_ms or task.submitted_ms
    baseline_ms = max(_MIN_BASELINE_MS, (task.ended_ms - origin_ms) // 2)
    points = zip(traffic.requests, *(probe.states for probe in report.probes), strict=True)
    indexes_with_data = (index for index, point in enumerate(points) if any(value is not None for value in point))
    first_index = max(next(indexes_with_data, 0), (origin_ms - baseline_ms - report.start_ms) // interval_ms)
    end_index = max(len(traffic.requests) - math.ceil(_INCOMPLETE_TAIL_MS / interval_ms), first_index + 1)
    visible = slice(first_index, end_index)
    return replace(
        report,
        start_ms=report.start_ms + first_index * interval_ms,
        traffic=replace(
            traffic,
            requests=traffic.requests[visible],
            failed=traffic.failed[visible],
            p50=traffic.p50[visible],
            p95=traffic.p95[visible],
            p99=traffic.p99[visible],
            stalled_intervals=tuple(
                index - first_index for index in traffic.stalled_intervals if first_index <= index < end_index
            ),
        ),
        probes=tuple(replace(probe, states=probe.states[visible]) for probe in report.probes),
    )


class TimeAxis(NamedTuple):
    """The time axis that all plots share."""

    start_ms: int
    end_ms: int
    origin_ms: int
    """The time at which the first fault began or, if there was none, at which the task was submitted."""
    origin_label: str
    """The label for that time."""

    @classmethod
    def from_report(cls, report: TaskReport) -> TimeAxis:
        """Return the axis for a report."""
        end_ms = report.start_ms + report.interval_ms * len(report.traffic.requests)
        started_ms = report.task.started_ms
        return cls(
            report.start_ms,
            end_ms,
            started_ms or report.task.submitted_ms,
            "first fault" if started_ms else "submitted",
        )

    def to_percent(self, wall_ms: float) -> float:
        """Return the horizontal position of a time, as a percentage of the width."""
        return min(100.0, max(0.0, 100 * (wall_ms - self.start_ms) / (self.end_ms - self.start_ms)))

    def ticks(self) -> Iterator[int]:
        """Yield the times of the tick marks, which are evenly spaced and aligned with `origin_ms`."""
        seconds = (self.end_ms - self.start_ms) / 1000
        spacings = (spacing for spacing in _TICK_SPACINGS_SECONDS if seconds / spacing <= _MAX_TICKS)
        spacing_ms = 1000 * next(spacings, _WIDEST_TICK_SPACING_SECONDS)
        first_tick = math.ceil((self.start_ms - self.origin_ms) / spacing_ms)
        yield from range(self.origin_ms + first_tick * spacing_ms, self.end_ms, spacing_ms)


class Curve(NamedTuple):
    """A line in a chart."""

    name: str
    css_class: str
    values: Values


def render_timeline(report: TaskReport) -> Markup:
    """Return the timeline with its legend, and with the values that the page's script shows at the cursor."""
    report = crop_to_timeline(report)
    instructions = "Hover over the chart, or focus it and use the arrow keys, to see the values."
    return join(
        _legend(report),
        tag("div", _plots(report), tabindex="0", role="group", aria_label="Timeline", aria_describedby="moment"),
        _cursor_data(report),
        tag("p", instructions, id="moment", role="status", hidden=""),
    )


def _legend(report: TaskReport) -> Markup:
    parts = []
    if any(report.traffic.requests):
        parts.append(f"The charts show {report.traffic.subject}. ")
    if report.faults_ended_ms:
        parts.append("Faults were active in the shaded time.")
    if report.probes:
        has_quiet_probe = any(ProbeState.QUIET in probe.states for probe in report.probes)
        for state, label in _PROBE_STATE_LABELS.items():
            if state is ProbeState.QUIET and not has_quiet_probe:
                continue
            parts += [" Probes were " if state == ProbeState.OK else ", ", tag("span", label, class_=f"key {state}")]
    return tag("p", *parts, class_="hint")


def _cursor_data(report: TaskReport) -> Markup:
    traffic = report.traffic
    data = {
        "start": report.start_ms,
        "step": report.interval_ms,
        "zero": report.task.started_ms or report.task.submitted_ms,
        "series": {
            "requests": traffic.requests,
            "failed": traffic.failed,
            "p50": traffic.p50,
            "p95": traffic.p95,
            "p99": traffic.p99,
            "stalled": traffic.stalled_intervals,
        },
    }
    return tag("script", Markup(json.dumps(data).replace("<", "\\u003c")), type="application/json", id="data")


def _plots(report: TaskReport) -> Markup:
    axis = TimeAxis.from_report(report)
    shading = _fault_shading(report, axis)
    charts = (
        _traffic_charts(report, axis, shading)
        if any(report.traffic.requests) or report.traffic.stalled_intervals
        else ()
    )
    lanes = *_fault_lanes(report, axis), *_probe_lanes(report, axis, shading)
    return tag("div", *lanes, *charts, _axis_row(axis), class_="timeline", id="timeline")


def _traffic_charts(report: TaskReport, axis: TimeAxis, shading: Markup) -> Iterator[Markup]:
    """Yield the charts of the request rate, the failures and the response times."""
    traffic = report.traffic
    step_seconds = report.interval_ms / 1000
    max_gap = _longest_expected_gap(report)
    counts = _fill_short_gaps(traffic.requests, max_gap, 0.0)
    rates = [None if count is None else count / step_seconds for count in counts]
    yield _chart("Requests per second", [Curve("requests", "rate", rates)], axis, shading, lambda rate: f"{rate:g}/s")

    stalled_indexes = set(traffic.stalled_intervals)
    percentages = [
        100.0 if index in stalled_indexes else _failure_percentage(total, failed)
        for index, (total, failed) in enumerate(zip(traffic.requests, traffic.failed, strict=True))
    ]
    failures = [Curve("failed", "failed", _fill_short_gaps(percentages, max_gap))]
    yield _chart("Failed or waiting", failures, axis, shading, lambda percent: f"{percent:g} %", max_value=100)

    percentiles = {"p50": traffic.p50, "p95": traffic.p95, "p99": traffic.p99}
    latencies = [Curve(name, name, _fill_short_gaps(values, max_gap)) for name, values in percentiles.items()]
    yield _chart("Response time", latencies, axis, shading, _milliseconds)


def _longest_expected_gap(report: TaskReport) -> int:
    """Return the number of intervals that can pass between two checks of a probe that is running normally."""
    probes = report.experiment.steady_state if report.experiment else ()
    gaps_seconds = (max(probe.interval_seconds, probe.timeout_seconds) for probe in probes if not probe.counts_traffic)
    return math.ceil(1000 * max(gaps_seconds, default=0.0) / report.interval_ms)


def _fill_short_gaps(values: Values, max_gap: int, filler: float | None = None) -> Values:
    """Fill each gap of up to `max_gap` values with `filler` or, by default, with the value before the gap.

    A probe has no result while it waits for a slow response, so its curve would otherwise break up into single dots.
    """
    filled = list(values)
    known_indexes = [index for index, value in enumerate(values) if value is not None]
    for before, after in pairwise(known_indexes):
        gap = after - before - 1
        if gap <= max_gap:
            filled[before + 1 : after] = [values[before] if filler is None else filler] * gap
    return filled


def _failure_percentage(total: int | None, failed: int | None) -> float | None:
    if total is None or failed is None:
        return None
    return 100 * failed / total if total else 0.0


def _milliseconds(value: float) -> str:
    return f"{value:g} ms" if value < 1_000 else f"{value / 1000:g} s"


def _row(label: Markup | str, plot: Markup, css_class: str = "") -> Markup:
    return tag("div", tag("div", label, class_="name"), plot, class_=f"row {css_class}".strip())


def _fault_lanes(report: TaskReport, axis: TimeAxis) -> Iterator[Markup]:
    """Yield a lane for each step whose faults became active.

    Runs share a bar if their start and end times are equal when truncated to whole seconds. A run's `active_ms` is the
    time at which its faults became active, or 0 if they never did.
    """
    for step in report.task.steps:
        runs_by_period: dict[tuple[int, int], list[RunView]] = {}
        for run in step.runs:
            if run.active_ms:
                runs_by_period.setdefault((run.active_ms // 1000, run.faults_ended_ms // 1000), []).append(run)
        if not runs_by_period:
            continue
        fault_types = ", ".join(fault.type for fault in step.faults)
        bars = []
        for period_runs in runs_by_period.values():
            start_ms = min(run.active_ms for run in period_runs)
            end_ms = max(run.faults_ended_ms for run in period_runs)
            places = format_names(step.pods or [run.node for run in period_runs])
            is_end_unknown = any(run.has_ended_without_revert for run in period_runs)
            duration = UNKNOWN_TIME if is_end_unknown else format_duration((end_ms - start_ms) / 1000)
            bars.append(_bar(axis, start_ms, end_ms, "fault", f"{fault_types} on {places} for {duration}"))
        label = join(tag("b", step.name), " ", tag("span", fault_types) if fault_types != step.name else None)
        yield _row(label, tag("svg", *bars, class_="lane", width="100%", height=_LANE_HEIGHT_PX), "faults")


def _probe_lanes(report: TaskReport, axis: TimeAxis, shading: Markup) -> Iterator[Markup]:
    """Yield a lane for each probe, with a bar for each period in which its state did not change."""
    for probe in report.probes:
        shapes = [shading]
        begin_ms = report.start_ms
        for state, group in groupby(probe.states):
            end_ms = begin_ms + len(list(group)) * report.interval_ms
            if state is not None:
                tooltip = f"{_PROBE_STATE_LABELS[state]} for {format_duration((end_ms - begin_ms) / 1000)}"
                shapes.append(_bar(axis, begin_ms, end_ms, state, tooltip))
            begin_ms = end_ms
        yield _row(
            tag("b", probe.name), tag("svg", *shapes, class_="lane", width="100%", height=_LANE_HEIGHT_PX), "probes"
        )


def _bar(axis: TimeAxis, begin_ms: int, end_ms: int, css_class: str, tooltip: str = "") -> Markup:
    left_percent = axis.to_percent(begin_ms)
    right_percent = axis.to_percent(end_ms)
    width = f"{max(right_percent - left_percent, _MIN_BAR_WIDTH_PERCENT):.3f}%"
    title = tag("title", tooltip) if tooltip else None
    color = COLORS["failed" if css_class == ProbeState.BAD else css_class]
    return tag("rect", title, x=f"{left_percent:.3f}%", width=width, height="100%", class_=css_class, fill=color)


def fault_periods(report: TaskReport) -> list[tuple[int, int]]:
    """Return the start and the end of each period in which a fault was active, in milliseconds since the epoch."""
    periods: list[tuple[int, int]] = []
    for run in sorted((run for _, run in all_runs(report) if run.active_ms), key=lambda run: run.active_ms):
        if periods:
            last_begin_ms, last_end_ms = periods[-1]
            if run.active_ms <= last_end_ms:  # Overlapping periods are merged.
                periods[-1] = (last_begin_ms, max(last_end_ms, run.faults_ended_ms))
                continue
        periods.append((run.active_ms, run.faults_ended_ms))
    return periods


def _fault_shading(report: TaskReport, axis: TimeAxis) -> Markup:
    """Return the background that shades the periods in which a fault was active."""
    return join(*(_bar(axis, begin_ms, end_ms, "shade") for begin_ms, end_ms in fault_periods(report)))


def _chart(
    name: str,
    curves: Sequence[Curve],
    axis: TimeAxis,
    shading: Markup,
    format_label: Callable[[float], str],
    max_value: float = math.inf,
) -> Markup:
    """Return a chart whose curves share one vertical scale, which extends from 0 to at least 2.

    Args:
        name: The title of the chart.
        curves: The curves, which have equally many values.
        axis: The time axis.
        shading: The background of the plot.
        format_label: Formats the value of a grid line.
        max_value: The upper limit of the scale.
    """
    highest = max((value for curve in curves for value in curve.values if value is not None), default=0.0)
    top = min(max_value, max(2.0, _round_up(max(highest, 1.0))))
    grid_value_by_position = {0.0: top, 0.5: top / 2}
    line_color = COLORS["line"]
    grid = [
        tag(
            "line",
            x1="0",
            x2="100%",
            y1=f"{100 * position:g}%",
            y2=f"{100 * position:g}%",
            class_="grid",
            stroke=line_color,
        )
        for position in grid_value_by_position
    ]
    labels = [
        tag("text", format_label(value), x=4, y=_CHART_HEIGHT_PX * position + 12, class_="value")
        for position, value in grid_value_by_position.items()
    ]
    point_count = len(curves[0].values)
    line_style = {"fill": "none", "vector_effect": "non-scaling-stroke"}
    paths = [
        tag(
            "path",
            d=_path_data(curve.values, top),
            class_=f"curve {curve.css_class}",
            stroke=COLORS[curve.css_class],
            **line_style,
        )
        for curve in curves
    ]
    scaled_curves = tag(
        "svg", *paths, viewBox=f"0 0 {point_count} 100", preserveAspectRatio="none", width="100%", height="100%"
    )
    ticks = [
        tag(
            "line",
            x1=f"{axis.to_percent(tick_ms):.3f}%",
            x2=f"{axis.to_percent(tick_ms):.3f}%",
            y2="100%",
            class_="mark",
            stroke=line_color,
        )
        for tick_ms in axis.ticks()
    ]
    legend = (
        [join(tag("span", curve.name, class_=f"key {curve.css_class}"), " ") for curve in curves]
        if len(curves) > 1
        else []
    )
    plot = tag(
        "svg", shading, *ticks, *grid, scaled_curves, *labels, class_="chart", width="100%", height=_CHART_HEIGHT_PX
    )
    return _row(join(tag("b", name), tag("div", *legend) if legend else None), plot, "charts")


def _path_data(values: Values, top: float) -> str:
    """Return the SVG path data of a curve, with a gap for each missing value.

    `top` is the value at the top of the chart. Each value is drawn at the middle of its time interval, and the points
    are joined by straight lines. A staircase plot would be more accurate, but is harder to read.
    """
    segments = []
    command = "M"
    for index, value in enumerate(values):
        if value is None:
            command = "M"
            continue
        y = 100 - 100 * min(value, top) / top
        is_isolated = command == "M" and (index + 1 == len(values) or values[index + 1] is None)
        # A lone point would be invisible, so it gets a tiny horizontal line.
        segments.append(f"{command}{index + 0.5:g} {y:.2f}" + ("h.01" if is_isolated else ""))
        command = "L"
    return "".join(segments)


def _round_up(value: float) -> float:
    """Return a round number at least 5% above `value`. Half of the result is round too, for the middle grid line."""
    magnitude = 10.0 ** math.floor(math.log10(value))
    return next(
        magnitude * factor for factor in (1, 1.6, 2, 3, 4, 5, 6, 8, 10, 12) if magnitude * factor >= 1.05 * value
    )


def _axis_row(axis: TimeAxis) -> Markup:
    """Return the row with the labels of the time axis."""
    labels = []
    for tick_ms in axis.ticks():
        percent = axis.to_percent(tick_ms)
        seconds = (tick_ms - axis.origin_ms) // 1000
        if seconds and abs(percent - axis.to_percent(axis.origin_ms)) < _MIN_LABEL_DISTANCE_PERCENT:
            continue
        sign = "−" if seconds < 0 else "+"
        text = f"{sign}{format_duration(abs(seconds))}" if seconds else axis.origin_label
        anchor = "middle"
        if percent < _EDGE_PERCENT:
            anchor = "start"
        elif percent > 100 - _EDGE_PERCENT:
            anchor = "end"
        labels.append(tag("text", text, x=f"{percent:.3f}%", y=14, text_anchor=anchor))
    return _row("", tag("svg", *labels, class_="axis", width="100%", height=20), "times")
