"""Checks that a peer can listen on a set of addresses, while its current sockets are still open.

An address that no current socket occupies is bound, and stays reserved until the caller closes the socket. One that a
current socket occupies cannot be bound before that socket is closed, so each reason for which that could fail is
checked separately. All functions block, because they resolve host names.
"""

import contextlib
import socket
from collections.abc import Collection, Iterable, Mapping, Sequence
from ipaddress import IPv4Address, IPv6Address, ip_address
from itertools import combinations
from typing import NamedTuple

import psutil

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.network.address import format_address
from raftchaos.node.proxies.proxy_config import ProxyConfig
from raftchaos.proxy.control.listening import reserve_address, resolve_listen_address


class ListenAddress(NamedTuple):
    """A resolved address. Port 0 stands for any free port."""

    host: IPv4Address | IPv6Address
    port: int

    @classmethod
    def resolve(cls, address: str) -> ListenAddress:
        """Resolve `HOST:PORT`. Raises `HostEnvironmentError`."""
        _, (host, port, *_) = resolve_listen_address(address)
        return cls(ip_address(host), port)

    def __str__(self) -> str:
        return format_address(str(self.host), self.port)

    def overlaps(self, other: ListenAddress) -> bool:
        """Return whether two sockets cannot listen on these addresses at the same time."""
        if self.port != other.port or self.port == 0:
            return False
        return self._includes(other) or other._includes(self)

    def _includes(self, other: ListenAddress) -> bool:
        if self.host.is_unspecified:  # `[::]` also accepts IPv4.
            return self.host.version == 6 or other.host.version == 4
        return self.host == other.host


class Listener(NamedTuple):
    """A socket that the peer will need."""

    owner: str
    """Its subject in a message, such as "the proxy cache". An owner with two entries moves from one to the other."""
    address: ListenAddress


def proxy_listeners(configs: Iterable[ProxyConfig], running: Mapping[str, str]) -> list[Listener]:
    """Return the sockets that proxies need. Raises `HostEnvironmentError` if a host cannot be resolved.

    Args:
        running: The addresses of the running proxies, by name. One that asks for any free port keeps its present one.
    """
    listeners = []
    for config in configs:
        for name, listen in {config.name: config.listen, **config.server_proxies}.items():
            address = ListenAddress.resolve(listen)
            if address.port == 0 and name in running:
                running_address = ListenAddress.resolve(running[name])
                if running_address.host == address.host:
                    address = running_address
            listeners.append(Listener(f"the proxy {name}", address))
    return listeners


def reserve_ports(listeners: Sequence[Listener], own_addresses: Collection[ListenAddress]) -> list[socket.socket]:
    """Check that all listeners can be opened, and return sockets that reserve the addresses that are free now.

    Args:
        own_addresses: The addresses of the sockets that the peer has now, and will close or reuse.

    Raises:
        HostEnvironmentError: If two listeners overlap, or an address cannot be bound.
    """
    for first, second in combinations(listeners, 2):
        if first.owner != second.owner and first.address.overlaps(second.address):
            raise HostEnvironmentError(
                f"{first.owner} ({first.address}) and {second.owner} ({second.address}) cannot share a port",
                hint="give each its own port",
            )
    reservations: dict[ListenAddress, socket.socket] = {}
    with contextlib.ExitStack() as cleanup:
        for owner, address in listeners:
            occupied_addresses = [*own_addresses, *reservations]
            if address in occupied_addresses:
                continue
            try:
                if address.port == 0 or any(map(address.overlaps, occupied_addresses)):
                    _check_without_binding(address, own_addresses)
                else:
                    reservations[address] = cleanup.enter_context(reserve_address(str(address)))
            except HostEnvironmentError as error:
                reason = error.details.get("reason", error.message)
                raise HostEnvironmentError(f"{owner} cannot listen on {address}: {reason}", hint=error.hint) from error
        cleanup.pop_all()
    return list(reservations.values())


def _check_without_binding(address: ListenAddress, own_addresses: Collection[ListenAddress]) -> None:
    """Raise `HostEnvironmentError` if the host is not this machine, or if another program has a part of the address."""
    reserve_address(str(address._replace(port=0))).close()
    if address.port == 0 or not address.host.is_unspecified:
        return
    for other_address in _listening_addresses():
        if address.overlaps(other_address) and other_address not in own_addresses:
            raise HostEnvironmentError(
                f"another program listens on {other_address}",
                hint=f"choose another port, or stop that program; to find it: `ss -ltnp sport = :{address.port}`",
            )


def _listening_addresses() -> list[ListenAddress]:
    try:
        connections = psutil.net_connections("tcp")
    except psutil.AccessDenied:  # This happens on macOS, where a wildcard and a single host may share a port anyway.
        return []
    addresses = []
    for connection in connections:
        if connection.status == psutil.CONN_LISTEN and connection.laddr:
            host = ip_address(connection.laddr.ip)
            if isinstance(host, IPv6Address) and host.ipv4_mapped:  # Java listens on such addresses.
                host = host.ipv4_mapped
            addresses.append(ListenAddress(host, connection.laddr.port))
    return addresses
