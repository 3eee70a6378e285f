"""Resolves the host names in a fault's parameters, both before the fault is injected and while it is active."""

import asyncio
import ipaddress
import logging
import socket
from collections.abc import Awaitable, Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Any, Final

from raftchaos.common import limits
from raftchaos.common.errors import NotFound, RaftchaosError
from raftchaos.faults.parameters.network_parameters import parse_network
from raftchaos.faults.rules.ruleset import Network

HOST_LOOKUP_TIMEOUT: Final = 1.0
"""The time to resolve one host name. INJECT_TIMEOUT bounds the whole injection."""
_MAX_ADDRESSES: Final = 1_000  # The most addresses that a `HostWatcher` accumulates for one fault.
_REFRESH_INTERVAL_SECONDS: Final = 5.0

log = logging.getLogger(__name__)
_RESOLVER_POOL: Final = ThreadPoolExecutor(limits.MAX_TARGET_LOOKUPS, "names")


def split_hosts(hosts: Iterable[str]) -> tuple[list[Network], list[str]]:
    """Split hosts into IP networks (including single addresses) and host names."""
    networks: list[Network] = []
    names: list[str] = []
    for host in hosts:
        network = parse_network(host)
        if network is None:
            names.append(host)
        else:
            networks.append(network)
    return networks, names


async def resolve_name(name: str) -> list[Network]:
    """Return all current addresses of a host name. Raises `NotFound` if it has none or the lookup times out."""
    loop = asyncio.get_running_loop()
    try:
        async with asyncio.timeout(HOST_LOOKUP_TIMEOUT):
            address_infos = await loop.getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except (OSError, TimeoutError) as error:
        raise _resolution_error(name, error) from None
    return _to_networks(address_infos)


def resolve_names_blocking(names: Iterable[str]) -> list[Network]:
    """Return the addresses of all names, blocking the calling thread. Raises `NotFound`.

    The system's resolver can take half a minute to give up. The lookups therefore run in a thread pool, which lets this
    function stop waiting sooner.
    """
    lookups = [(name, _RESOLVER_POOL.submit(socket.getaddrinfo, name, None, type=socket.SOCK_STREAM)) for name in names]
    networks: list[Network] = []
    try:
        for name, lookup in lookups:
            try:
                networks += _to_networks(lookup.result(HOST_LOOKUP_TIMEOUT))
            except (OSError, TimeoutError) as error:
                raise _resolution_error(name, error) from None
    finally:  # Cancel the lookups that are still queued, so that they do not delay other callers.
        for _, lookup in lookups:
            lookup.cancel()
    return networks


def resolve_endpoints_blocking(
    endpoints: Sequence[tuple[str, int]],
) -> list[tuple[ipaddress.IPv4Address | ipaddress.IPv6Address, int]]:
    """Do what `resolve_endpoints` does, blocking the calling thread for at most `HOST_LOOKUP_TIMEOUT`."""
    addresses_by_name = resolve_each_blocking(name for name, _ in endpoints)
    return [(address, port) for name, port in endpoints for address in addresses_by_name.get(name, ())]


def resolve_each_blocking(names: Iterable[str]) -> dict[str, list[ipaddress.IPv4Address | ipaddress.IPv6Address]]:
    """Return the addresses of each host that can be resolved, blocking for at most `HOST_LOOKUP_TIMEOUT` in all."""
    addresses_by_name = {}
    lookups = {}
    for name in set(names):
        try:
            addresses_by_name[name] = [ipaddress.ip_address(name.partition("%")[0])]
        except ValueError:
            lookups[name] = _RESOLVER_POOL.submit(socket.getaddrinfo, name, None, type=socket.SOCK_STREAM)
    finished, unfinished = wait(lookups.values(), HOST_LOOKUP_TIMEOUT)
    for lookup in unfinished:
        lookup.cancel()
    for name, lookup in lookups.items():
        if lookup in finished and lookup.exception() is None:
            addresses_by_name[name] = [network.network_address for network in _to_networks(lookup.result())]
    return addresses_by_name


def _to_networks(address_infos: Iterable[tuple[Any, ...]]) -> list[Network]:
    # An IPv6 address may end with a zone, as in `fe80::1%eth0`.
    return [ipaddress.ip_network(str(address).partition("%")[0]) for *_, (address, *_) in address_infos]


def _resolution_error(name: str, error: Exception) -> NotFound:
    return NotFound(
        f"the host name {name} cannot be resolved: {str(error) or 'the lookup timed out'}",
        hint="use an IP address instead, or make sure that this node can resolve the name",
    )


async def resolve_names(names: Sequence[str]) -> list[Network]:
    """Return the distinct addresses of all names. Raises `NotFound` if a name has none."""
    results = await asyncio.gather(*(resolve_name(name) for name in names))
    return list(dict.fromkeys(address for addresses in results for address in addresses))


async def resolve_endpoints(
    endpoints: Sequence[tuple[str, int]],
) -> list[tuple[ipaddress.IPv4Address | ipaddress.IPv6Address, int]]:
    """Resolve (name, port) pairs to (address, port) pairs, skipping names that cannot be resolved."""
    results = await asyncio.gather(*(resolve_name(name) for name, _ in endpoints), return_exceptions=True)
    return [
        (network.network_address, port)
        for (_, port), networks in zip(endpoints, results, strict=True)
        if isinstance(networks, list)
        for network in networks
    ]


class HostWatcher:
    """A background task that periodically resolves an active fault's host names.

    When new addresses appear, it calls `on_change` with the old and the new addresses. Old addresses are kept, because
    name servers rotate their answers and connections to old addresses stay open.
    """

    def __init__(
        self, names: Sequence[str], addresses: Iterable[Network], on_change: Callable[[list[Network]], Awaitable[None]]
    ) -> None:
        self._names = names
        self._addresses = dict.fromkeys(addresses)
        self._on_change = on_change
        self._task = asyncio.create_task(self._watch())

    async def stop(self) -> None:
        """Stop the task. No lookup starts after this method returns."""
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)

    async def _watch(self) -> None:
        while True:
            await asyncio.sleep(_REFRESH_INTERVAL_SECONDS)
            answers = await asyncio.gather(*map(resolve_name, self._names), return_exceptions=True)
            resolved = [address for answer in answers if isinstance(answer, list) for address in answer]
            new_addresses = [address for address in dict.fromkeys(resolved) if address not in self._addresses]
            if not new_addresses or len(self._addresses) + len(new_addresses) > _MAX_ADDRESSES:
                continue
            try:
                await self._on_change([*self._addresses, *new_addresses])
                self._addresses.update(dict.fromkeys(new_addresses))
            except RaftchaosError as error:  # The fault keeps its addresses, and the next round retries.
                log.warning("could not apply the new addresses of %s: %s", ", ".join(self._names), error)
