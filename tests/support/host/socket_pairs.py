"""TCP connections between two network namespaces, of which the test holds both ends."""

import contextlib
import ipaddress
import select
import socket
import struct
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

from raftchaos.faults.netstack import netns
from raftchaos.faults.netstack.sock_diag import Connection, Endpoint
from tests.support.host.network_namespaces import TwoHosts

SERVER_PORT: Final = 6000
_TIMEOUT_SECONDS: Final = 10
_SILENCE_SECONDS: Final = 0.5
"""Long enough for a retransmission."""


class SocketPair(NamedTuple):
    """The two ends of a connection."""

    client: socket.socket
    server: socket.socket

    @property
    def ends(self) -> Connection:
        """The connection as the client sees it."""
        addresses = (self.client.getsockname(), self.client.getpeername())
        return Connection(*(Endpoint(ipaddress.ip_address(host), port) for host, port, *_ in addresses))

    def abort_client(self) -> None:
        """Close the client's end with a reset, which frees its port at once."""
        self.client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.client.close()


class SocketPairs:
    """Opens connections from the host `here` to the host `there`, or to itself over loopback."""

    def __init__(self, hosts: TwoHosts) -> None:
        self._hosts = hosts
        self._listeners: dict[tuple[str, int], socket.socket] = {}
        self._sockets = contextlib.ExitStack()

    def connect(self, address: str, port: int = SERVER_PORT, *, local_port: int = 0) -> SocketPair:
        """Return a new connection. Raises `OSError`."""
        server_host = self._hosts.here if ipaddress.ip_address(address).is_loopback else self._hosts.there
        if (server_host, port) not in self._listeners:
            listen = partial(socket.create_server, ("::", port), family=socket.AF_INET6, dualstack_ipv6=True)
            listener = self._sockets.enter_context(netns.call_in(netns.named_namespace(server_host), listen))
            listener.settimeout(_TIMEOUT_SECONDS)
            self._listeners[server_host, port] = listener
        dial = partial(socket.create_connection, (address, port), _TIMEOUT_SECONDS, ("", local_port))
        client = self._sockets.enter_context(self.call_at_client(dial))
        server, _ = self._listeners[server_host, port].accept()
        server.settimeout(_TIMEOUT_SECONDS)
        return SocketPair(client, self._sockets.enter_context(server))

    def call_at_client[T](self, function: Callable[[], T]) -> T:
        """Call a function in the clients' namespace."""
        return netns.call_in(netns.named_namespace(self._hosts.here), function)

    def close(self) -> None:
        """Close all sockets."""
        self._sockets.close()


def is_working(pair: SocketPair) -> bool:
    """Return whether a byte arrives in each direction."""
    pair.client.send(b"?")
    pair.server.send(b"!")
    return (pair.server.recv(1), pair.client.recv(1)) == (b"?", b"!")


def is_silent(end: socket.socket) -> bool:
    """Return whether neither data nor an error arrives for a while."""
    return not _is_readable(end, _SILENCE_SECONDS)


def wait_for_error(end: socket.socket) -> type[OSError] | None:
    """Return the type of the error that the kernel reports to a reader, or None if it reports none."""
    if not _is_readable(end, _TIMEOUT_SECONDS):
        return None
    try:
        end.recv(1)
    except OSError as error:
        return type(error)
    return None


def _is_readable(end: socket.socket, timeout_seconds: float) -> bool:
    poller = select.poll()
    poller.register(end, select.POLLIN)
    return bool(poller.poll(timeout_seconds * 1000))
