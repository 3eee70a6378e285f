"""The section of a report that lists the moved metrics, each with a sparkline."""

from collections.abc import Iterator
from typing import Final

from raftchaos.analytics.results.moved import MovedMetric, MovedMetrics
from raftchaos.reports.document import Block, Figure, Paragraph, Span, Strong, Table, Text, note, with_code_spans
from raftchaos.reports.markup import Markup, tag
from raftchaos.verdicts.report import moved_text

_WIDTH: Final = 180
_HEIGHT: Final = 36


def moved_blocks(moved: MovedMetrics | None) -> Iterator[Block]:
    """Yield the content of the section, or nothing if no Prometheus is known."""
    if moved is None:
        return
    rows: list[list[Text]] = [
        [
            (Strong(metric.label), " ", Span(moved_text.format_labels(metric), "hint")),
            Figure(_sparkline(metric, moved)),
            *moved_text.value_cells(metric),
            Span(metric.state_text, metric.state),
        ]
        for metric in moved.metrics
    ]
    yield Paragraph(with_code_spans(moved.summary))
    yield Table(["Metric", "Chart (faults shaded)", "Before", "Under faults", "Latest", "Afterwards"], rows, "moved")
    yield from (note(with_code_spans(text)) for text in moved.notes)


def _sparkline(metric: MovedMetric, moved: MovedMetrics) -> Markup:
    """Draw the readings on a scale that includes zero, with the time of the faults shaded."""
    values = [0.0, *(reading for reading in metric.readings if reading is not None)]
    highest = max(values)
    value_range = highest - min(values) or 1.0
    duration_ms = max(metric.interval_ms * (len(metric.readings) - 1), moved.faults_end_ms - metric.start_ms)
    pixels_per_ms = _WIDTH / duration_ms
    commands = []
    follows_gap = True
    for index, reading in enumerate(metric.readings):
        if reading is not None:
            x = index * metric.interval_ms * pixels_per_ms
            y = _HEIGHT * (highest - reading) / value_range
            # A line of no length draws a lone reading as a dot.
            commands.append(f"M{x:.1f} {y:.1f}h0" if follows_gap else f"L{x:.1f} {y:.1f}")
        follows_gap = reading is None
    shade_x = (moved.faults_start_ms - metric.start_ms) * pixels_per_ms
    shade_width = max(1.0, (moved.faults_end_ms - moved.faults_start_ms) * pixels_per_ms)
    return tag(
        "svg",
        tag("rect", x=shade_x, width=shade_width, height=_HEIGHT, class_="shade"),
        tag("path", d="".join(commands), class_="curve rate"),
        viewBox=f"0 0 {_WIDTH} {_HEIGHT}",
        role="img",
        aria_label=f"Chart of {metric.label}",
    )
