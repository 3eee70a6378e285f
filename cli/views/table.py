"""Shows the dependency table at the end of `raftchaos run`.

Seven columns of whole labels would need about 200 characters. So the labels are wrapped if necessary, and in a narrow
terminal each cell gets a line. A dependency's name is never split, because users copy it and search for it.
"""

from __future__ import annotations

import itertools
import re
import textwrap
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from raftchaos.cli.views.output import escape, output_width, sanitize, table
from raftchaos.dependency_table.text import NO_EXPERIMENT, build_table, remarks
from raftchaos.experiments.table_cells import TableCell
from raftchaos.verdicts.report.tables import Table

if TYPE_CHECKING:
    from rich.console import RenderableType

MAX_WIDTH: Final = 100
"""The table is no wider than this even in a wide terminal or a log, so that it can be pasted into a ticket."""
_NARROW_COLUMN_WIDTH: Final = 10
"""The width of "✗ degraded", which is the longest part of a label that must stay on one line."""
_MARGIN: Final = " "
_GAP: Final = "  "
_NO_BREAK_SPACE: Final = "\N{NO-BREAK SPACE}"


def table_parts(cells: Sequence[TableCell]) -> list[RenderableType]:
    """Return the table of dependencies against faults, its notes, and what to do about each failure."""
    content = build_table(cells)
    parts: list[RenderableType] = []
    if lines := table_lines(content, min(output_width(), MAX_WIDTH)):
        parts += ["", f"[bold]{escape(lines[0])}[/]", *map(escape, lines[1:]), ""]
    else:
        parts.append(_cell_list(content))
    parts += map(escape, content.notes)
    for remark in remarks(cells):
        parts += ["", f"[bold]{escape(remark.subject)}[/]: {escape(remark.text)}", f"  To do: {escape(remark.advice)}"]
    return parts


def table_lines(content: Table, max_width: int) -> list[str] | None:
    """Return the lines of the table with its labels wrapped as little as possible, or None if it cannot fit."""
    rows = [[sanitize(text) for text in row] for row in (content.headers, *content.rows)]
    subject_width = max(len(row[0]) for row in rows)
    longest_label = max(len(label) for row in rows for label in row[1:])
    for column_width in range(max(longest_label, _NARROW_COLUMN_WIDTH), _NARROW_COLUMN_WIDTH - 1, -1):
        lines = _lay_out(rows, subject_width, column_width)
        if max(map(len, lines)) <= max_width:
            return lines
    # Names that do not fit beside the narrowest columns get a line of their own.
    remaining_width = subject_width - (max(map(len, lines)) - max_width)
    if remaining_width < len(content.headers[0]):
        return None
    return _lay_out(rows, remaining_width, _NARROW_COLUMN_WIDTH)


def _lay_out(rows: Sequence[Sequence[str]], subject_width: int, column_width: int) -> list[str]:
    """Return the lines of a table whose first row is its header."""
    wrapped_rows = [[_wrap(label, column_width) for label in row[1:]] for row in rows]
    widths = [subject_width]
    widths += [max(map(len, itertools.chain(*column))) for column in zip(*wrapped_rows, strict=True)]
    lines: list[str] = []
    for (subject, *_), labels in zip(rows, wrapped_rows, strict=True):
        is_header = not lines
        first_column = [subject]
        if len(subject) > subject_width:
            lines.append(subject)
            first_column = []
        parts_by_line = itertools.zip_longest(first_column, *labels, fillvalue="")
        lines += [_GAP.join(map(str.ljust, parts, widths, strict=False)).rstrip() for parts in parts_by_line]
        if is_header:
            lines.append("─" * (sum(widths) + len(_GAP) * (len(widths) - 1)))
    return [_MARGIN + line for line in lines]


def _wrap(label: str, width: int) -> list[str]:
    """Wrap a label between its words, but keep a number with its unit."""
    glued = re.sub(r"(?<=\d) ", _NO_BREAK_SPACE, label)
    return [line.replace(_NO_BREAK_SPACE, " ") for line in textwrap.wrap(glued, width, break_long_words=False)]


def _cell_list(content: Table) -> RenderableType:
    """Return a table that has a row for each cell."""
    subject_header, *events = content.headers
    rows = table(subject_header, "event", "result", no_wrap=[subject_header])
    for subject, *labels in content.rows:
        for event, label in zip(events, labels, strict=True):
            if label != NO_EXPERIMENT:
                rows.add_row(escape(subject), escape(event), escape(label))
    return rows
