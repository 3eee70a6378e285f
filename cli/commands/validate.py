"""`raftchaos validate`: check experiment files without a cluster."""

from pathlib import Path

import click

from raftchaos.cli.files import APPLICATION_OPTION, FILES_ARGUMENT, SET_OPTION, read_documents
from raftchaos.cli.options import output_option
from raftchaos.cli.views.output import escape, show
lazy from raftchaos.experiments.validation.loader import resolve


@click.command("validate")
@FILES_ARGUMENT
@SET_OPTION
@APPLICATION_OPTION
@output_option
def command(files: tuple[Path, ...], settings: tuple[str, ...], application: Path | None, output: str) -> None:
    """Check FILES without a cluster, and list every problem with its line number.

    Steps may use the scenarios of any of the files. `-` reads standard input. This command is safe for untrusted files:
    they cannot read the environment, so `fromEnvironment` takes its default or the value of --set.

    \b
    Example:
      raftchaos validate experiment.yaml scenarios.yaml
    """
    documents = read_documents(files, settings, environment=False, application=application)
    resolve(documents)  # Raises an error if the documents do not fit together.
    summaries = [
        {"file": document.origin.file, "kind": document.kind, "name": document.name, "valid": True}
        for document in documents
    ]
    lines = (escape(f"{summary['file']}: {summary['kind']} {summary['name']}") for summary in summaries)
    conclusion = "1 document is valid" if len(summaries) == 1 else f"{len(summaries)} documents are valid"
    show(output, {"documents": summaries}, *lines, conclusion)
