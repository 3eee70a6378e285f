"""`raftchaos node force-new-cluster`: a new cluster where the majority is lost."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from raftchaos.cli.options import output_option
from raftchaos.cli.output import plain, show
from raftchaos.errors import Refused
from raftchaos.files import absolute

if TYPE_CHECKING:
    from raftchaos.peer.disaster import Candidate


@click.command("force-new-cluster")
@click.option(
    "--data-dir",
    metavar="DIR",
    type=click.Path(path_type=Path),
    help="Data directory of the survivor; optional if this machine has only one.",
)
@click.option("--name", metavar="NAME", help="Name of the survivor, for the default of --data-dir.")
@click.option("--yes-i-understand", "sure", is_flag=True, help="Do not ask.")
@output_option
def command(data_dir: Path | None, name: str | None, sure: bool, output: str) -> None:
    """Create a new cluster from one survivor, when the majority of the voters is lost for good.

    Runs on the survivor's machine with its peer stopped, on the data directory. Choose the survivor with the highest
    `lastTerm` in `raftchaos status -o json`, and among equals the highest `lastIndex`. Copy its data directory first.
    The new cluster has a new id, so old members are refused. Empty their data directories before they start again, or
    they continue as the old cluster.

    \b
    Example:
      raftchaos node force-new-cluster --data-dir /var/lib/raftchaos
    """
    from raftchaos.config import data_dir_here, default_data_dir
    from raftchaos.peer.disaster import force_new_cluster, look

    folder = absolute(data_dir or (default_data_dir(name) if name else data_dir_here()))
    candidate = look(folder)
    if not sure:
        _ask_twice(candidate)
    cluster = force_new_cluster(folder)
    has = candidate.has
    told: dict[str, Any] = {
        "name": candidate.name,
        "dataDir": str(folder),
        "cluster": cluster,
        "was": {"cluster": has.cluster_id, "members": sorted(has.members)},
        "commitIndex": has.commit_index,
        "lastTerm": has.last_term,
        "lastIndex": has.last_index,
    }
    show(
        output,
        told,
        f"{plain(candidate.name)} is the only voter of the new cluster {cluster}, which begins with entry "
        f"{has.last_index + 1}",
        f"start it: raftchaos peer --name {plain(candidate.name)} --data-dir {plain(folder)}",
        "then remove the lost nodes, and let new peers join with empty data directories",
    )


def _ask_twice(candidate: Candidate) -> None:
    """Says what may be lost. Raises Refused unless a person agrees twice."""
    has = candidate.has
    name = candidate.name
    others = ", ".join(sorted(set(has.members) - {name})) or "nobody else"
    click.echo(f"{name} is a member of the cluster {has.cluster_id} with {others}.", err=True)
    click.echo(
        f"Its log ends with entry {has.last_index} of term {has.last_term}; it knows that those up to "
        f"{has.commit_index} are committed. Later ones are kept, although it is unknown whether they were. Whatever "
        "the others committed and this log lacks is lost for good, even if it was confirmed.",
        err=True,
    )
    try:
        sure = click.confirm("Are the others lost for good?", err=True) and name == click.prompt(
            f"Type the name of the survivor, {name}, to continue alone with it", err=True
        )
    except click.Abort:  # nobody is there to answer
        sure = False
    if not sure:
        raise Refused("nothing was changed", hint="--yes-i-understand does not ask")
