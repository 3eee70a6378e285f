"""Shows a suite run: its top sentences, its result matrix, and its weaknesses.

All columns of whole labels would need over 200 characters. So the labels are wrapped if necessary, then the columns are
split into two tables, and in a narrow terminal each cell gets a line. A dependency's name is never split, because users
copy it and search for it.
"""

import itertools
import textwrap
from collections.abc import Sequence
from typing import Final

lazy from rich.console import RenderableType
lazy from rich.text import Text

from raftchaos.cli.views.output import STATUS_STYLES, escape, output_width, sanitize, table
from raftchaos.client.messages.suite_summary import ChangeKind, Weakness
from raftchaos.client.messages.suites import SuiteRunView
from raftchaos.experiments.cells import CellStatus, MatrixCell
from raftchaos.suites.report import summary_text
from raftchaos.suites.report.labels import describe_outcome, with_unbreakable_parts
from raftchaos.suites.report.matrix_text import MatrixTable, build_table, cell_subject

MAX_WIDTH: Final = 100
"""The table is no wider than this even in a wide terminal or a log, so that it can be pasted into a ticket."""
_NARROW_COLUMN_WIDTH: Final = 10
"""The width of "recovered,", which is the longest part of a label that must stay on one line."""
_MARGIN: Final = " "
_GAP: Final = "  "
_NO_BREAK_SPACE: Final = "\N{NO-BREAK SPACE}"
_CELL_STYLES: Final = {
    CellStatus.PASSED: "green",
    CellStatus.FAILED: "bold red",
    CellStatus.ACCEPTED: "cyan",
    CellStatus.COULD_NOT_TELL: "yellow",
    CellStatus.DOES_NOT_APPLY: "dim",
    CellStatus.NOT_RUN: "dim",
    CellStatus.OUTDATED: "dim",
    CellStatus.GONE: "dim",
}
_CHANGE_STYLES: Final = {
    ChangeKind.NEWLY_FAILED: "red",
    ChangeKind.WEAKER: "red",
    ChangeKind.OTHER_OUTCOME: "none",
    ChangeKind.UNDECIDED: "yellow",
    ChangeKind.NEWLY_PASSED: "green",
}


def suite_run_parts(view: SuiteRunView) -> list[RenderableType]:
    """Return the parts of a run's report in the order of its page. The rows of the table stand for the map."""
    summary = view.summary
    style = STATUS_STYLES[summary_text.run_verdict(view.exit_code)]
    parts: list[RenderableType] = ["", f"[bold {style}]{escape(summary_text.run_headline(view))}[/]"]
    parts += map(escape, filter(None, [summary_text.describe_totals(view), *summary_text.run_notes(view)]))
    if view.cells:
        parts += _table_with_notes(build_table(view.cells, is_planned=view.covers_system))
    cells = {cell.experiment: cell for cell in view.cells}
    cards = []
    for number, weakness in enumerate(summary.weaknesses, start=1):
        cards += _card(f"{number:3}. ", weakness, [cells[name] for name in weakness.experiments])
    parts += _section(summary_text.WEAKNESSES_TITLE, cards)
    changes = [
        f"[{_CHANGE_STYLES[change.kind]}]{line}[/]"
        for change in summary.changes
        for line in _hanging(_GAP, summary_text.change_line(change))
    ]
    trend = _hanging(_GAP, summary_text.describe_trend(summary.trend) or "")
    parts += _section(summary_text.CHANGES_TITLE, [*changes, *trend])
    parts += _section(summary_text.GAPS_TITLE, _indented(summary_text.describe_gaps(view)))
    remarks = [line for remark in summary_text.other_remarks(view) for line in _advised(_GAP, *remark, "bold")]
    parts += _section(summary_text.REMARKS_TITLE, remarks)
    return [*parts, *_section(summary_text.RESTARTS_TITLE, _indented(summary_text.restart_notes(view)))]


def _card(lead: str, weakness: Weakness, cells: Sequence[MatrixCell]) -> list[str]:
    style = _CELL_STYLES[CellStatus.ACCEPTED if weakness.is_accepted else CellStatus.FAILED]
    mark = " (accepted)" if weakness.is_accepted else " (new)" if weakness.is_new else ""
    paragraphs = [
        f"{weakness.action} {weakness.impact}",
        " ".join(filter(None, (weakness.urgent_step, summary_text.describe_fix(weakness)))),
        f"Evidence: {weakness.evidence}",
        # The table may wrap a label, but here it shares a line with the cell's subject.
        *(f"{cell_subject(cell.position)}: {describe_outcome(cell)}" for cell in cells),
    ]
    title = [f"[{style}]{line}[/]" for line in _hanging(lead, f"{weakness.title}{mark}.")]
    return [*title, *_indented(paragraphs, " " * len(lead))]


def _indented(paragraphs: Sequence[str], margin: str = _GAP) -> list[str]:
    return [line for paragraph in paragraphs for line in _hanging(margin, paragraph)]


def _section(title: str, lines: Sequence[str]) -> list[str]:
    return ["", f"[bold]{title}[/]", *lines] if lines else []


