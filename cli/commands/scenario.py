"""`raftchaos scenario`: list and print the experiments that come with raftchaos."""

from __future__ import annotations

import click

from raftchaos import scenarios
from raftchaos.cli.options import CommandGroup, output_option
from raftchaos.cli.views.output import emit, escape, show, table
from raftchaos.errors import NotFound


@click.group("scenario", cls=CommandGroup)
def command() -> None:
    """List and show the experiments that come with raftchaos."""


@command.command("list")
@output_option
def list_scenarios(output: str) -> None:
    """List the scenarios with the questions that they answer.

    \b
    Example:
      raftchaos scenario list
    """
    questions = scenarios.descriptions()
    rows = table("scenario", "question", no_wrap=["scenario"])
    for name, question in questions.items():
        rows.add_row(name, escape(question))
    show(output, {"builtIn": questions}, rows)


def _complete_name(context: click.Context, parameter: click.Parameter, prefix: str) -> list[str]:
    """Return the names of the scenarios that begin with `prefix`, for shell completion."""
    return [name for name in scenarios.names() if name.startswith(prefix)]


@command.command("show")
@click.argument("name", shell_complete=_complete_name)
@output_option
def show_scenario(name: str, output: str) -> None:
    """Print the scenario NAME, to run it or to adapt it.

    \b
    Examples:
      raftchaos scenario show zone-outage > experiment.yaml
      raftchaos scenario show flapping | raftchaos run - --wait
    """
    text = scenarios.read_yaml(name)
    if text is None:
        raise NotFound(f"there is no scenario {name!r}", hint="`raftchaos scenario list` shows all")
    if output == "json":
        from raftchaos.model.loader import load_documents

        show(output, [document.data for document in load_documents(text, name)])
    else:
        emit(text)  # The file is printed as it is, to preserve its comments.
