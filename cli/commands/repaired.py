"""`raftchaos repaired`: declare that a service which an experiment has left broken works again."""

import click

from raftchaos.cli.options import scoped_client_options
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.views.output import escape, show


@click.command("repaired")
@click.argument("service", metavar="SERVICE")
@scoped_client_options
def command(service: str, peers: str, output: str) -> None:
    """Declare that SERVICE, which an experiment has left broken, works again.

    That ends its alert and its line in `raftchaos status`, and runs no experiment.
    Traffic that a restart did not bring back is expected of it again.

    \b
    Example:
      raftchaos repaired shop
    """
    call_peer(peers, lambda client: client.declare_repaired(service))
    show(output, {"repaired": service}, f"{escape(service)} no longer counts as broken")
