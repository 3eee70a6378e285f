"""Discovery of a service's likely dependencies from the open TCP sockets of this machine.

*The service* is the user's program under test, and its *dependencies* are the servers that it connects to. A
*well-known service* is a kind of server, such as Redis, that can be recognized by its port or program name.
"""

from __future__ import annotations

import contextlib
import functools
import re
from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import psutil

from raftchaos.network.address import format_address, is_loopback, is_wildcard
from raftchaos.network.well_known_services import SERVICES_BY_PORT, service_for_server
from raftchaos.system import portability

MAX_SUGGESTIONS: Final = 9
"""The maximum number of dependencies to suggest. Users do not read a longer list."""
_FIRST_EPHEMERAL_PORT: Final = 32_768
"""The start of the range from which the kernel assigns client ports."""

_MIN_PROGRAM_NAME_LENGTH: Final = 4
"""The minimum length of a program name that is compared with the names of well-known services.

A shorter name could match by chance.
"""
# The ranks of suggested dependencies, most likely first.
_RANK_USED_BY_SERVICE: Final = 0
_RANK_WELL_KNOWN_IN_USE: Final = 1
_RANK_WELL_KNOWN_LISTENING: Final = 2
_RANK_UNKNOWN_CLIENT: Final = 3

TcpAddress = tuple[str, int]


class Socket(NamedTuple):
    """A TCP socket of this machine."""

    local: TcpAddress
    remote: TcpAddress | None
    """The remote address, or None for a listening socket."""
    pid: int | None
    """A process that holds the socket, or None if that process has ended or is hidden from this user."""

    @property
    def local_port(self) -> int:
        """The port of the local address."""
        _, port = self.local
        return port


@dataclass(frozen=True, slots=True)
class Dependency:
    """A server on which the service might depend."""

    address: str
    """The server's HOST:PORT."""
    service: str = ""
    """The well-known service that the server appears to provide, such as "Redis", or empty if unknown."""
    used_by: str = ""
    """The name of a process that is connected to the server, or empty if none is visible to this user."""
    used_by_service: bool = False
    """Whether the service itself is connected to the server."""


class _RankedDependency(NamedTuple):
    """A suggested dependency with its rank. A lower rank is more likely."""

    rank: int
    dependency: Dependency


def list_tcp_sockets() -> list[Socket]:
    """Return the TCP sockets in this process's network namespace, as far as the kernel reveals them."""
    unique_sockets: dict[Socket, None] = {}
    with contextlib.suppress(OSError, psutil.Error):
        for connection in portability.tcp_connections():
            if connection.local and (connection.remote or connection.status == psutil.CONN_LISTEN):
                remote = _normalize_address(connection.remote) if connection.remote else None
                unique_sockets[Socket(_normalize_address(connection.local), remote, connection.pid)] = None
    return list(unique_sockets)


def _normalize_address(address: tuple[str, int]) -> TcpAddress:
    """Convert an IPv4-mapped IPv6 address to plain IPv4."""
    host, port = address
    return re.sub(r"^::ffff:(?=\d+\.)", "", host, flags=re.IGNORECASE), port


def service_for_program(program: str) -> str:
    """Return the well-known service that a program provides, such as "Redis" for redis-server, or "" if unknown."""
    program_name = program.lower()
    if service := service_for_server([program_name]):
        return service
    matches = (
        service
        for service in SERVICES_BY_PORT.values()
        if program_name.startswith(service.lower()) or service.lower().startswith(program_name)
    )
    return next(matches, "") if len(program_name) >= _MIN_PROGRAM_NAME_LENGTH else ""


def service_at(host: str, port: int) -> str:
    """Guess the well-known service at an address from its port, or else from the local program that listens there.

    The result is empty if neither is recognized.
    """
    if port in SERVICES_BY_PORT or not _is_local_host(host):
        return SERVICES_BY_PORT.get(port, "")
    listeners = [
        tcp_socket for tcp_socket in list_tcp_sockets() if tcp_socket.remote is None and tcp_socket.local_port == port
    ]
    programs = find_socket_owners(listeners, service_port=0).names.values()
    return next(filter(None, map(service_for_program, programs)), "")


