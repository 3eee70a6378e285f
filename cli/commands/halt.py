"""`raftchaos halt`: the emergency stop, which reverts every fault at once.

A halt is sent directly to all reachable peers. If the cluster has a quorum, the halt is also written to the replicated
Raft log.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from raftchaos.cli import AUTO_PEER
from raftchaos.cli.connection import call_peer
from raftchaos.cli.options import client_options, is_peer_named
from raftchaos.cli.views.output import escape, print_note, show
from raftchaos.errors import RaftchaosError, Unreachable
from raftchaos.hints import RunCommand

if TYPE_CHECKING:
    from raftchaos.identity.unix_socket import LocalPeer
    from raftchaos.model.api.cluster import HaltResponse


@click.command("halt")
@click.option("--reason", default="", help="The reason; shown to all users.")
@client_options
def command(reason: str, peers: str, output: str) -> None:
    """Revert every fault at once and start nothing more, until `raftchaos resume`.

    Works without a quorum too: the contacted peer reverts its own faults and notifies all peers that it reaches. If the
    network is split, name several peers with --peer.

    \b
    Example:
      raftchaos halt --reason "customers complain"
    """
    from raftchaos.identity.unix_socket import local_peers

    running_peers = [] if is_peer_named(peers) else local_peers()
    addresses = [peer.address for peer in running_peers]
    try:
        response = (
            _halt_peer_and_scans(running_peers, reason)
            if addresses
            else call_peer(peers, lambda client: client.halt(reason))
        )
    except Unreachable as error:
        hint_text = f"{error.hint}; to revert the faults of a machine without its peer"
        error.hint = RunCommand(hint_text, "raftchaos fault revert --all")
        raise
    notified_peers = ", ".join(response.notified_peers)
    log_status = (
        "the halt is in the log, so every peer obeys it"
        if response.committed
        else "[yellow]there is no quorum: the halt will be logged as soon as the quorum is back[/]"
    )
    headline = "halted: every fault is reverted, and nothing starts until `raftchaos resume`"
    show(output, response, headline, f"{escape(response.id)} was sent to {escape(notified_peers)}; {log_status}")
    if len(addresses) > 1:
        print_note(f"note: you run peers at {', '.join(addresses)}; halt those of other clusters with --peer")


def _halt_peer_and_scans(running_peers: list[LocalPeer], reason: str) -> HaltResponse:
    """Halt the user's peer, and also those of all scans, whose addresses the user has not chosen and may not know."""
    from raftchaos.cli.contexts import local_address

    address = None
    try:
        address = local_address()
        return _halt_local_peer(address, reason)
    finally:  # The scans must stop even if the choice of the peer is ambiguous, or its halt fails.
        for peer in running_peers:
            if peer.is_temporary and peer.address != address:
                try:
                    _halt_as_local_user(peer.address, reason)
                except RaftchaosError as error:
                    print_note(f"warning: could not halt the scan at {peer.address}: {error.message}")
                else:
                    print_note(f"note: halted the scan at {peer.address}")


def _halt_local_peer(address: str, reason: str) -> HaltResponse:
    """Halt the cluster of the user's running peer, even if a login or a token is unusable: its socket needs neither."""
    from raftchaos.cli.contexts import credentials_for, read_contexts

    try:
        for login in read_contexts().values():
            if address not in login.peers:
                print_note(f"note: halting your peer at {address}; for your login, add --peer {','.join(login.peers)}")
        _, credentials = credentials_for(AUTO_PEER)
        if credentials is not None:  # A login names the user in the log, and may reach further peers.
            return call_peer(AUTO_PEER, lambda client: client.halt(reason))
    except RaftchaosError as error:
        print_note(f"note: {error.message}; halting as the local user instead")
    return _halt_as_local_user(address, reason)


def _halt_as_local_user(address: str, reason: str) -> HaltResponse:
    import asyncio

    from raftchaos.client import Client

    async def halt() -> HaltResponse:
        async with Client(address) as client:
            return await client.halt(reason)

    return asyncio.run(halt())
