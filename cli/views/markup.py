"""Style tags in lines of text, such as `[red]failed[/]`.

The syntax is a subset of the console markup of the `rich` library, so the same text also works in a `rich` table. This
module renders text outside tables without `rich`, because importing the library would noticeably slow down a command
that prints no table.
"""

import re
from typing import Final

# Matches anything that `rich` treats as a tag. A tag that follows an odd number of backslashes is literal text.
_TAG: Final = re.compile(r"(?P<backslashes>\\*)(?P<tag>\[[a-z#/@][^\[\]]*\])")

_ANSI_SEQUENCES: Final = {
    "[/]": "\x1b[0m",
    "[bold]": "\x1b[1m",
    "[dim]": "\x1b[2m",
    "[red]": "\x1b[31m",
    "[bold red]": "\x1b[1;31m",
    "[green]": "\x1b[32m",
    "[yellow]": "\x1b[33m",
    "[cyan]": "\x1b[36m",
}


def escape_markup(text: str) -> str:
    """Return markup that displays `text` literally."""
    markup = _TAG.sub(r"\g<backslashes>\g<backslashes>\\\g<tag>", text)
    # An unpaired backslash at the end would escape a closing tag that the caller appends.
    trailing_backslashes = len(markup) - len(markup.rstrip("\\"))
    if trailing_backslashes % 2:
        return markup + "\\"
    return markup


def render_markup(markup: str, *, color: bool) -> str:
    """Replace the style tags with ANSI sequences, or remove them if `color` is false."""

    def replace_tag(match: re.Match[str]) -> str:
        backslash_pairs, is_escaped = divmod(len(match["backslashes"]), 2)
        prefix = "\\" * backslash_pairs
        tag = match["tag"]
        if is_escaped or tag not in _ANSI_SEQUENCES:
            return prefix + tag
        if not color:
            return prefix
        return prefix + _ANSI_SEQUENCES[tag]

    return _TAG.sub(replace_tag, markup)
