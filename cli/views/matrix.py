"""Shows the dependency matrix at the end of `raftchaos run`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from raftchaos.cli.views.output import escape, table
from raftchaos.experiments.report.matrix.text import matrix_table, remarks
from raftchaos.experiments.results.dependency_matrix import MatrixCell

if TYPE_CHECKING:
    from rich.console import RenderableType


def matrix_parts(cells: Sequence[MatrixCell]) -> list[RenderableType]:
    """Return the table of dependencies against faults, its notes, and what to do about each failure."""
    content = matrix_table(cells)
    rows = table(*content.headers)
    for row in content.rows:
        rows.add_row(*map(escape, row))
    parts: list[RenderableType] = [rows, *map(escape, content.notes)]
    for remark in remarks(cells):
        parts += ["", f"[bold]{escape(remark.subject)}[/]: {escape(remark.text)}", f"  To do: {escape(remark.advice)}"]
    return parts
