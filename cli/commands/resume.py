"""`raftchaos resume`: lift a halt, which is the emergency stop that keeps experiments from starting."""

import click

from raftchaos.cli.options import client_options
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.views.output import escape, show
from raftchaos.cli.views.reverts import unconfirmed_exit_code, unconfirmed_parts


@click.command("resume")
@click.option("--halt", "halts", metavar="ID", multiple=True, help="Only the halt with this id; repeatable.")
@client_options
def command(halts: tuple[str, ...], peers: str, output: str) -> int:
    """Lift the halts, so that experiments can start again. Halted tasks do not continue.

    If the revert of an earlier fault is still not confirmed, the halts are lifted, but the exit code is 6.

    \b
    Example:
      raftchaos resume
    """
    response = call_peer(peers, lambda client: client.resume(list(halts) or None))
    lifted_halt_ids = response.lifted_halt_ids
    summary = f"lifted: {escape(', '.join(lifted_halt_ids))}" if lifted_halt_ids else "nothing was halted"
    show(output, response, summary, *unconfirmed_parts(response.unconfirmed_faults))
    return unconfirmed_exit_code(response.unconfirmed_faults)
