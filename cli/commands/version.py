"""`raftchaos version`: print the version, like `raftchaos --version`."""

import click

from raftchaos._version import VERSION
from raftchaos.cli.views.output import emit


@click.command("version")
def command() -> None:
    """Show the version.

    \b
    Example:
      raftchaos version
    """
    emit(f"raftchaos {VERSION}")
