"""Relays a program's connections to other machines unchanged, in order to see what it sends there."""

import asyncio
import contextlib
import os
import re
import socket
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from raftchaos.capture import policy
from raftchaos.capture.addresses import split_address
from raftchaos.capture.containers import find_container_port
from raftchaos.capture.hosts import RESOLVE_TIMEOUT_SECONDS, HostPattern, Prober, Reachability, look_up
from raftchaos.capture.https import find_forward_proxies
from raftchaos.capture.listeners import Listener, ListenerTable, is_local_host
from raftchaos.capture.messages import Route
from raftchaos.capture.name_relay import DestinationListeners, connect_to
from raftchaos.capture.owners import Ownership, find_ownership
from raftchaos.capture.traffic import Sender, Traffic, TrafficKind
from raftchaos.capture.traffic_reader import Sent, TrafficReader
from raftchaos.capture.untouched import OVERRIDABLE_REASONS, UntouchedReason
from raftchaos.common.network.address import is_host, is_ip_address, is_wildcard_domain, unix_socket_name
from raftchaos.proxy.tls.sni import PassthroughRelay

_MAX_CACHED_DESTINATIONS: Final = 1024
_MAX_SETTING_NAMES: Final = 20
"""The number of names in a program's settings that are looked up."""
_URL_HOST: Final = re.compile(r"://(?:\S*@)?([\w.-]+)")
_HOST_SETTING: Final = re.compile(r"[\w-]*(?:HOST|HOSTNAME|SERVER|ADDR|MAIL|SMTP)=([\w.-]+)(?::\d+)?", re.IGNORECASE)
"""A variable or an option that holds a host. Any other value may be a secret, which must not go to a name server."""
_BYPASS_REASONS: Final = frozenset(
    {UntouchedReason.NOT_CAPTURABLE, UntouchedReason.OTHER_NAMESPACE, UntouchedReason.NO_PROXY}
)
"""The reasons for which the supervisor lets a connection pass, whatever its route."""


