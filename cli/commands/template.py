"""`raftchaos template`: print an example document to start from."""

from __future__ import annotations

import click

from raftchaos.cli.options import output_option
from raftchaos.cli.views.output import emit, show


def _complete_name(_: click.Context, __: click.Parameter, incomplete: str) -> list[str]:
    from raftchaos.model.templates import TEMPLATES

    return [name for name in TEMPLATES if name.startswith(incomplete)]


@click.command("template")
@click.argument("name", required=False, shell_complete=_complete_name)
@click.option("--list", "list_", is_flag=True, help="List the templates instead.")
@output_option
def command(name: str | None, list_: bool, output: str) -> None:
    """Print the example document NAME, ready to run; default: parallel.

    \b
    Example:
      raftchaos template sequential > experiment.yaml
      raftchaos template --list
    """
    from raftchaos.model.templates import TEMPLATES, template

    if list_:
        show(output, {"templates": list(TEMPLATES)}, "\n".join(TEMPLATES))
        return
    text = template(name) if name else template()
    if output == "json":
        from raftchaos.model.loader import load_documents

        documents = load_documents(text, "template")
        show(output, [document.data for document in documents] if len(documents) > 1 else documents[0].data)
    else:
        emit(text)  # The text is printed as it is, to preserve its comments.
