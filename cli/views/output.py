"""The output of commands: tables and lines for people, JSON and YAML for programs.

Text from documents and from the cluster is untrusted. Its control characters are escaped before it reaches the
terminal, and `escape` also keeps it from being read as *markup* (style tags such as `[red]`).

If the user chose a server with `--peer`, that option is added to every command that a message suggests.
"""

import contextlib
import io
import itertools
import json
import os
import re
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any, TextIO
lazy import shlex
lazy import shutil

import click
lazy import msgspec
lazy import rich.table
lazy import yaml
lazy from rich import box
lazy from rich.console import Console, RenderableType
lazy from rich.measure import Measurement
lazy from rich.table import Table

from raftchaos.cli.options import chosen_namespace
from raftchaos.cli.views.markup import escape_markup, render_markup
from raftchaos.common.errors import ErrorSpec, RaftchaosError

STATUS_STYLES = {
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
    "unreachable": "red",
    "incomplete": "yellow",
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
    "stopped early": "yellow",
    "revertFailed": "bold red",
}

_CONTROL_ESCAPES = {
    code_point: f"\\u{code_point:04x}"  # JSON uses the same notation.
    for first, last in ((0, 8), (0x0B, 0x1F), (0x7F, 0x9F), (0x200E, 0x200F), (0x202A, 0x202E), (0x2066, 0x2069))
    for code_point in range(first, last + 1)
}
"""Escape sequences for terminal control characters and for Unicode's bidirectional formatting characters."""
_BAR_WIDTH = 24
_COLUMN_GAP = "   "
_TABLE_MARGIN = " "
UNLIMITED_WIDTH = 1_000_000
"""The width assumed for output to a pipe or file. It is so large that nothing is wrapped or truncated."""
PEERS_META_KEY = "raftchaos.asked"
"""The key in click's `Context.meta` for the value of `--peer`. It is absent if the option has its default."""


class OutputClosedError(Exception):
    """The reader of stdout has closed its end of the pipe."""


class OutputFailedError(RaftchaosError):
    """Writing to stdout failed, because the disk is full or stdout was closed at startup."""

    spec = ErrorSpec("output-failed", 500, 5, False, "send the output elsewhere; the command itself was carried out")


class TableContent:
    """The headers and cells of a table, as markup.

    Importing the `rich` library would be a large part of the run time of a command such as `raftchaos status`, so it
    draws only the tables whose cells need more than padding.
    """

    def __init__(self, columns: Sequence[str], right: Sequence[str], no_wrap: Sequence[str]) -> None:
        self.columns = columns
        self.right = right
        self.no_wrap = no_wrap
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

    def padded(self, max_width: int, *, color: bool) -> str | None:
        """Return the table as text, or None if it has a title, is too wide, or has more than printable ASCII."""
        header = [tuple(f"[bold]{name}[/]" for name in self.columns)] if self.show_header else []
        columns = []
        table_width = len(_COLUMN_GAP) * (len(self.columns) - 1)
        for name, *cells in itertools.zip_longest(self.columns, *header, *self._rows, fillvalue=""):
            texts = [render_markup(cell, color=False) for cell in cells]
            if not all(text.isascii() and text.isprintable() for text in texts):
                return None
            width = max(map(len, texts))
            table_width += width
            column = []
            for cell, text in zip(cells, texts, strict=True):
                padding = " " * (width - len(text))
                styled = render_markup(cell, color=color)
                column.append(padding + styled if name in self.right else styled + padding)
            columns.append(column)
        if self.title or table_width + 2 * len(_TABLE_MARGIN) > max_width:
            return None
        lines = [_COLUMN_GAP.join(row) for row in zip(*columns, strict=True)]
        if header:
            lines.insert(1, "─" * table_width)
        return "\n".join(_TABLE_MARGIN + line for line in ("", *lines, ""))

    def __rich__(self) -> rich.table.Table:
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
                no_wrap=name in self.right or name in self.no_wrap,
            )
        for row in self._rows:
            rich_table.add_row(*row)
        return rich_table


def table(*columns: str, right: Sequence[str] = (), no_wrap: Sequence[str] = ()) -> TableContent:
    """Return an empty table.

    Args:
        columns: The headers.
        right: The columns that hold numbers. They are aligned right and never wrapped.
        no_wrap: Other columns that must not be wrapped in a narrow terminal.
    """
    return TableContent(columns, right, no_wrap)


