"""`raftchaos template`: list and print the experiments that come with raftchaos."""

import click

from raftchaos.cli.options import output_option
from raftchaos.cli.views.output import emit, escape, show, table
from raftchaos.common.errors import NotFound
from raftchaos.experiments import scenarios
lazy from raftchaos.common.schema.errors import spelling_hint
lazy from raftchaos.experiments.spec import templates
lazy from raftchaos.experiments.spec.templates import TEMPLATES
lazy from raftchaos.experiments.validation.loader import load_documents


def _names() -> list[str]:
    return [*TEMPLATES, *scenarios.names()]


def _complete_name(_: click.Context, __: click.Parameter, incomplete: str) -> list[str]:
    return [name for name in _names() if name.startswith(incomplete)]


@click.command("template")
@click.argument("name", default="parallel", shell_complete=_complete_name)
@click.option("--list", "list_", is_flag=True, help="List the templates instead.")
@output_option
def command(name: str, list_: bool, output: str) -> None:
    """Print the ready-made experiment NAME, to run or to adapt; default: parallel.

    \b
    Examples:
      raftchaos template --list
      raftchaos template zone-outage > experiment.yaml
      raftchaos template flapping | raftchaos run - --wait
    """
    if list_:
        _list_templates(output)
        return
    text = TEMPLATES.get(name) or scenarios.read_yaml(name)
    if text is None:
        raise NotFound(f"there is no template {name!r}", hint=spelling_hint(name, _names()))
    if output == "json":
        documents = load_documents(text, name)
        show(output, [document.data for document in documents] if len(documents) > 1 else documents[0].data)
    else:
        emit(text)  # The text is printed as it is, to preserve its comments.


def _list_templates(output: str) -> None:
    descriptions = templates.descriptions() | scenarios.descriptions()
    rows = table("template", "description", no_wrap=["template"])
    for name, description in descriptions.items():
        rows.add_row(name, escape(description))
    show(output, {"templates": descriptions}, rows)
