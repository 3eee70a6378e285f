"""`raftchaos scenario`: experiments that the cluster keeps for everybody."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftchaos.cli.connection import ask
from raftchaos.cli.files import FILES, experiments_of, read_documents, scenarios_of
from raftchaos.cli.names import SCENARIOS
from raftchaos.cli.options import Noun, client_options
from raftchaos.cli.output import as_yaml, emit, local, plain, show, table
from raftchaos.errors import Forbidden, NotFound, Unauthenticated, Unreachable, UsageError

if TYPE_CHECKING:
    from raftchaos.client import Client
    from raftchaos.model.api.scenarios import ScenarioView
    from raftchaos.model.loading import Document

NAME = click.argument("name", shell_complete=SCENARIOS)


@click.group("scenario", cls=Noun)
def command() -> None:
    """Push, list, show and delete scenarios.

    The cluster stores the last ten versions of an experiment, or of a ChaosScenario, which steps of any experiment may
    then name. Some scenarios come with raftchaos.
    """


@command.command("push")
@FILES
@client_options
def push(files: tuple[Path, ...], peers: str, output: str) -> None:
    """Store the documents of the FILEs, each under its name. One that has changed becomes a new version.

    Variables from the environment keep the values that they have now.

    \b
    Example:
      raftchaos scenario push slow-payments.yaml
    """
    documents = read_documents(files)
    found = ask(peers, lambda client: push_all(client, standing(documents), documents))
    show(output, {"scenarios": found}, *(f"{plain(one.name)}: version {one.versions[-1].number}" for one in found))


@command.command("list")
@client_options
def list_(peers: str, output: str) -> int:
    """List the scenarios with the questions that they answer: those of the cluster, and those that come with raftchaos.

    \b
    Example:
      raftchaos scenario list
    """
    from raftchaos import scenarios

    found: tuple[ScenarioView, ...] = ()
    code = 0
    try:
        found = ask(peers, lambda client: client.scenarios())
    except Unreachable as error:
        print(f"without those of the cluster: {error}", file=sys.stderr, flush=True)
        code = error.spec.exit_code
    rows = table("scenario", "question", "version", "pushed", "by", firm=["scenario"])
    for one in found:
        newest = one.versions[-1]
        rows.add_row(
            plain(one.name), plain(one.description), str(newest.number), local(newest.at_ms), plain(newest.by or "-")
        )
    pushed = {one.name for one in found}
    shipped = {name: question for name, question in scenarios.questions().items() if name not in pushed}
    for name, question in shipped.items():
        rows.add_row(name, question, "built in", "-", "-")
    show(output, {"scenarios": found, "builtIn": shipped}, rows)
    return code


@command.command("show")
@NAME
@click.option("--version", type=int, metavar="N", help="The version; default: the newest.")
@client_options
def show_(name: str, version: int | None, peers: str, output: str) -> None:
    """Print the scenario NAME, to run it or to start from it.

    \b
    Examples:
      raftchaos scenario show zone-outage > experiment.yaml
      raftchaos scenario show slow-payments | raftchaos run - --wait
    """
    from raftchaos import scenarios

    try:
        found = ask(peers, lambda client: client.scenario(name, version))
    except (NotFound, Forbidden, Unauthenticated, Unreachable) as error:
        text = scenarios.text(name)
        if text is None or version is not None:
            raise
        if not isinstance(error, NotFound):
            print(f"as it comes with raftchaos; the cluster may have its own: {error}", file=sys.stderr, flush=True)
        if output != "json":
            emit(text)  # with its comments
            return
        from raftchaos.model.loading import load_documents

        show(output, [document.data for document in load_documents(text, name)])
        return
    if output == "json":
        show(output, found.documents)
    else:
        emit(as_yaml(found.documents))


@command.command("delete")
@NAME
@client_options
def delete(name: str, peers: str, output: str) -> None:
    """Delete the scenario NAME with all its versions. Tasks and schedules keep what they were given.

    \b
    Example:
      raftchaos scenario delete slow-payments
    """
    ask(peers, lambda client: client.delete_scenario(name))
    show(output, {"deleted": name}, f"deleted {plain(name)}")


def standing(documents: Sequence[Document]) -> list[Document]:
    """The experiments among the documents, and the scenarios that none of them names. Raises UsageError if two have the
    same name."""
    experiments = experiments_of(documents)
    named = {one["metadata"]["name"] for document in experiments for one in scenarios_of(document, documents)}
    found = [*experiments, *(one for one in documents if one.kind == "ChaosScenario" and one.name not in named)]
    for index, document in enumerate(found):
        if document.name in (other.name for other in found[:index]):
            raise UsageError(f"found two documents with the name {document.name}, expected each name once")
    return found


async def push_all(client: Client, chosen: Sequence[Document], documents: Sequence[Document]) -> list[ScenarioView]:
    """Pushes the chosen ones of the documents."""
    return [
        await client.push_scenario(
            one.written, scenarios=scenarios_of(one, documents) if one.kind == "ChaosOrchestration" else ()
        )
        for one in chosen
    ]