class SanitizedStream:
    """A wrapper for a text stream that escapes control characters, so that text cannot control the terminal."""

    def __init__(self, stream: TextIO) -> None:
        self.stream = stream

    def write(self, text: str) -> int:
        """Write `text` with its control characters escaped."""
        return self.stream.write(sanitize(text))

    def __getattr__(self, name: str) -> Any:
        return getattr(self.stream, name)


def raw_stream(stream: TextIO) -> TextIO:
    """Return the stream beneath a `SanitizedStream`, for styled output. Untrusted text must be escaped first."""
    return stream.stream if isinstance(stream, SanitizedStream) else stream


def can_redraw(stream: TextIO | None) -> bool:
    """Return whether the stream is a terminal that can redraw lines. Emacs's shell and CI consoles cannot."""
    return stream is not None and stream.isatty() and os.environ.get("TERM", "dumb") not in ("dumb", "unknown")


def emit(text: str, *, styled: bool = False) -> None:
    """Write `text` to stdout, ending with a newline. With `styled`, its ANSI sequences are not escaped."""
    with checked_stdout() as stream:
        target = raw_stream(stream) if styled else stream
        target.write(text if text.endswith("\n") else text + "\n")


@contextlib.contextmanager
def checked_stdout() -> Iterator[TextIO]:
    """Yield stdout, and flush it at the end of the block.

    Raises:
        OutputClosedError: The reader has closed the pipe.
        OutputFailedError: Writing failed for another reason.
    """
    if sys.stdout is None:
        raise OutputFailedError("stdout is closed, so the output cannot be shown")
    try:
        yield sys.stdout
        sys.stdout.flush()
    except BrokenPipeError:
        raise OutputClosedError from None
    except OSError as error:
        raise OutputFailedError(f"the output could not be written to stdout: {error.strerror}") from error


def to_builtins(data: Any) -> Any:
    """Convert API objects, also nested ones, into dicts and lists with the API's field names."""
    return msgspec.to_builtins(data, str_keys=True, enc_hook=str)


def show(output: str, data: Any, *parts: RenderableType) -> None:
    """Print a command's result. If `output` is `json` or `yaml`, print `data`. Otherwise print `parts`.

    Each part is a line of markup or a table.
    """
    if output == "json":
        emit(json.dumps(to_builtins(data), indent=2, ensure_ascii=False))
    elif output == "yaml":
        emit(yaml.safe_dump(to_builtins(data), sort_keys=False, allow_unicode=True))
    else:
        render(*parts)


def print_note(text: str) -> None:
    """Print a message on stderr, ignoring write errors. Use this for text that is not part of the command's result."""
    with contextlib.suppress(OSError):
        print(add_peer_option(text), file=sys.stderr, flush=True)


def typed_arguments() -> tuple[str, ...]:
    """Return the words that the user typed after `raftchaos`."""
    context = click.get_current_context(silent=True)
    if context is None or not context.obj:
        return ()
    return tuple(context.obj)  # `raftchaos.cli.main` stores the arguments there.


def typed_command() -> str:
    """Return the command line that the user typed, quoted for a shell."""
    return sanitize(shlex.join(["raftchaos", *typed_arguments()]))


def quoted_command() -> str:
    """Return `typed_command` in backticks, for use in a sentence."""
    return f"`{typed_command()}`"


def find_command(root: click.Command, arguments: Sequence[str]) -> tuple[str, click.Command]:
    """Find the subcommand of `root` that `arguments` select.

    Returns its full name, such as `raftchaos task show`, and the command object.
    """
    path = ["raftchaos"]
    context = click.Context(root)
    command = root
    for argument in arguments:
        subcommand = command.get_command(context, argument) if isinstance(command, click.Group) else None
        if subcommand is None:
            break
        path.append(argument)
        command = subcommand
    return " ".join(path), command


def _command_with_option(root: click.Command, command_line: str, option: str, value: str) -> str:
    """Add an option to a raftchaos command line, if the command accepts that option and does not have it yet.

    A command line with `--all` gets no `--peer`, because `raftchaos fault revert --all` acts on the local data
    directory.
    """
    invocation, operator, output_file = command_line.partition(" > ")
    arguments = invocation.split()
    options = {argument.partition("=")[0] for argument in arguments}
    if arguments[:1] != ["raftchaos"] or option in options or (option == "--peer" and "--all" in options):
        return command_line
    _, command = find_command(root, arguments[1:])
    if not any(option in parameter.opts for parameter in command.params):
        return command_line
    return f"{invocation} {option} {value}{operator}{output_file}"


