"""`raftchaos discover`: which services run on the nodes, and which of them calls which."""

import socket
import sys

import click

from raftchaos.cli.options import chosen_namespace, scoped_client_options
from raftchaos.cli.peers.connection import call_peer, kubernetes_failure, select_cluster
from raftchaos.cli.views.output import print_note, sanitize, show
from raftchaos.cli.views.service_map import service_map_view
from raftchaos.common.errors import Unreachable
from raftchaos.common.network.address import AUTO_PEER
from raftchaos.faults.results.service_map import DEFAULT_WATCH_SECONDS, MAX_WATCH_SECONDS, ServiceMap
lazy from raftchaos.common.identity.unix_socket import find_socket
lazy from raftchaos.faults.discovery.join import join_inventories
lazy from raftchaos.faults.discovery.watch import watch_node


@click.command("discover")
@click.option(
    "--seconds",
    type=click.IntRange(0, MAX_WATCH_SECONDS),
    default=DEFAULT_WATCH_SECONDS,
    show_default=True,
    help="How long to watch for new connections.",
)
@scoped_client_options
def command(seconds: int, peers: str, output: str) -> None:
    """Show the services of all nodes, and which of them calls which.

    Every peer watches the TCP connections of its host, containers and pods. It changes nothing, and reads only DNS
    responses and whether a response begins as HTTP. Without a peer or a login, this shows the services of this machine.

    \b
    Examples:
      raftchaos discover --seconds 60
      raftchaos discover -n shop
    """
    if sys.stderr.isatty():
        print_note(f"Watching connections for {seconds} s ...")
    try:
        service_map = call_peer(peers, lambda client: client.discover(seconds))
    except Unreachable:
        if chosen_namespace() is not None or not _has_no_cluster(peers):
            raise
        if failure := kubernetes_failure(peers):
            print_note(sanitize(f"note: {failure.message} ({failure.hint})"))
        print_note("No peer is running here, so this shows only this machine. For a cluster, use `raftchaos login`.")
        service_map = _discover_this_machine(seconds)
    show(output, service_map, *service_map_view(service_map))


def _has_no_cluster(peers: str) -> bool:
    """Return whether the user has named no peer, runs none, and has no token or login for one."""
    addresses, credentials = select_cluster(peers)
    return peers == AUTO_PEER and credentials is None and find_socket(addresses[0]) is None


def _discover_this_machine(seconds: int) -> ServiceMap:
    return join_inventories({socket.gethostname(): watch_node(seconds)})