class TrafficRelay:
    """The way of the service, or of the flows, to the destinations that may be on other machines and get no faults.

    Args:
        allowed: The destinations that the user has named. The caller may add further ones.
        admit: Returns whether some data may pass. If not, the connection is reset.
    """

    def __init__(self, sender: Sender, allowed: Sequence[HostPattern], admit: Callable[[Traffic], bool]) -> None:
        self.settings: list[str] = [f"{name}={value}" for name, value in os.environ.items()]
        """The program's arguments and its variables as `NAME=VALUE`, which may contain the name of a destination."""
        self.look_up: Callable[[str], Awaitable[Collection[str]]] = look_up
        """Returns the IP addresses that the program gets for a name."""
        self._sender = sender
        self._allowed = allowed
        self._admit = admit
        self._listeners = DestinationListeners()
        self._relay = PassthroughRelay()
        self._prober = Prober()
        self._accepting: set[str] = set()
        """The destinations that have accepted a test connection. Some servers ban a client after many of those."""
        self._names: dict[str, str] = {}
        """The host at each address, for the data that names none."""
        self._elsewhere: dict[tuple[str, Listener | None], bool] = {}

    async def close(self) -> None:
        """End all connections."""
        await self._listeners.close()
        await self._prober.close()

    # ---- Routes

    async def is_elsewhere(self, address: str) -> bool:
        """Return whether an `IP:PORT` may lead to another machine, judged by the policy for a command's connections."""
        host, port = split_address(address)
        is_local = is_local_host(host)
        with contextlib.closing(ListenerTable()) as listeners:
            listener = listeners.find(address) if is_local else None
        if (is_elsewhere := self._elsewhere.get((address, listener))) is not None:
            return is_elsewhere
        ownership = Ownership() if listener is None else await asyncio.to_thread(find_ownership, address, listener)
        destination = policy.Destination(
            host,
            port,
            is_local=is_local,
            has_listener=listener is not None,
            owner=ownership.owner,
            possible_owners=ownership.possible_owners,
        )
        if policy.may_be_container(destination):
            destination = replace(destination, container=await asyncio.to_thread(find_container_port, address))
        forward_proxies = [pattern.host for pattern in find_forward_proxies(os.environ) if pattern.port == port]
        is_elsewhere = policy.decide(destination) in OVERRIDABLE_REASONS
        is_elsewhere = is_elsewhere or await self._first_name_of(host, forward_proxies) is not None
        if len(self._elsewhere) >= _MAX_CACHED_DESTINATIONS:
            self._elsewhere.clear()
        self._elsewhere[address, listener] = is_elsewhere
        return is_elsewhere

    async def route(self, address: str, reason: UntouchedReason | None = None) -> Route:
        """Return the route to a destination that may be elsewhere. The supervisor reports each use with `reason`."""
        if unix_socket_name(address) is not None:
            return Route(reason=reason, is_refused=not await self._admit_unread(address))
        if address not in self._accepting:
            if await self._prober.check(address) is not Reachability.ACCEPTS:
                if not self._prober.has_result(address):
                    return Route(*self.listen_for(address), reason=reason)
                # The relay would accept in any case. Left to the kernel, the call could meet a host that accepts now.
                return Route(reason=reason, is_refused=True)
            if len(self._accepting) >= _MAX_CACHED_DESTINATIONS:
                self._accepting.clear()
            self._accepting.add(address)
        return Route(*self.listen_for(address), reason=reason, is_reusable=True)

    def listen_for(self, address: str, upstream: str | None = None) -> tuple[str, str]:
        """Return the addresses that stand in for a destination, which is reached at `upstream` if that is given."""
        return self._listeners.listen_for(address, partial(self._serve, address, upstream or address))

    def record_untouched(self, destination: str, reason: UntouchedReason) -> None:
        """Take the supervisor's report of a connection, which may have gone to another machine past the relay."""
        host, _, port = destination.rpartition(":")
        host = host.strip("[]")
        if reason in _BYPASS_REASONS and is_ip_address(host):
            facts = policy.Destination(host, int(port), is_local=is_local_host(host))
            if policy.decide(facts) is UntouchedReason.REMOTE:
                self._note_unread(destination)

    # ---- Data

    async def _serve(self, address: str, upstream: str, client: socket.socket) -> None:
        reader = TrafficReader()

        async def inspect(data: bytes) -> None:
            for sent in reader.feed(data):
                if not self._admit(await self._describe(address, sent)):
                    raise PermissionError(f"traffic to {address} is not allowed")

        if (relay := self._relay.relay(client, partial(connect_to, upstream), inspect)) is not None:
            await relay

    def _note_unread(self, address: str) -> None:
        self._listeners.start_task(self._admit_unread(address))

    async def _admit_unread(self, address: str) -> bool:
        return self._admit(await self._describe(address, Sent(TrafficKind.UNREAD)))

    async def _describe(self, address: str, sent: Sent) -> Traffic:
        create = partial(Traffic, kind=sent.kind, sender=self._sender, address=address)
        if unix_socket_name(address) is not None:
            return create(host=address, port=None)
        ip_address, port = split_address(address)
        if sent.host is not None and (sent.port is not None or not is_ip_address(sent.host)):
            return create(host=sent.host, port=sent.port or port)
        if address not in self._names:
            names = [pattern.host for pattern in self._allowed if pattern.port in (None, port)]
            if len(self._names) >= _MAX_CACHED_DESTINATIONS:
                self._names.clear()
            self._names[address] = await self._first_name_of(ip_address, names) or ip_address
        return create(host=self._names[address], port=port)

    # ---- Names

    async def with_name(self, traffic: Traffic) -> Traffic:
        """Replace an IP address by a name that resolves to it: one in the settings, or else that of reverse DNS."""
        if traffic.port is None or traffic.destination != traffic.address:
            return traffic
        names = [name for setting in self.settings for name in _URL_HOST.findall(setting)]
        names += [match[1] for match in map(_HOST_SETTING.fullmatch, self.settings) if match]
        name = await self._first_name_of(traffic.host, list(dict.fromkeys(names))[:_MAX_SETTING_NAMES])
        name = name or await self._first_name_of(traffic.host, await _reverse_names(traffic.host))
        self._names[traffic.address] = (name or traffic.host).lower()
        return replace(traffic, host=self._names[traffic.address])

    async def _first_name_of(self, ip_address: str, names: Iterable[str]) -> str | None:
        names = [name for name in names if is_host(name) and not is_wildcard_domain(name)]
        if ip_address in names:
            return ip_address
        results = await asyncio.gather(*map(self.look_up, names))
        return next((name for name, addresses in zip(names, results, strict=True) if ip_address in addresses), None)


async def _reverse_names(ip_address: str) -> list[str]:
    try:
        async with asyncio.timeout(RESOLVE_TIMEOUT_SECONDS):
            name, _ = await asyncio.get_running_loop().getnameinfo((ip_address, 0), socket.NI_NAMEREQD)
    except OSError:  # This includes the timeout.
        return []
    return [name]
