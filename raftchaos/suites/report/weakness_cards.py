"""The card of each weakness: what was done, what the users met, the fix, and then the evidence."""

from collections.abc import Mapping, Sequence
from typing import Final

from raftchaos.client.messages.suite_summary import Weakness
from raftchaos.experiments.cells import WORKLOAD_FAULTS, CellFigures, MatrixCell
from raftchaos.reports import document as model
from raftchaos.reports.document import Block, BulletList, Paragraph, Span, Strong, Text, with_code_spans
from raftchaos.reports.text import count_of, format_count, format_duration
from raftchaos.suites.report.history_text import describe_earlier
from raftchaos.suites.report.labels import describe_age, describe_outcome
from raftchaos.suites.report.matrix_text import cell_subject
from raftchaos.suites.report.summary_text import fix_label
from raftchaos.suites.report.weakness_chart import weakness_chart
from raftchaos.verdicts.results.report import TaskReport

_MAX_FURTHER_LINES: Final = 4
"""More lines of titles would push the matrix off the first screen."""
_MAX_OPEN_TESTS: Final = 4


def anchor_of(number: int) -> str:
    """Return the anchor of the card with this number, counted from 1."""
    return f"weakness-{number}"


def lead(weaknesses: Sequence[Weakness], top_sentence: str) -> list[Block]:
    """Return the worst weakness with its fix, and the titles of the next ones. The top sentence may have its title."""
    open_weaknesses = [weakness for weakness in weaknesses if not weakness.is_accepted]
    if not open_weaknesses:
        return []
    worst, *others = open_weaknesses
    shown = others if len(others) <= _MAX_FURTHER_LINES else others[: _MAX_FURTHER_LINES - 1]
    titles: list[Text] = [
        (Span(str(number), "rank"), model.Link(weakness.title, anchor_of(number)))
        for number, weakness in enumerate(shown, start=2)
    ]
    if len(others) > len(titles):
        titles.append(model.Link(f"and {len(others) - len(titles)} more", anchor_of(len(titles) + 2)))
    story = Paragraph(
        (Span(worst.action, "action"), " ", worst.impact, " ", model.Link("See the evidence", anchor_of(1)))
    )
    title = Paragraph("" if worst.title in top_sentence else f"{worst.title}.", "subtitle")
    blocks = [title, story, *_advice(worst), BulletList(titles, "further")]
    return [model.HtmlOnly(model.Group(blocks, "lead"))]


def card(number: int, weakness: Weakness, cells: Sequence[MatrixCell], reports: Mapping[str, TaskReport]) -> Block:
    """Return the card of a weakness with these cells, the worst first. `reports` are by the ID of their task."""
    worst = cells[0]
    title: list[Text] = [Span(f"{number}.", "rank"), " ", weakness.title]
    if weakness.is_new:
        title += [" ", model.Badge("new", "severity high")]
    if weakness.is_accepted:
        title += [" ", model.Badge("accepted", "severity low")]
    age = f"That result is from {describe_age(worst)}." if worst.is_carried_over else ""
    tests: list[Text] = [(Strong(cell_subject(cell.position)), f": {describe_outcome(cell)}") for cell in cells]
    other_causes = BulletList([with_code_spans(cause) for cause in weakness.other_causes])
    story: list[Block] = [
        Paragraph((Span(weakness.action, "action"), " ", weakness.impact, " ", age)),
        *_advice(weakness),
        model.HtmlOnly(model.Folded("If that does not help", [other_causes], "hint")),
        model.note((Strong("Evidence:"), " ", weakness.evidence)),
    ]
    proof: list[Block] = [
        _chart(worst, reports),
        *_history(worst),
        model.note(f"{count_of(len(cells), 'test')} failed for this cause:" if len(cells) > 1 else ""),
        BulletList(tests, "hint tests", max_open_items=_MAX_OPEN_TESTS),
    ]
    return model.Section(
        tuple(title),
        [model.Group(story, "story"), model.Group(proof, "proof")],
        anchor=anchor_of(number),
        css_class="weakness observed" if weakness.is_accepted else "weakness failed",
    )


def _advice(weakness: Weakness) -> list[Block]:
    urgent = [] if weakness.urgent_step is None else [Paragraph(Strong(weakness.urgent_step), "urgent")]
    return [*urgent, Paragraph((Strong(fix_label(weakness)), " ", with_code_spans(weakness.fix)), "fix")]


def _chart(cell: MatrixCell, reports: Mapping[str, TaskReport]) -> Block:
    report = reports.get(cell.task or "")
    if report is None:
        return model.HtmlOnly(model.note("There is no chart, because the record of this test is not at hand."))
    chart = weakness_chart(cell, report)
    if chart is None:
        return model.HtmlOnly(model.note("There is no chart, because the record has no readable requests or jobs."))
    if cell.position.fault in WORKLOAD_FAULTS and cell.counted_at == cell.position.service:
        gap = model.note("The chart lacks the calls that reached no pod.")
        return model.HtmlOnly(model.Group([model.Figure(chart), gap], "incomplete"))
    return model.Figure(chart)


def _history(cell: MatrixCell) -> list[Block]:
    """Return the cell's last verdict, and its figures beside the earlier ones."""
    earlier = list(reversed(cell.past_figures))
    if cell.figures is not None and cell.figures in earlier:  # The history may have this result, and later ones.
        earlier = earlier[earlier.index(cell.figures) + 1 :]
    last_result = model.note("" if cell.earlier is None else describe_earlier(cell.earlier))
    if not earlier:
        return [last_result]
    rows = [["This result", *_figures(cell.figures or CellFigures())]]
    rows += [["Earlier", *_figures(figures)] for figures in earlier]
    return [model.Table(["", "Failed requests", "Longest wait", "Recovery"], rows, "small past"), last_result]


def _figures(figures: CellFigures) -> list[str]:
    failed = ""
    if figures.failed_requests is not None and figures.requests:
        failed = f"{format_count(figures.failed_requests)} of {format_count(figures.requests)}"
    times_ms = (figures.longest_wait_ms, figures.recovery_ms)
    return [failed, *("" if time_ms is None else format_duration(time_ms / 1000) for time_ms in times_ms)]
