"""How answers are shown: tables for people, JSON and YAML for programs."""

from __future__ import annotations

import contextlib
import io
import itertools
import json
import os
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, TextIO

import click

from raftchaos.cli.markup import escape_markup, render_markup
from raftchaos.errors import ErrorSpec, RaftchaosError

if TYPE_CHECKING:
    import rich.table
    from rich.console import Console, RenderableType

STYLES = {
    "ok": "green",
    "limited": "yellow",
    "active": "green",
    "succeeded": "green",
    "done": "green",
    "completed": "green",
    "passed": "green",
    "leader": "bold",
    "running": "cyan",
    "recovering": "cyan",
    "observed": "cyan",
    "granted": "cyan",
    "reverting": "yellow",
    "degraded": "yellow",
    "interrupted": "yellow",
    "inconclusive": "yellow",
    "paused": "yellow",
    "awaitingApproval": "yellow",
    "drained": "yellow",
    "cancelled": "yellow",
    "halted": "red",
    "bad": "red",
    "failed": "red",
    "aborted": "red",
    "revertFailed": "bold red",
}

_NUMBER = r"[-+]?(\.\d+|\d+(\.\d*)?)([eE][-+]?\d+)?|0o[0-7]+"
_COMMANDS = {
    letter: f"\\u{letter:04x}"  # as JSON has it, too
    for first, last in ((0, 8), (0x0B, 0x1F), (0x7F, 0x9F), (0x200E, 0x200F), (0x202A, 0x202E), (0x2066, 0x2069))
    for letter in range(first, last + 1)
}
"""What a terminal obeys, and what changes the order of letters."""
UNLIMITED_WIDTH = 1_000_000  # columns of a pipe or file, so that nothing is wrapped or cut there
ASKED = "raftchaos.asked"
"""Where click's context keeps the peers that a command asks, unless others would ask them, too."""


class OutputClosed(Exception):
    """The reader of our output has gone."""


class OutputFailed(RaftchaosError):
    """stdout does not take what is to be said: the disk is full, or it was closed before the start."""

    spec = ErrorSpec("output-failed", 500, 5, False, "send the output elsewhere; the command itself was carried out")


class TableContent:
    """The headers and cells of a table, as markup.

    Commands build this instead of a rich table, so that rich is imported only when a table is really printed, and not
    for `-o json` or an empty list.
    """

    def __init__(self, columns: Sequence[str], right: Sequence[str], firm: Sequence[str]) -> None:
        self.columns = columns
        self.right = right
        self.firm = firm
        self.title: str | None = None
        self.show_header = True
        self._rows: list[tuple[str, ...]] = []

    @property
    def row_count(self) -> int:
        """The number of rows, without the header."""
        return len(self._rows)

    def add_row(self, *cells: str) -> None:
        """Append a row with one cell for each column."""
        self._rows.append(cells)

    def __rich__(self) -> rich.table.Table:
        from rich import box
        from rich.table import Table

        rich_table = Table(
            title=self.title,
            title_justify="left",
            box=box.SIMPLE_HEAD,
            pad_edge=False,
            header_style="bold",
            show_header=self.show_header,
        )
        for name in self.columns:
            rich_table.add_column(
                name,
                justify="right" if name in self.right else "left",
                overflow="fold",
                no_wrap=name in self.right or name in self.firm,
            )
        for row in self._rows:
            rich_table.add_row(*row)
        return rich_table


def table(*columns: str, right: Sequence[str] = (), firm: Sequence[str] = ()) -> TableContent:
    """Return an empty table.

    Args:
        columns: The headers.
        right: The columns that hold numbers. They are aligned right and never wrapped.
        firm: Other columns that must not be wrapped in a narrow terminal.
    """
    return TableContent(columns, right, firm)


class Harmless:
    """An output of this process that no text of a stranger commands: all that is written to it is `harmless`."""

    def __init__(self, stream: TextIO) -> None:
        self.stream = stream

    def write(self, text: str) -> int:
        """As the stream does it."""
        return self.stream.write(harmless(text))

    def __getattr__(self, name: str) -> Any:
        return getattr(self.stream, name)