def command_with_options(root: click.Command, command_line: str, options: Mapping[str, str]) -> str:
    """Add to a raftchaos command line those of the options that it accepts and lacks."""
    for option, value in options.items():
        command_line = _command_with_option(root, command_line, option, value)
    return command_line


def text_with_options(root: click.Command, text: str, options: Mapping[str, str]) -> str:
    """Apply `command_with_options` to each raftchaos command that `text` quotes in backticks."""
    pattern = r"(?<=`)(?<!\\`)raftchaos [^`]+"
    return re.sub(pattern, lambda match: command_with_options(root, match[0], options), text)


def cluster_options(context: click.Context) -> dict[str, str]:
    """Return the `--peer` and the `-n` of the running command, which the commands that it suggests need too."""
    options = {"--peer": context.meta.get(PEERS_META_KEY), "-n": chosen_namespace()}
    return {option: value for option, value in options.items() if value is not None}


def add_peer_option(text: str, escape_peers: Callable[[str], str] = str) -> str:
    """Add the current command's `cluster_options` to the commands that `text` quotes in backticks.

    Args:
        text: A message that may suggest commands.
        escape_peers: Escapes an option's value for the syntax of `text`, such as markup.
    """
    if "`raftchaos " not in text:
        return text
    context = click.get_current_context(silent=True)
    if context is None:
        return text
    options = {option: escape_peers(value) for option, value in cluster_options(context).items()}
    return text_with_options(context.find_root().command, text, options)


def render(*parts: RenderableType) -> None:
    """Print tables and lines: in color on a terminal, and otherwise as plain text that is neither wrapped nor cut."""
    parts = tuple("none" if isinstance(part, TableContent) and not part.row_count else part for part in parts)
    parts = tuple(add_peer_option(part, escape) if isinstance(part, str) else part for part in parts)
    text = _render_without_rich(parts)
    if text is None:
        text = _render_with_rich(parts)
    lines = [line.rstrip() for line in text.strip("\n").splitlines()]
    # Every table has a blank line above and below it, so consecutive blank lines are collapsed into one.
    kept_lines = lines[:1] + [line for previous, line in itertools.pairwise(lines) if previous or line]
    emit("\n".join(kept_lines), styled=True)


def _render_without_rich(parts: Sequence[RenderableType]) -> str | None:
    """Return the text for stdout, or None if a part needs rich."""
    color = can_redraw(sys.stdout) and "NO_COLOR" not in os.environ
    texts = []
    for part in parts:
        if isinstance(part, str):
            texts.append(render_markup(sanitize(part), color=color))
        elif isinstance(part, TableContent) and (text := part.padded(output_width(), color=color)):
            texts.append(text)
        else:
            return None
    return "\n".join(texts)


def _render_with_rich(parts: Sequence[RenderableType]) -> str:
    """Return the text that rich draws for stdout."""
    is_terminal = sys.stdout is not None and sys.stdout.isatty()
    buffer = io.StringIO()
    console = Console(
        file=buffer,
        force_terminal=is_terminal,
        highlight=False,
        emoji=False,
        soft_wrap=not is_terminal,
        width=output_width(),
        height=25,  # Without a height, rich ignores the width on a dumb terminal.
    )
    for part in parts:
        if isinstance(part, TableContent) and console.width < UNLIMITED_WIDTH:
            part = fit_to_terminal(part.__rich__(), console)
        console.print(part)
    return buffer.getvalue()


