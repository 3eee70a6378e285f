"""Generate docs/reference/cli.md from the help texts of all commands."""

from collections.abc import Iterable, Iterator
from functools import cache
from typing import Final

import click

from raftchaos.cli.main import cli
from raftchaos.cli.options import client_options

_HEAD: Final = "# The command line\n\nThis page is generated (`make pages`); do not edit it.\n"
_WIDTH: Final = 88
"""The number of columns that the site shows without scrolling."""


def cli_page() -> str:
    """Return the text of the page."""
    formatter = click.HelpFormatter(width=_WIDTH)
    formatter.write_dl(list(_common_options()))
    common_section = f"## Common options\n\n```text\n{formatter.getvalue()}```\n"
    context = _PageContext(cli, info_name="raftchaos", terminal_width=_WIDTH, **cli.context_settings)
    return "\n".join([_HEAD, common_section, *_sections(context)])


@cache
def _common_options() -> dict[tuple[str, str], str]:
    """Return the long name of each option that most commands have, by its row in a help text."""
    command = click.command("common")(client_options(lambda: None))
    context = click.Context(command, **cli.context_settings)
    names = {}
    for option in command.get_params(context):
        if row := option.get_help_record(context):
            names[row] = max(option.opts, key=len)
    return names


class _PageFormatter(click.HelpFormatter):
    """A formatter that only names the common options, because the page describes them once."""

    def write_dl(self, rows: Iterable[tuple[str, str]], col_max: int = 30, col_spacing: int = 2) -> None:
        own_rows = []
        common_names = []
        for row in rows:
            if row in _common_options():
                common_names.append(_common_options()[row])
            else:
                own_rows.append(row)
        if own_rows:
            super().write_dl(own_rows, col_max, col_spacing)
        if common_names:
            self.write_text(", ".join(common_names))


class _PageContext(click.Context):
    formatter_class = _PageFormatter


def _sections(context: click.Context) -> Iterator[str]:
    """Yield the section of a command, and then those of its subcommands."""
    yield f"## {context.command_path}\n\n```text\n{context.get_help()}\n```\n"
    if isinstance(context.command, click.Group):
        for name in context.command.list_commands(context):
            subcommand = context.command.get_command(context, name)
            if subcommand is not None and not subcommand.hidden:
                yield from _sections(_PageContext(subcommand, parent=context, info_name=name))