def obeying(stream: TextIO) -> TextIO:
    """The stream without this wall, for what rich draws: texts of strangers in it must be `plain`."""
    return stream.stream if isinstance(stream, Harmless) else stream


def redraws(stream: TextIO | None) -> bool:
    """Whether it is a terminal that can change what it shows. Some only take lines: Emacs' shell, consoles of CI."""
    return stream is not None and stream.isatty() and os.environ.get("TERM", "dumb") not in ("dumb", "unknown")


def emit(text: str, *, drawn: bool = False) -> None:
    """Writes text to `stdout`; `drawn` by rich, with colours."""
    with stdout() as taken:
        (obeying(taken) if drawn else taken).write(text if text.endswith("\n") else text + "\n")


@contextlib.contextmanager
def stdout() -> Iterator[TextIO]:
    """To write to. Raises `OutputClosed` if nobody reads it any more, `OutputFailed` if it takes nothing."""
    if sys.stdout is None:
        raise OutputFailed("stdout is closed, so the answer cannot be shown")
    try:
        yield sys.stdout
        sys.stdout.flush()
    except BrokenPipeError:
        raise OutputClosed from None
    except OSError as error:
        raise OutputFailed(f"the answer could not be written to stdout: {error.strerror}") from error


def builtins(data: Any) -> Any:
    """What a peer answered, and anything with it, as dicts and lists, with the names of the API."""
    import msgspec

    return msgspec.to_builtins(data, str_keys=True, enc_hook=str)


def as_yaml(documents: Sequence[Any]) -> str:
    """Documents as a file that `raftchaos run` takes."""
    import yaml

    class Dumper(yaml.SafeDumper):
        """Quotes what YAML 1.2 reads as a number, and PyYAML does not, such as 12e5."""

    Dumper.add_representer(
        str,
        lambda dumper, text: dumper.represent_scalar(
            "tag:yaml.org,2002:str", text, style="'" if re.fullmatch(_NUMBER, text) else None
        ),
    )
    return str(yaml.dump_all(documents, Dumper=Dumper, sort_keys=False, allow_unicode=True, width=100))


def show(output: str, data: Any, *parts: RenderableType) -> None:
    """Shows `data` as JSON or YAML, or else the parts that say the same to people."""
    if output == "json":
        emit(json.dumps(builtins(data), indent=2, ensure_ascii=False))
    elif output == "yaml":
        import yaml

        emit(yaml.safe_dump(builtins(data), sort_keys=False, allow_unicode=True))
    else:
        render(*parts)


def say(text: str) -> None:
    """Tells a person on stderr what is no part of the answer, if anybody reads it."""
    with contextlib.suppress(OSError):
        print(leading(text), file=sys.stderr, flush=True)


def typed_arguments() -> tuple[str, ...]:
    """Return the words that the user typed after `raftchaos`."""
    context = click.get_current_context(silent=True)
    return tuple((context and context.obj) or ())


def typed_command() -> str:
    """Return the command line that the user typed, quoted for a shell."""
    import shlex

    return harmless(shlex.join(["raftchaos", *typed_arguments()]))


def typed() -> str:
    """Return `typed_command` in backticks, for use in a sentence."""
    return f"`{typed_command()}`"


def leading(text: str, written: Callable[[str], str] = str) -> str:
    """The text, whose commands (in backticks) lead to the peers that this one asks, `written` as the text needs it."""
    context = None if "`raftchaos " not in text else click.get_current_context(silent=True)
    if context is None or ASKED not in context.meta:
        return text
    from raftchaos.cli.main import with_peer

    return with_peer(text, written(context.meta[ASKED]))


def render(*parts: RenderableType) -> None:
    """Print tables and lines: in color on a terminal, and otherwise as plain text that is neither wrapped nor cut."""
    parts = tuple("none" if isinstance(part, TableContent) and not part.row_count else part for part in parts)
    parts = tuple(leading(part, plain) if isinstance(part, str) else part for part in parts)
    if all(isinstance(part, str) for part in parts):
        color = redraws(sys.stdout) and "NO_COLOR" not in os.environ
        text = "\n".join(render_markup(harmless(str(part)), color=color) for part in parts)
    else:
        text = _render_with_rich(parts)
    lines = ["raftchaos", *(line.rstrip() for line in text.strip("\n").splitlines())]
    # a table has an empty line above and below it: between two of them one is enough
    emit("\n".join(line for before, line in itertools.pairwise(lines) if before or line), drawn=True)


