"""The last lines of a scan in the terminal. However long its texts are, there are at most `MAX_ENDING_LINES`."""

import textwrap
import unicodedata
from typing import Final

from raftchaos.cli.views.output import colorize, escape
from raftchaos.cli.views.scan_text import TEXT_WIDTH, one_line
lazy from raftchaos.scan.results.report import ScanReport

MAX_ENDING_LINES: Final = 6
"""An ending has no more parts than this, so each gets at least one line."""


def ending_lines(report: ScanReport, details: str | None) -> list[str]:
    """Return the ending as lines of markup.

    Args:
        details: Where the reader finds everything else, such as the path of a report, or None if it has been printed.
    """
    ending = report.ending
    label = f"Scan {report.verdict}:"
    changes = ending.changes
    pointer = None if details is None else f"Details: {details}"
    if changes and pointer and len(_wrap(f"{changes} {pointer}")) == 1:  # That leaves a line for a long remedy.
        changes = f"{changes} {pointer}"
        pointer = None
    parts = (f"{label} {ending.outcome}", ending.coverage, ending.reason, ending.next_step, changes, pointer)
    texts = [part for part in parts if part is not None]
    line_counts = [len(_wrap(text)) for text in texts]
    while sum(line_counts) > MAX_ENDING_LINES:
        line_counts[line_counts.index(max(line_counts))] -= 1
    first_line, *other_lines = (
        line for text, count in zip(texts, line_counts, strict=True) for line in _wrap(text, max_lines=count)
    )
    return [f"Scan {colorize(report.verdict)}:{escape(first_line.removeprefix(label))}", *map(escape, other_lines)]


def _wrap(text: str, max_lines: int | None = None) -> list[str]:
    """Wrap untrusted text so that no line exceeds the width, even with a long word or with wide characters."""
    text = one_line(text)
    wide_count = sum(unicodedata.east_asian_width(character) in ("W", "F") for character in text)
    width = max(TEXT_WIDTH - wide_count, TEXT_WIDTH // 2)
    lines = textwrap.wrap(
        text, width, subsequent_indent="  ", break_on_hyphens=False, max_lines=max_lines, placeholder=" …"
    )
    return [line.replace("\N{NO-BREAK SPACE}", " ") for line in lines]
