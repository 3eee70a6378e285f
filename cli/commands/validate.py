"""`raftchaos validate`: check experiment files without a cluster."""

from pathlib import Path

import click

from raftchaos.cli.files import APPLICATION_OPTION, FILES_ARGUMENT, SET_OPTION, check_suite, read_documents
from raftchaos.cli.options import output_option
from raftchaos.cli.views.output import escape, show
from raftchaos.reports.text import count_of
lazy from raftchaos.experiments.validation.loader import Document, resolve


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
    notes = [_check_services(document) for document in documents if _lists_services(document)]
    summaries = [
        {"file": document.origin.file, "kind": document.kind, "name": document.name, "valid": True}
        for document in documents
    ]
    lines = (escape(f"{summary['file']}: {summary['kind']} {summary['name']}") for summary in summaries)
    conclusion = "1 document is valid" if len(summaries) == 1 else f"{len(summaries)} documents are valid"
    show(output, {"documents": summaries}, *lines, *map(escape, notes), conclusion)


def _lists_services(document: Document) -> bool:
    return document.kind == "ChaosSuite" and bool(document.data["spec"].get("services"))


def _check_services(suite: Document) -> str:
    """Check that the settings of a suite's services make valid experiments, and return a line on their number."""
    services = check_suite(suite.source_data, [suite]).suite.plan.services or ()
    links = count_of(sum(len(settings.dependencies) for settings in services), "link")
    return (
        f"{suite.name} lists {count_of(len(services), 'service')} with {links}; "
        "`raftchaos suite plan` checks their names against the running system"
    )
