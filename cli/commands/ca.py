"""`raftchaos ca`: the certificate authority of the cluster."""

import click

from raftchaos.cli.options import CommandGroup, client_options
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.views.output import escape, show


@click.group("ca", cls=CommandGroup)
def command() -> None:
    """Show and replace the certificate authority (CA) of the cluster.

    \b
    Example:
      raftchaos ca show
    """


@command.command("show")
@click.option("--pem", is_flag=True, help="Print only the certificates, such as for curl --cacert.")
@client_options
def show_authority(pem: bool, peers: str, output: str) -> None:
    """Show the trusted CAs, and which nodes have not switched to the newest CA yet.

    \b
    Example:
      raftchaos ca show --pem > ca.pem
    """
    response = call_peer(peers, lambda client: client.authority())
    if pem:
        click.echo("".join(authority.certificate for authority in response.authorities), nl=False)
        return
    lines = [
        f"{authority.fingerprint}  signs" if authority.is_signer else authority.fingerprint
        for authority in response.authorities
    ]
    lagging_nodes = response.pending_nodes
    lines += [f"[yellow]{escape(name)}[/] {escape(reason)}" for name, reason in lagging_nodes.items()]
    show(output, response, *(lines or ["this cluster has no CA of its own"]))


@command.command("rotate")
@client_options
def rotate(peers: str, output: str) -> None:
    """Replace the CA without downtime: peers trust both CAs, get new certificates, then drop the old CA.

    A node that is down delays the rotation until it comes back or is removed; `raftchaos ca show` lists such nodes.
    Afterwards, repeat `raftchaos dashboards export` for Prometheus, create new join tokens, and log in again on other
    machines.

    \b
    Example:
      raftchaos ca rotate
    """
    new_authority = call_peer(peers, lambda client: client.rotate_authority())
    show(
        output,
        new_authority,
        f"the CA {escape(new_authority.fingerprint)} takes over; `raftchaos ca show` shows the progress",
        "If Prometheus scrapes the peers, it needs the new CA: repeat your `raftchaos dashboards export`.",
    )
