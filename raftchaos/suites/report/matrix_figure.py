"""The result matrix as HTML: a tile for each cell, with its result and its age. A phone gets the tiles row by row."""

from collections.abc import Mapping, Sequence
from typing import Final

from raftchaos.client.messages.suite_summary import LinkStatus
from raftchaos.experiments.cells import CellStatus, MatrixCell
from raftchaos.reports.markup import Markup, join, tag
from raftchaos.reports.text import count_of, format_timestamp
from raftchaos.suites.report import labels
from raftchaos.suites.report.matrix_text import MatrixGrid, MatrixRow, gap_label

_TONES: Final = {
    CellStatus.PASSED: "passed",
    CellStatus.FAILED: "failed",
    CellStatus.ACCEPTED: "observed",
    CellStatus.COULD_NOT_TELL: "inconclusive",
}
_SIGNS: Final = {
    CellStatus.PASSED: "✓",
    CellStatus.FAILED: "✕",
    CellStatus.ACCEPTED: labels.ACCEPTED_MARK,
    CellStatus.COULD_NOT_TELL: "?",
}
_MAX_OPEN_ROWS: Final = 16
"""In a longer matrix, only the rows with a failure or a weaker cell are open, so that they are found at once."""
_FOLDED_ROWS: Final = {
    LinkStatus.ACCEPTED: "with an accepted failure",
    LinkStatus.PARTLY_TESTED: "partly tested",
    LinkStatus.UNTESTED: "without a current result",
    LinkStatus.GONE: "gone",
    LinkStatus.PASSED: "that passed every test",
}
_MAX_ROOMY_COLUMNS: Final = 8
"""More columns than this need smaller type to fit into 1,280 pixels."""


def matrix_markup(grid: MatrixGrid, anchors: Mapping[str, str]) -> Markup:
    """Return the tables. `anchors` has the section to which the tile of an experiment leads, if there is one."""
    if len(grid.rows) <= _MAX_OPEN_ROWS:
        return _table(grid.events, grid.rows, anchors)
    parts = [_table(grid.events, [row for row in grid.rows if row.link.status not in _FOLDED_ROWS], anchors)]
    for status, words in _FOLDED_ROWS.items():
        if rows := [row for row in grid.rows if row.link.status is status]:
            label = tag("summary", f"{count_of(len(rows), 'link')} {words}")
            parts.append(tag("details", label, _table(grid.events, rows, anchors), class_="rows"))
    return join(*parts)


def _table(events: Sequence[str], rows: Sequence[MatrixRow], anchors: Mapping[str, str]) -> Markup:
    if not rows:
        return Markup()
    titles = [event[:1].upper() + event[1:] for event in events]
    head = tag("tr", *(tag("th", title, scope="col") for title in ("Caller → dependency", *titles)))
    body = []
    for row in rows:
        places = []
        for event, title, cells in zip(events, titles, row.places, strict=True):
            tiles = [_tile(cell, anchors.get(cell.experiment)) for cell in cells]
            gap = tag("td", gap_label(row.link.dependency, event), class_="none")
            places.append(tag("td", *tiles, data_head=title) if tiles else gap)
        body.append(tag("tr", tag("th", row.name, scope="row"), *places))
    css_class = "matrix" if len(events) <= _MAX_ROOMY_COLUMNS else "matrix dense"
    return tag("table", tag("thead", head), tag("tbody", *body), class_=css_class)


def _tile(cell: MatrixCell, anchor: str | None) -> Markup:
    words = "outdated" if cell.status is CellStatus.OUTDATED else labels.outcome_words(cell)
    if cell.has_changed or cell.is_newly_weaker:
        words += labels.CHANGED_MARK
    is_weaker = cell.is_weaker and cell.status is CellStatus.PASSED
    sign = "↓" if is_weaker else _SIGNS.get(cell.status)
    details = [] if cell.status is CellStatus.OUTDATED else labels.outcome_details(cell)
    has_age = cell.ended_ms is not None or cell.age_ms is not None
    return tag(
        "a",
        tag("b", words if sign is None else f"{sign}\N{NO-BREAK SPACE}{words}"),
        tag("span", labels.with_unbreakable_parts(", ".join(details))) if details else None,
        tag("small", labels.describe_age(cell)) if has_age else None,
        href=None if anchor is None else f"#{anchor}",
        title=cell.experiment if cell.ended_ms is None else f"{cell.experiment}, {format_timestamp(cell.ended_ms)}",
        class_=f"tile {'inconclusive' if is_weaker else _TONES.get(cell.status, 'unknown')}",
    )
