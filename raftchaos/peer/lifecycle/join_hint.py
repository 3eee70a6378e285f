"""The startup message that a peer prints to its terminal if it is the only member of its cluster."""

import asyncio
import logging
import sys
from typing import Final

from raftchaos.api.interface import PeerServices
from raftchaos.common import limits
from raftchaos.common.errors import NoQuorum, OutcomeUnknown, Refused
from raftchaos.common.network.address import DEFAULT_API, is_loopback, parse_address
from raftchaos.node.config import PeerSettings, join_command
from raftchaos.node.joining.join import advertised_address

_RETRY_INTERVAL_SECONDS: Final = 0.2

LOGGER = logging.getLogger(__name__)


async def show_join_hint(services: PeerServices, settings: PeerSettings) -> None:
    """Show how other peers can join, if this peer is the only voter.

    A join token is a secret, so it is printed only to a terminal. Without a terminal, the command that creates a
    token is logged instead.
    """
    if list(services.status().quorum.voters) != [settings.name] or settings.kubernetes_auth:
        return
    if sys.stdout is None or not sys.stdout.isatty():
        LOGGER.info("to let others join, run `raftchaos token create --join` on this machine")
        return
    text = await startup_message(services, settings)
    sys.stdout.write(text)
    sys.stdout.flush()


async def startup_message(services: PeerServices, settings: PeerSettings) -> str:
    """Return the startup message, which normally shows the command with which other peers can join.

    That command contains a join token, so this function waits until the cluster is able to create one.

    If the peer's address is a loopback address, its user is unlikely to want a cluster. The message then lists the
    peer's proxies instead.
    """
    address = advertised_address(settings.listen, settings.advertise)
    if is_loopback(parse_address(address, what="the address of this peer")[0]):
        proxies = "".join(f"{name} \N{RIGHTWARDS ARROW} {listen}, " for name, listen, *_ in settings.proxies)
        peer_option = "" if address == DEFAULT_API else f" --peer {address}"
        return f"\nready: {proxies}console: `raftchaos console{peer_option}`\n"
    while True:
        try:
            join_token = await services.access.create_join_token(limits.JOIN_TOKEN_LIFETIME, single_use=False)
            break
        except NoQuorum, OutcomeUnknown, Refused:
            await asyncio.sleep(_RETRY_INTERVAL_SECONDS)
    return (
        "\nTo add a peer on another machine, whose name or address is HOST (the token is valid for an hour):\n\n"
        f"  {join_command(join_token.token, address)}\n\n"
        "On this machine you need no token. `raftchaos token create --join` creates another join token.\n"
    )
