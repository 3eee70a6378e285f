"""Tries the addresses of `--join` in turn, until a peer of the cluster answers."""

import asyncio
import logging
import socket
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from raftchaos.common.errors import Busy, NoQuorum, OutcomeUnknown, RaftchaosError, Refused, Unreachable
from raftchaos.common.identity.joining import OtherCluster
from raftchaos.common.network.address import format_address, parse_address

_LOOKUP_TIMEOUT_SECONDS: Final = 10.0  # Leaves the resolver time to ask its second name server.
_MAX_LISTED_FAILURES: Final = 5

LOGGER = logging.getLogger(__name__)


async def ask_in_turn[T](addresses: Sequence[str], ask: Callable[[str], Awaitable[T]], *, resolve: bool) -> T:
    """Call `ask` with one address after another, and return the first response.

    An error that every peer of the cluster would repeat, such as an expired token, is raised at once.

    Args:
        resolve: Whether a name stands for each of its IP addresses.

    Raises:
        Unreachable: If no address led to the cluster. If one did, the cluster's first error is raised instead.
    """
    failures: list[RaftchaosError] = []
    for given_address in addresses:
        try:
            candidates = await resolve_all(given_address) if resolve else [given_address]
        except Unreachable as error:
            failures.append(error)
            continue
        for address in candidates:
            try:
                return await ask(address)
            except (Unreachable, Refused, NoQuorum, Busy, OutcomeUnknown) as error:
                LOGGER.debug("could not join through %s: %s", address, error)
                failures.append(error)
    raise _summarize(failures)


async def resolve_all(address: str) -> list[str]:
    """Return `IP:PORT` for each IP address of the host in `address`. Raises `Unreachable` if the lookup fails."""
    host, port = parse_address(address, what="--join")
    try:
        async with asyncio.timeout(_LOOKUP_TIMEOUT_SECONDS):
            records = await asyncio.get_running_loop().getaddrinfo(host.encode(), port, type=socket.SOCK_STREAM)
    except OSError as error:
        raise Unreachable(
            f"could not resolve {host}: {error.strerror or 'no response in time'}",
            hint="--join takes the API address of a live peer",
        ) from error
    if ":" in host:  # An IPv6 address keeps its zone, which the lookup leaves out.
        return [address]
    return list(dict.fromkeys(format_address(str(socket_address[0]), port) for *_, socket_address in records))


def _summarize(failures: Sequence[RaftchaosError]) -> RaftchaosError:
    """Return the error that tells the user most: the cluster's own answer, or else what happened at each address."""
    for failure in failures:
        if not isinstance(failure, Unreachable | OtherCluster):
            return failure
    if len(failures) == 1:
        return failures[0]
    reasons = "; ".join(failure.message for failure in failures[:_MAX_LISTED_FAILURES])
    return Unreachable(
        f"none of {len(failures)} addresses led to a peer of the cluster: {reasons}",
        hint="--join takes the API addresses of live peers",
    )
