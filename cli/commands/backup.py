"""`raftchaos backup`: save the state of the cluster to a file."""

from pathlib import Path

import click

from raftchaos.cli.options import client_options
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.views.output import escape, print_note, show
lazy from raftchaos.client.api_client import Client
lazy from raftchaos.peer.recovery.offline import write_backup


@click.command("backup")
@click.argument("file", metavar="FILE", type=click.Path(path_type=Path))
@click.option("--strong", is_flag=True, help="Wait for the leader's state instead of using the peer's local copy.")
@client_options
def command(file: Path, strong: bool, peers: str, output: str) -> None:
    """Save the state of the cluster (nodes, proxies, tasks, history and halts) to FILE, which must not exist yet.

    Without a quorum, the peer's local copy is saved, with a warning that it may be old. `raftchaos restore` creates a
    cluster from the file.

    \b
    Example:
      raftchaos backup cluster.backup --strong
    """

    async def request(client: Client) -> tuple[str, bytes]:
        stale_reason = "" if strong else (await client.status(other_nodes=False)).stale_reason
        return stale_reason, await client.backup(strong=strong)

    stale_reason, data = call_peer(peers, request, warn_if_stale=False)

    backup = write_backup(file, data)
    summary = {
        "file": str(file),
        "bytes": len(data),
        "cluster": backup.cluster,
        "peer": backup.peer,
        "release": backup.release,
        "index": backup.index,
        "wallMs": backup.wall_ms,
        "stale": bool(stale_reason),
    }
    show(
        output,
        summary,
        f"saved the state of {escape(backup.peer)} at index {backup.index} to {escape(file)}: {len(data)} bytes",
    )
    if stale_reason:
        print_note(f"warning: this copy may be old, and lack what the cluster has done since: {stale_reason}")
