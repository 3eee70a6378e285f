"""`raftchaos import`: convert the experiments of other tools to raftchaos documents."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from raftchaos.cli.files import FILES_ARGUMENT, read_texts
from raftchaos.cli.views.output import as_yaml, emit, escape, show

if TYPE_CHECKING:
    from raftchaos.importers.source_document import Remark

_EXIT_INCOMPLETE: Final = 4
"""The exit code when a part of the input could not be converted."""


@click.command("import")
@FILES_ARGUMENT
@click.option(
    "-o",
    "--output",
    type=click.Choice(["yaml", "json"]),
    default="yaml",
    show_default=True,
    help="yaml: only the documents; json: also what was not translated.",
)
def command(files: tuple[Path, ...], output: str) -> None:
    """Convert the experiments of other tools to raftchaos documents, and print them.

    FILES are Chaos Mesh resources, mockforge.io orchestrations, or toxiproxy configurations. Anything that cannot be
    converted is listed on standard error, with its line and the nearest equivalent; the exit code is then 4.

    \b
    Example:
      raftchaos import pod-kill.yaml > experiment.yaml
    """
    from raftchaos.errors import InvalidDocument
    from raftchaos.importers.dispatch import import_text

    errors: list[InvalidDocument] = []
    documents: list[dict[str, Any]] = []
    # A remark describes a field of the input that could not be converted ("lost"), was converted only approximately, or
    # was ignored because it does not affect the experiment.
    lost_remarks: list[Remark] = []
    approximated_remarks: list[Remark] = []
    ignored_remarks: list[Remark] = []
    for file_name, content in read_texts(files):
        try:
            conversion = import_text(content.decode("utf-8-sig", errors="replace"), file_name)
        except InvalidDocument as error:
            errors.append(error)
            continue
        documents += conversion.documents
        lost_remarks += conversion.remarks.lost
        approximated_remarks += conversion.remarks.approximated
        ignored_remarks += conversion.remarks.ignored
    if errors and not (documents or lost_remarks):
        raise errors[0]
    if output == "json":
        show(
            "json",
            {
                "documents": documents,
                "lost": lost_remarks,
                "approximated": approximated_remarks,
                "ignored": ignored_remarks,
            },
        )
    elif documents:
        emit(as_yaml(documents))
    for title, remarks in (
        ("Not carried over:", [*lost_remarks, *errors]),
        ("Please check:", approximated_remarks),
    ):
        if remarks:
            click.echo("\n".join([title, *(f"  {escape(str(remark))}" for remark in remarks)]), err=True)
    if lost_remarks or errors:
        raise SystemExit(_EXIT_INCOMPLETE)