def rank_dependencies(
    tcp_sockets: Iterable[Socket],
    service_port: int,
    service_pids: Set[int],
    process_names: Mapping[int, str],
    raftchaos_pids: Set[int],
) -> list[Dependency]:
    """Return the likely dependencies of a service, most likely first.

    The servers to which the service is connected come first. Next are well-known servers, such as databases, that other
    processes use or that listen on this machine. These are included because the service might use them without having
    an open connection at the moment. Last are the servers whose client processes are hidden from this user.

    Args:
        service_port: The service's port on this machine, or 0 if it runs elsewhere.
        service_pids: The PIDs of the service's processes.
        process_names: The name of each process, by PID.
        raftchaos_pids: The PIDs of raftchaos processes. Their proxies are not suggested, because the real dependency is
            the server behind the proxy.
    """
    tcp_sockets = list(tcp_sockets)
    listeners = {tcp_socket.local_port: tcp_socket for tcp_socket in tcp_sockets if tcp_socket.remote is None}
    ranked: dict[TcpAddress, _RankedDependency] = {}

    def identify(server: TcpAddress) -> str:
        """Return the kind of a well-known server, or an empty string."""
        _, port = server
        listener = _local_listener(server, listeners)
        program = process_names.get(listener.pid or 0, "") if listener is not None else ""
        return SERVICES_BY_PORT.get(port) or service_for_program(program)

    def suggest(server: TcpAddress, rank: int, client_pid: int | None = None) -> None:
        host, port = server
        key = ("", port) if _is_local_host(host) else server  # All local addresses count as the same host.
        if key not in ranked or rank < ranked[key].rank:
            address = format_address("127.0.0.1" if is_wildcard(host) else host, port)
            client_name = process_names.get(client_pid, "") if client_pid is not None else ""
            dependency = Dependency(address, identify(server), client_name, rank == _RANK_USED_BY_SERVICE)
            ranked[key] = _RankedDependency(rank, dependency)

    for tcp_socket in tcp_sockets:
        server = tcp_socket.remote or tcp_socket.local
        host, port = server
        listener = _local_listener(server, listeners)
        if (listener is not None and listener.pid in raftchaos_pids) or (_is_local_host(host) and port == service_port):
            continue  # The server is a raftchaos proxy or the service itself.
        if tcp_socket.remote is None:
            if identify(server):
                suggest(server, _RANK_WELL_KNOWN_LISTENING)
        elif tcp_socket.local_port in listeners or host.lower().startswith("fe80:"):
            continue  # The connection is inbound, or its link-local address is unusable without an interface.
        elif tcp_socket.pid in service_pids:
            suggest(server, _RANK_USED_BY_SERVICE, tcp_socket.pid)
        elif identify(server):
            suggest(server, _RANK_WELL_KNOWN_IN_USE, tcp_socket.pid)
        elif (
            tcp_socket.pid is None
            and port < _FIRST_EPHEMERAL_PORT
            and (listener is not None or not _is_local_host(host))
        ):
            suggest(server, _RANK_UNKNOWN_CLIENT)
    ordered = sorted(
        ranked.values(), key=lambda entry: (entry.rank, not entry.dependency.service, entry.dependency.address)
    )
    return [dependency for _, dependency in ordered][:MAX_SUGGESTIONS]


def _local_listener(server: TcpAddress, listeners: Mapping[int, Socket]) -> Socket | None:
    host, port = server
    return listeners.get(port) if _is_local_host(host) else None


# Cached because thousands of recently closed connections can have the same few hosts.
@functools.lru_cache(1024)
def _is_local_host(host: str) -> bool:
    return is_loopback(host) or is_wildcard(host)


class SocketOwners(NamedTuple):
    """The processes that hold a set of sockets."""

    names: dict[int, str]
    """The name of each process, by PID."""
    raftchaos_pids: set[int]
    service_pids: set[int]


def find_socket_owners(tcp_sockets: Iterable[Socket], service_port: int) -> SocketOwners:
    """Return the processes that hold the sockets, as far as they are visible to this user.

    Args:
        service_port: The service's port on this machine, or 0 if it runs elsewhere.
    """
    owners = SocketOwners({}, set(), set())
    tcp_sockets = list(tcp_sockets)
    for pid in {tcp_socket.pid for tcp_socket in tcp_sockets if tcp_socket.pid is not None}:
        with contextlib.suppress(psutil.Error):
            process = psutil.Process(pid)
            owners.names[pid] = process.name()
            if any(Path(argument).name.partition(".")[0] == "raftchaos" for argument in process.cmdline()[:6]):
                owners.raftchaos_pids.add(pid)
    service_listener_pids = {
        tcp_socket.pid
        for tcp_socket in tcp_sockets
        if tcp_socket.remote is None and tcp_socket.local_port == service_port and tcp_socket.pid is not None
    }
    for pid in service_listener_pids:
        # Include the child processes: a parent may hold the listening socket while its workers hold the connections.
        with contextlib.suppress(psutil.Error):
            owners.service_pids.update({pid, *(child.pid for child in psutil.Process(pid).children(recursive=True))})
    return owners