def _render_with_rich(parts: Sequence[RenderableType]) -> str:
    """Return the text that rich draws for stdout."""
    from rich.console import Console

    is_terminal = sys.stdout is not None and sys.stdout.isatty()
    buffer = io.StringIO()
    console = Console(
        file=buffer,
        force_terminal=is_terminal,
        highlight=False,
        emoji=False,
        soft_wrap=not is_terminal,
        width=room(),
        height=25,  # without a height, rich ignores the width on a dumb terminal
    )
    for part in parts:
        if isinstance(part, TableContent) and console.width < UNLIMITED_WIDTH:
            part = fitted(part.__rich__(), console)
        console.print(part)
    return buffer.getvalue()


def fitted(rows: rich.table.Table, console: Console) -> rich.table.Table:
    """The table with no word broken in two, as an address that is to be copied; where the terminal is too narrow for
    that, a list with a line for each value."""
    from rich.measure import Measurement

    for column in rows.columns:
        cells = (Measurement.get(console, console.options, cell) for cell in (column.header, *column.cells))
        column.min_width = max(cell.maximum if column.no_wrap else cell.minimum for cell in cells)
    if Measurement.get(console, console.options.update(max_width=10_000), rows).minimum < console.width:
        return rows  # rich draws such a table one letter wider than it says
    listed = table("", "").__rich__()
    listed.title = rows.title
    listed.show_header = False
    for values in zip(*(column.cells for column in rows.columns), strict=True):
        for column, value in zip(rows.columns, values, strict=True):
            listed.add_row(column.header, value, end_section=column is rows.columns[-1])
    return listed


def room() -> int:
    """How many letters fit on a line of the output."""
    if sys.stdout is None or not sys.stdout.isatty():
        return UNLIMITED_WIDTH
    import shutil

    return shutil.get_terminal_size().columns


def word(value: Any) -> str:
    """A status word in its colour."""
    text = "-" if value in (None, "") else str(value)
    style = STYLES.get(text)
    return f"[{style}]{plain(text)}[/]" if style else plain(text)


def harmless(text: str) -> str:
    """Text of a stranger, without power over the terminal."""
    return text.translate(_COMMANDS)


def plain(value: Any) -> str:
    """The same, in which square brackets are no markup."""
    return "-" if value is None or value == "" else escape_markup(harmless(str(value)))


def spaced(name: str) -> str:
    """The name of a field as words: `liveRuns` is `live runs`."""
    return "".join(f" {letter.lower()}" if letter.isupper() else letter for letter in name)


def value_words(value: Any) -> str:
    """A value of a document as a person writes it: no needless decimals, lists and mappings without their brackets."""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return f"{value:.15g}"
    if isinstance(value, list | tuple):
        return ", ".join(value_words(one) for one in value)
    if isinstance(value, dict):
        return ", ".join(f"{key}={value_words(one)}" for key, one in sorted(value.items()))
    return "" if value is None else str(value)


def moment(seconds: float) -> str:
    """A time since 1970 as people read it, in UTC."""
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%d %H:%M:%SZ")


def local(wall_ms: float) -> str:
    """Milliseconds since 1970 as the date and time of this machine's time zone."""
    return datetime.fromtimestamp(wall_ms / 1000).astimezone().strftime("%Y-%m-%d %H:%M %Z")


def ago(wall_ms: int | float | None, now_ms: float) -> str:
    """How long ago, roughly: `12 s`, `3 min`, `2 h`, `5 d`."""
    return roughly(max(0.0, (now_ms - wall_ms) / 1000)) if wall_ms else "-"


def roughly(seconds: float) -> str:
    """A length of time in its largest unit."""
    for limit, unit, size in ((120, "s", 1), (7200, "min", 60), (172_800, "h", 3600)):
        if seconds < limit:
            return f"{seconds / size:.0f} {unit}"
    return f"{seconds / 86_400:.0f} d"
