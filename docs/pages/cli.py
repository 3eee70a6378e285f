"""Generate docs/reference/cli.md from the help texts of all commands."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import click

from raftchaos.cli.main import cli

_HEAD: Final = "# The command line\n\nThis page is generated (`make pages`); do not edit it.\n"
_WIDTH: Final = 88
"""The number of columns that the site shows without scrolling."""


def cli_page() -> str:
    """Return the text of the page."""
    context = click.Context(cli, info_name="raftchaos", terminal_width=_WIDTH, **cli.context_settings)
    return "\n".join([_HEAD, *_sections(context)])


def _sections(context: click.Context) -> Iterator[str]:
    """Yield the section of a command, and then those of its subcommands."""
    yield f"## {context.command_path}\n\n```text\n{context.get_help()}\n```\n"
    if isinstance(context.command, click.Group):
        for name in context.command.list_commands(context):
            subcommand = context.command.get_command(context, name)
            if subcommand is not None and not subcommand.hidden:
                yield from _sections(click.Context(subcommand, parent=context, info_name=name))