def fit_to_terminal(rows: rich.table.Table, console: Console) -> rich.table.Table:
    """Size the columns of the table `rows` so that no word is split, because users copy values such as addresses.

    If the terminal is too narrow for that, return a two-column table instead, with a header and a value on each line.
    """
    minimum_widths = []
    full_widths = []
    unlimited = console.options.update(max_width=UNLIMITED_WIDTH)
    for column in rows.columns:
        cells = [Measurement.get(console, unlimited, cell) for cell in (column.header, *column.cells)]
        minimum_widths.append(max(cell.maximum if column.no_wrap else cell.minimum for cell in cells))
        full_widths.append(max(cell.maximum for cell in cells))
    available_width = console.width - len(_COLUMN_GAP) * (len(rows.columns) - 1) - 2 * len(_TABLE_MARGIN)
    # rich would shrink the columns without regard to their longest words, and then cut off the last one.
    for limit in range(available_width, -1, -1):
        widths = [max(minimum, min(full, limit)) for minimum, full in zip(minimum_widths, full_widths, strict=True)]
        if sum(widths) <= available_width:
            for column, width in zip(rows.columns, widths, strict=True):
                column.width = width
            return rows
    vertical_table = table("", "").__rich__()
    vertical_table.title = rows.title
    vertical_table.show_header = False
    for values in zip(*(column.cells for column in rows.columns), strict=True):
        for column, value in zip(rows.columns, values, strict=True):
            vertical_table.add_row(column.header, value, end_section=column is rows.columns[-1])
    return vertical_table


def output_width() -> int:
    """Return the width of stdout in columns."""
    if sys.stdout is None or not sys.stdout.isatty():
        return UNLIMITED_WIDTH
    return shutil.get_terminal_size().columns


def colorize(value: Any) -> str:
    """Return the markup for a status word in its color."""
    text = "-" if value in (None, "") else str(value)
    style = STATUS_STYLES.get(text)
    return f"[{style}]{escape(text)}[/]" if style else escape(text)


def sanitize(text: str) -> str:
    """Escape the control characters in untrusted text, so that it cannot control the terminal."""
    return text.translate(_CONTROL_ESCAPES)


def escape(value: Any) -> str:
    """Return markup that displays an untrusted value literally, or `-` if the value is empty."""
    return "-" if value is None or value == "" else escape_markup(sanitize(str(value)))


def progress_bar(fraction: float) -> str:
    """Return the markup of a progress bar that is filled to `fraction`."""
    filled_width = round(_BAR_WIDTH * min(1.0, max(0.0, fraction)))
    return f"[cyan]{'━' * filled_width}[/][dim]{'─' * (_BAR_WIDTH - filled_width)}[/] {fraction * 100:3.0f} %"


def split_camel_case(name: str) -> str:
    """Convert a camelCase field name into words: `liveRuns` becomes `live runs`."""
    return "".join(f" {letter.lower()}" if letter.isupper() else letter for letter in name)


def format_value(value: Any) -> str:
    """Format a document's value for people, without needless decimals and without brackets."""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return f"{value:.15g}"
    if isinstance(value, list | tuple):
        return ", ".join(format_value(element) for element in value)
    if isinstance(value, dict):
        return ", ".join(f"{key}={format_value(element)}" for key, element in sorted(value.items()))
    return "" if value is None else str(value)


_END_OF_CALENDAR_SECONDS = 253_402_300_800
"""The beginning of the year 10000 in UTC, which `datetime` cannot represent."""
_LOCAL_TIME_MARGIN_SECONDS = 2 * 86_400
"""To find a local time, `datetime` looks a day beyond it, and a time zone adds up to another."""


def format_utc(seconds: float) -> str:
    """Format seconds since the epoch as a date and time in UTC."""
    if seconds >= _END_OF_CALENDAR_SECONDS:
        return "after the year 9999"
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%d %H:%M:%SZ")


def format_local(wall_ms: float) -> str:
    """Format milliseconds since the epoch as a date and time in the local time zone."""
    seconds = wall_ms / 1000
    if seconds >= _END_OF_CALENDAR_SECONDS - _LOCAL_TIME_MARGIN_SECONDS:
        return format_utc(seconds)
    return datetime.fromtimestamp(seconds).astimezone().strftime("%Y-%m-%d %H:%M %Z")


def format_age(wall_ms: int | float | None, now_ms: float) -> str:
    """Format the time since `wall_ms` approximately, such as `12 s` or `3 min`, or as `-` if it is unset."""
    return format_duration(max(0.0, (now_ms - wall_ms) / 1000)) if wall_ms else "-"


def format_duration(seconds: float) -> str:
    """Format a duration in seconds, minutes, hours or days, using the largest unit in which the value is at least 2."""
    for limit_seconds, unit, unit_seconds in ((120, "s", 1), (7200, "min", 60), (172_800, "h", 3600)):
        if seconds < limit_seconds:
            return f"{seconds / unit_seconds:.0f} {unit}"
    return f"{seconds / 86_400:.0f} d"
