"""`force-new-cluster` recovers from the loss of a majority by creating a new cluster from one surviving node."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from raftchaos.cli.options import output_option
from raftchaos.cli.output import escape, show
from raftchaos.errors import Refused
from raftchaos.files import absolute_path

if TYPE_CHECKING:
    from raftchaos.peer.recovery import RecoveryCandidate


@click.command("force-new-cluster")
@click.option(
    "--data-dir",
    metavar="DIR",
    type=click.Path(path_type=Path),
    help="Data directory of the survivor; optional if this machine has only one.",
)
@click.option("--name", metavar="NAME", help="Name of the survivor, for the default of --data-dir.")
@click.option("--yes-i-understand", "confirmed", is_flag=True, help="Do not ask for confirmation.")
@output_option
def force_new_cluster_command(data_dir: Path | None, name: str | None, confirmed: bool, output: str) -> None:
    """Create a new cluster from one survivor, when the majority of the voters is lost for good.

    Runs on the survivor's machine with its peer stopped, on the data directory. Choose the survivor with the highest
    `lastTerm` in `raftchaos status -o json`, and among equals the highest `lastIndex`. Copy its data directory first.
    The new cluster has a new id, so old members are refused. Empty their data directories before they start again, or
    they continue as the old cluster.

    \b
    Example:
      raftchaos node force-new-cluster --data-dir /var/lib/raftchaos
    """
    from raftchaos.config import default_data_dir, find_local_data_dir
    from raftchaos.peer.recovery import force_new_cluster, inspect_directory

    folder = absolute_path(data_dir or (default_data_dir(name) if name else find_local_data_dir()))
    candidate = inspect_directory(folder)
    if not confirmed:
        _confirm_data_loss(candidate)
    cluster = force_new_cluster(folder)
    state = candidate.log_summary
    data: dict[str, Any] = {
        "name": candidate.name,
        "dataDir": str(folder),
        "cluster": cluster,
        "was": {"cluster": state.cluster_id, "members": sorted(state.members)},
        "commitIndex": state.commit_index,
        "lastTerm": state.last_term,
        "lastIndex": state.last_index,
    }
    show(
        output,
        data,
        f"{escape(candidate.name)} is the only voter of the new cluster {cluster}, which begins with entry "
        f"{state.last_index + 1}",
        f"start it: raftchaos peer --name {escape(candidate.name)} --data-dir {escape(folder)}",
        "then remove the lost nodes, and let new peers join with empty data directories",
    )


def _confirm_data_loss(candidate: RecoveryCandidate) -> None:
    """Explain what may be lost, and raise `Refused` unless the user confirms twice."""
    state = candidate.log_summary
    name = candidate.name
    other_members = ", ".join(sorted(set(state.members) - {name})) or "no other members"
    click.echo(f"{name} is a member of the cluster {state.cluster_id} with {other_members}.", err=True)
    click.echo(
        f"Its log ends with entry {state.last_index} of term {state.last_term}; it knows that those up to "
        f"{state.commit_index} are committed. Later ones are kept, although it is unknown whether they were. Whatever "
        "the others committed and this log lacks is lost for good, even if it was confirmed.",
        err=True,
    )
    try:
        confirmed = click.confirm("Are the others lost for good?", err=True) and name == click.prompt(
            f"Type the name of the survivor, {name}, to continue alone with it", err=True
        )
    except click.Abort:  # There is no user to answer.
        confirmed = False
    if not confirmed:
        raise Refused("nothing was changed", hint="--yes-i-understand skips the confirmation")
