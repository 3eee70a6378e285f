"""`raftchaos apply`: the cluster keeps what a folder says."""

from __future__ import annotations

import difflib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from raftchaos.cli.connection import ask
from raftchaos.cli.files import read_documents, scenarios_of
from raftchaos.cli.options import client_options
from raftchaos.cli.output import as_yaml, plain, show
from raftchaos.cli.scenario import push_all, standing

if TYPE_CHECKING:
    from raftchaos.client import Client
    from raftchaos.model.loading import Document


@dataclass(frozen=True, slots=True)
class Change:
    """What becomes of one name."""

    name: str
    what: str
    """`added`, `changed` or `deleted`."""
    scheduled: bool
    """Whether it is about a schedule, too."""
    diff: tuple[str, ...]


@click.command("apply")
@click.argument("folder", metavar="DIR", type=click.Path(path_type=Path, exists=True, file_okay=False))
@click.option("--prune", is_flag=True, help="Also delete the scenarios that DIR does not have, with their schedules.")
@click.option("--dry-run", is_flag=True, help="Only show what would change.")
@client_options
def command(folder: Path, prune: bool, dry_run: bool, peers: str, output: str) -> None:
    """Store the experiments of DIR in the cluster, and show what changes.

    Each document becomes a scenario, see `raftchaos scenario`; one with a `schedule` is scheduled. Applying it again
    changes nothing, so a CI job can apply it after each commit.

    \b
    Examples:
      raftchaos apply experiments --dry-run
      raftchaos apply experiments --prune
    """
    documents = read_documents([folder])
    chosen = standing(documents)
    changes = ask(peers, lambda client: _changes(client, chosen, documents, prune))
    if changes and not dry_run:
        ask(peers, lambda client: _apply(client, changes, chosen, documents))
    lines = [line for one in changes for line in (_title(one, dry_run), *map(plain, one.diff))]
    show(output, {"changes": changes, "applied": not dry_run}, "\n".join(lines or ["nothing changes"]))


def _title(change: Change, dry_run: bool) -> str:
    what = "scenario and schedule" if change.scheduled else "scenario"
    return f"{what} {plain(change.name)}: {'would be ' if dry_run else ''}{change.what}"


async def _changes(
    client: Client, chosen: Sequence[Document], documents: Sequence[Document], prune: bool
) -> list[Change]:
    """What is different in the cluster, by name."""
    known = {one.name for one in await client.scenarios()}
    schedules = {one.name: one.digest for one in await client.schedules()}
    found = []
    for one in sorted(chosen, key=lambda document: document.name):
        used = scenarios_of(one, documents) if one.kind == "ChaosOrchestration" else []
        digest = _digest(one, used)
        before = (await client.scenario(one.name)).documents if one.name in known else ()
        diff = _diff(one.name, before, [one.written, *used])
        if diff or schedules.get(one.name, "") != digest:
            what = "changed" if one.name in known or one.name in schedules else "added"
            found.append(Change(one.name, what, bool(digest) or one.name in schedules, diff))
    if prune:
        gone = known - {one.name for one in chosen}  # other schedules are of `raftchaos run`, or of Kubernetes
        found += [Change(name, "deleted", name in schedules, ()) for name in sorted(gone)]
    return found


def _digest(document: Document, scenarios: Sequence[Any]) -> str:
    """Of the schedule of a document, as the cluster tells it; empty if it has none."""
    from raftchaos.model.loading import parse_schedule, parse_submission

    said = parse_schedule(document.written) if document.kind == "ChaosOrchestration" else None
    return "" if said is None else said.of(parse_submission(document.written, document.name, scenarios)).digest


def _diff(name: str, before: Sequence[Any], after: Sequence[Any]) -> tuple[str, ...]:
    old, new = (as_yaml(documents).splitlines() if documents else [] for documents in (before, after))
    return tuple(difflib.unified_diff(old, new, f"cluster/{name}", f"files/{name}", lineterm=""))


async def _apply(
    client: Client, changes: Sequence[Change], chosen: Sequence[Document], documents: Sequence[Document]
) -> None:
    wanted = {one.name: one for one in chosen}
    scheduled = {one.name for one in await client.schedules()}
    for change in changes:
        document = wanted.get(change.name)
        if document is not None:
            await push_all(client, [document], documents)
        if document is not None and document.data["spec"].get("schedule") is not None:
            await client.save_schedule(document.written, scenarios=scenarios_of(document, documents))
        elif change.name in scheduled:
            await client.delete_schedule(change.name)
        if document is None:  # last: an interrupted command finds it the next time
            await client.delete_scenario(change.name)
