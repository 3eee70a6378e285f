"""The layout that the progress, the findings and the report of a scan share.

This is the first output that a new user sees, so its text is wrapped to fit 80 columns, even in a log.
"""

import textwrap
from collections.abc import Sequence
from typing import Final

from raftchaos.cli.views.output import output_width, sanitize

TEXT_WIDTH: Final = 80
_MIN_TEXT_WIDTH: Final = 30
"""In a narrower terminal, the indentation would leave too few columns for the text."""
_MAX_LISTED_DESTINATIONS: Final = 8
"""More untouched destinations would push the findings off the screen. The report files list all of them."""
COLUMN_GAP: Final = "   "


def first_destinations(destinations: Sequence[str]) -> Sequence[str]:
    """Return the first untouched destinations, and the number of the others."""
    if len(destinations) <= _MAX_LISTED_DESTINATIONS:
        return destinations
    listed = destinations[: _MAX_LISTED_DESTINATIONS - 1]
    return [*listed, f"and {len(destinations) - len(listed)} more"]


def wrap(text: str, first_indent: str, indent: str) -> list[str]:
    """Wrap untrusted text. Words stay whole, because users copy settings and addresses."""
    # A nonbreaking space keeps a number and its unit on one line, but would defeat a search for the text in a log.
    lines = textwrap.wrap(
        one_line(text),
        text_width(),
        initial_indent=first_indent,
        subsequent_indent=indent,
        break_long_words=False,
        break_on_hyphens=False,
    )
    return [line.replace("\N{NO-BREAK SPACE}", " ") for line in lines]


def one_line(text: str) -> str:
    """Return untrusted text without control characters, and without line breaks that could forge further output."""
    return " ".join(sanitize(text).expandtabs(1).splitlines())


def text_width() -> int:
    """Return the number of columns to which text is wrapped."""
    return max(_MIN_TEXT_WIDTH, min(TEXT_WIDTH, output_width()))