def _advised(lead: str, subject: str, what_happened: str, advice: str, style: str) -> list[str]:
    first, *further = _hanging(lead, f"{subject}: {what_happened}")
    escaped_subject = escape(subject)
    first = first.replace(escaped_subject, f"[{style}]{escaped_subject}[/]", 1)
    return [first, *further, *_hanging(" " * len(lead), f"To do: {advice}")]


def _hanging(lead: str, text: str) -> list[str]:
    """Return the markup of a text's lines, all indented as far as `lead` is long. In a log, there is only one."""
    lines = textwrap.wrap(
        sanitize(text),
        output_width(),
        initial_indent=lead,
        subsequent_indent=" " * len(lead),
        break_long_words=False,
        break_on_hyphens=False,
    )
    return list(map(escape, lines))


def _table_with_notes(content: MatrixTable) -> list[RenderableType]:
    events = range(1, len(content.headers))
    middle = (len(events) + 1) // 2
    for groups in ([events], [events[:middle], events[middle:]]):
        tables = [
            table_lines(_with_columns(content, group), min(output_width(), MAX_WIDTH)) for group in groups if group
        ]
        if all(tables):
            lines = [line for table_part in tables for line in ("", *(table_part or ()))]
            return [*lines, "", *map(escape, content.notes)]
    return [_cell_list(content), *map(escape, content.notes)]


def _with_columns(content: MatrixTable, events: Sequence[int]) -> MatrixTable:
    """Return the names and the columns with these indexes, without the rows that are then empty."""
    columns = (0, *events)
    rows = [index for index, statuses in enumerate(content.statuses) if any(statuses[event] for event in events)]
    return content._replace(
        headers=[content.headers[column] for column in columns],
        rows=[[content.rows[row][column] for column in columns] for row in rows],
        statuses=[[content.statuses[row][column] for column in columns] for row in rows],
    )


def table_lines(content: MatrixTable, max_width: int) -> list[Text] | None:
    """Return the lines of the table with its labels wrapped as little as possible, or None if it cannot fit."""
    rows = [[sanitize(text) for text in row] for row in (content.headers, *content.rows)]
    styles = [["bold"] * len(content.headers), *([_style(status) for status in row] for row in content.statuses)]
    subject_width = max(len(row[0]) for row in rows)
    columns = [set(column) for column in zip(*rows, strict=True)][1:]
    longest_label = max(len(label) for column in columns for label in column)
    for column_width in range(max(longest_label, _NARROW_COLUMN_WIDTH), _NARROW_COLUMN_WIDTH - 1, -1):
        # Only the distinct labels are measured, because a large matrix takes long to lay out.
        widths = (max(_wrapped_width(label, column_width) for label in column) for column in columns)
        table_width = len(_MARGIN) + subject_width + sum(len(_GAP) + width for width in widths)
        if table_width <= max_width:
            return _lay_out(rows, styles, subject_width, column_width)
    # Names that do not fit beside the narrowest columns get a line of their own.
    remaining_width = subject_width - (table_width - max_width)
    if remaining_width < len(content.headers[0]):
        return None
    return _lay_out(rows, styles, remaining_width, _NARROW_COLUMN_WIDTH)


def _style(status: CellStatus | None) -> str:
    return "none" if status is None else _CELL_STYLES[status]


def _lay_out(
    rows: Sequence[Sequence[str]], styles: Sequence[Sequence[str]], subject_width: int, column_width: int
) -> list[Text]:
    """Return the lines of a table whose first row is its header."""
    wrapped_rows = [[_wrap(label, column_width) for label in row[1:]] for row in rows]
    widths = [subject_width]
    widths += [max(map(len, itertools.chain(*column))) for column in zip(*wrapped_rows, strict=True)]
    lines: list[Text] = []
    for (subject, *_), labels, row_styles in zip(rows, wrapped_rows, styles, strict=True):
        is_header = not lines
        first_column = [subject]
        if len(subject) > subject_width:
            lines.append(Text(subject))
            first_column = []
        for parts in itertools.zip_longest(first_column, *labels, fillvalue=""):
            line = Text(_GAP).join(map(Text, map(str.ljust, parts, widths, strict=True), row_styles, strict=True))
            line.rstrip()
            lines.append(line)
        if is_header:
            lines.append(Text("─" * (sum(widths) + len(_GAP) * (len(widths) - 1))))
    return [Text(_MARGIN) + line for line in lines]


def _wrapped_width(label: str, width: int) -> int:
    return len(label) if len(label) <= width else max(map(len, _wrap(label, width)))


def _wrap(label: str, width: int) -> list[str]:
    lines = textwrap.wrap(with_unbreakable_parts(label), width, break_long_words=False)
    return [line.replace(_NO_BREAK_SPACE, " ") for line in lines]


def _cell_list(content: MatrixTable) -> RenderableType:
    """Return a table that has a row for each cell."""
    subject_header, *events = content.headers
    rows = table(subject_header, "event", "result", no_wrap=[subject_header])
    for (subject, *labels), (_, *statuses) in zip(content.rows, content.statuses, strict=True):
        for event, label, status in zip(events, labels, statuses, strict=True):
            if status is not None:
                rows.add_row(escape(subject), escape(event), f"[{_style(status)}]{escape(label)}[/]")
    return rows
