"""`raftchaos cluster`: make this host found, join or leave a cluster, with the peer that systemd runs."""

import os
import sys
from collections.abc import Callable, Iterator
from typing import IO, Any

import click

from raftchaos.cli.options import CommandGroup, output_option
from raftchaos.cli.signals import exit_on_signal
from raftchaos.cli.views.output import escape, show
from raftchaos.common.errors import Unreachable, UsageError
lazy from raftchaos.common.identity.local_data_dirs import SERVICE_DATA_DIR
lazy from raftchaos.common.identity.tokens import parse_join_token
lazy from raftchaos.node.config import split_addresses
lazy from raftchaos.peer.start import JOIN_TOKEN_VARIABLE
lazy from raftchaos.peer.system_service import leaving
lazy from raftchaos.peer.system_service.enrolling import enroll
lazy from raftchaos.peer.system_service.leaving import Departure, Membership


@click.group("cluster", cls=CommandGroup)
def command() -> None:
    """Make this host found, join or leave a cluster, as a service of systemd.

    These commands are for root, on a host with the .deb or the .rpm. Further settings of the peer, which have the names
    of the options of `raftchaos peer`, go into /etc/raftchaos/peer.yaml, before or afterward. `raftchaos status` shows
    the cluster.
    """


def _peer_options(function: Callable[..., None]) -> Callable[..., None]:
    name = click.option("--name", metavar="NAME", help="Name of the peer; default: the name of this host.")
    advertise = click.option(
        "--advertise",
        metavar="HOST",
        help="Name or address at which other peers reach this host; default: its address on the route to them.",
    )
    label = click.option(
        "--label", metavar="KEY=VALUE", multiple=True, help="A label that experiments can select; repeatable."
    )
    return name(advertise(label(output_option(function))))


def _given(options: dict[str, Any]) -> dict[str, Any]:
    """Return the options that the user has given, as values for a configuration file."""
    return {key: list(value) if isinstance(value, tuple) else value for key, value in options.items() if value}


@command.command("create")
@_peer_options
def create(output: str, **options: Any) -> None:
    """Create a new cluster on this host: configure the service, start it, and wait until its peer is ready.

    The peer listens on all interfaces, at the ports 7480 and 7481. The cluster will have three voters; for five,
    run `raftchaos autopilot set --voters 5` afterward.

    \b
    Example:
      raftchaos cluster create --label zone=eu-1
    """
    with exit_on_signal():
        status = enroll(_given(options), token=None)
    show(
        output,
        status,
        escape(f"{status.name} has created the cluster {status.cluster}, and is reached at {status.api_address}"),
        "`raftchaos token create --join` prints the command for the other hosts",
    )


@command.command("join")
@click.argument("addresses", metavar="HOST:PORT...", nargs=-1, required=True)
@click.option(
    "--token-file",
    metavar="FILE",
    type=click.File(errors="replace"),
    help="File with the join token, or - for standard input; default: RAFTCHAOS_JOIN_TOKEN, or a prompt.",
)
@click.option("--observer", is_flag=True, help="Never make this peer a voter automatically.")
@_peer_options
def join(addresses: tuple[str, ...], token_file: IO[str] | None, output: str, **options: Any) -> None:
    """Join a cluster: configure the service, start it, and wait until its peer is ready.

    The API addresses of its peers are tried in turn, including each address of a name. `raftchaos token create --join`
    prints this command with a token, which is not stored. If the peer is not admitted, the service is stopped again.

    \b
    Example:
      raftchaos cluster join 10.0.0.1:7480 10.0.0.2:7480 --token-file /run/join-token
    """
    token = parse_join_token(_read_join_token(token_file))
    with exit_on_signal():
        status = enroll(_given({"join": split_addresses(addresses), **options}), token)
    summary = f"{status.name} is a member of the cluster {status.cluster}, and is reached at {status.api_address}"
    show(output, status, escape(summary))


def _read_join_token(file: IO[str] | None) -> str:
    """Return the text of the file or else of the variable, or ask at a terminal. Raises `UsageError`."""
    text = os.environ.pop(JOIN_TOKEN_VARIABLE, "")  # No child process inherits it.
    if file is not None:
        text = "" if file.isatty() else file.read()
    stream = file or sys.stdin
    if not text and stream is not None and stream.isatty():
        text = click.prompt("Join token (rcj1.…)", hide_input=True, err=True)
    if not text.strip():
        raise UsageError(
            f"found no join token in {JOIN_TOKEN_VARIABLE if file is None else file.name}",
            hint="run `raftchaos token create --join` on a host of the cluster; it prints the command to run here",
        )
    return text


@command.command("leave")
@click.option("--force", is_flag=True, help="Stop the peer and delete its data even if its node is not removed.")
@output_option
def leave(force: bool, output: str) -> int:
    """Revert the faults of this host, remove its node from the cluster, and stop and disable the service.

    This interrupts the node's runs, closes its proxies, and deletes the peer's data and keys. Removing the package
    runs this command. For a peer that you have started yourself, use `raftchaos node remove` instead.

    The data is kept if this is the only node, or if the cluster does not confirm the removal; in the latter case, the
    exit code is 3. If the cluster refuses, because it needs this voter, the peer keeps running. If a fault cannot be
    reverted, the exit code is 6, and nothing is deleted, even with --force.

    \b
    Example:
      raftchaos cluster leave
    """
    departure = leaving.leave(force=force)
    show(output, departure, *map(escape, _describe_departure(departure)))
    return Unreachable.spec.exit_code if departure.membership is leaving.Membership.UNCONFIRMED else 0


def _describe_departure(departure: Departure) -> Iterator[str]:
    node = departure.node or "NAME"
    yield "The service is neither running nor enabled, and none of its faults is active."
    match departure.membership:
        case Membership.NONE:
            yield f"The service was not a member of a cluster: {SERVICE_DATA_DIR} had no data of one."
            yield "A peer with another data directory is not affected; remove it with `raftchaos node remove NAME`."
        case Membership.REMOVED:
            yield f"{node} has left the cluster."
        case Membership.ONLY_NODE:
            yield f"{node} was the only node, so its cluster has stopped."
        case Membership.UNCONFIRMED:
            yield f"The cluster has not confirmed the removal of this node: {departure.problem}"
            yield f"If `raftchaos node list` on another host still shows it, run `raftchaos node remove {node}` there."
    if not departure.is_data_deleted:
        yield f"The peer's data and keys remain in {SERVICE_DATA_DIR}, until you purge the package or add --force."
    elif departure.membership is not Membership.NONE:
        yield "The peer's data and keys are deleted."
