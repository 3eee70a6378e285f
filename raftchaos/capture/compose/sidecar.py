"""The program of the sidecar. It needs Python 3.11 and the capability NET_ADMIN, and knows nothing of Docker.

Its standard input and output are a tunnel, through which the public coroutines of `Sidecar` are called. It exits when a
tunnel ends or its lease expires.
"""

from __future__ import annotations  # noqa: TID251 - this file also runs in Python 3.11

import asyncio
import contextlib
import hmac
import ipaddress
import resource
import socket
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from raftchaos.capture.compose.netfilter import LIVE_SET, UNTOUCHED_SETS, CaptureTable
from raftchaos.capture.compose.tunnel import Address, Tunnel, connect
from raftchaos.common.network.nat import (
    PROXY_SOCKET_MARK,
    Rule,
    accept,
    destination_before_nat,
    divert_to,
    lease_guard,
    new_connections,
    own_connections,
    record_in,
    to_network,
    to_port,
)

LEASE_SECONDS: Final = 10.0
"""An expired lease ends the scan, so it must outlast the pauses of a busy machine."""
SHORTCUT_SECONDS: Final = 1.0
"""The time for a connection from the same machine. Where containers have no route, each start waits this long."""
KERNEL_UNSUITABLE_EXIT_CODE: Final = 3
_CLOSED_PORT: Final = 4  # IANA has not assigned it.
_CONNECT_SECONDS: Final = 10.0
_CLOSED_POLL_SECONDS: Final = 0.1
_LISTEN_STATE: Final = "0A"


class Sidecar:
    """Diverts the connections of its network namespace into a tunnel, and dials those that come back."""

    def __init__(self) -> None:
        self._table = CaptureTable(LEASE_SECONDS)
        functions = (
            *(self.renew, self.ping, self.open_shortcut, self.capture, self.refuse),
            *(self.accepts, self.resolve, self.listening_ports, self.take_untouched),
        )
        self._functions = {function.__name__: function for function in functions}
        self._control = Tunnel(self._dial, self._functions, is_sidecar=True)
        self._data = self._control
        self._lease = asyncio.timeout(LEASE_SECONDS)
        self._port = 0
        self._capture_rules: list[Rule] = []
        self._refused: Sequence[Address] = ()
        self._closed: set[Address] = set()
        self._reported: set[tuple[str, int, int]] = set()

    async def serve(self) -> None:
        """Run until a tunnel ends. Raises TimeoutError if the lease expires."""
        self._port = await self._listen("127.0.0.1")
        with contextlib.suppress(OSError):  # Many containers have no IPv6.
            await self._listen("::1")
        try:
            async with self._lease:
                await self._control.connect_pipes(sys.stdin, sys.stdout)
                if error := await asyncio.shield(self._control.closed):
                    raise error
        finally:
            self._table.replace_rules(())

    async def _listen(self, host: str) -> int:
        server = await asyncio.get_running_loop().create_server(
            lambda: self._data.forwarder(destination_before_nat), host, self._port, backlog=socket.SOMAXCONN
        )
        return int(server.sockets[0].getsockname()[1])

    async def renew(self) -> None:
        """Extend the lease."""
        self._lease.reschedule(asyncio.get_running_loop().time() + LEASE_SECONDS)
        self._table.renew_lease()

    async def ping(self) -> None:
        """Show that the tunnel works, and that all earlier calls have begun."""

    async def open_shortcut(self, greeting: str, password: str) -> int:
        """Return a port that accepts one connection. If that has the password, it becomes the tunnel for all data."""
        listener = socket.create_server(("", 0))
        listener.setblocking(False)
        self._control.start_task(self._serve_shortcut(listener, greeting.encode(), password.encode()))
        return int(listener.getsockname()[1])

    async def _serve_shortcut(self, listener: socket.socket, greeting: bytes, password: bytes) -> None:
        loop = asyncio.get_running_loop()
        with listener, contextlib.ExitStack() as on_error:
            try:
                async with asyncio.timeout(LEASE_SECONDS):
                    sock, _ = await loop.sock_accept(listener)
                    on_error.enter_context(sock)
                    await loop.sock_sendall(sock, greeting)
                    if not hmac.compare_digest(await loop.sock_recv(sock, len(password)), password):
                        return
            except OSError:  # The data stays on the standard streams.
                return
            on_error.pop_all()
        self._data = Tunnel(self._dial, self._functions, is_sidecar=True)
        await loop.create_connection(lambda: self._data, sock=sock)
        self._control.close(await asyncio.shield(self._data.closed))

    async def capture(self, named: Sequence[Address], networks: Sequence[str], gateways: Sequence[str]) -> None:
        """Capture the named destinations, of which port 0 means any, and the networks except for their gateways."""
        self._capture_rules = [_connections_to(host, port) + divert_to(self._port) for host, port in named]
        for gateway in gateways:
            self._capture_rules += [_recording_to(gateway), _connections_to(gateway) + accept()]
        self._capture_rules += [_connections_to(network) + divert_to(self._port) for network in networks]
        self._write_rules()

    async def refuse(self, destinations: Sequence[Address]) -> None:
        """Refuse connections to exactly these destinations, and to those that are really closed."""
        self._refused = destinations
        self._write_rules()

    def _write_rules(self) -> None:
        refusals = [_connections_to(*address) + divert_to(_CLOSED_PORT) for address in (*self._refused, *self._closed)]
        recording = [new_connections() + record_in(name, version) for version, name in UNTOUCHED_SETS.items()]
        guards = [lease_guard(LIVE_SET), own_connections() + accept()]
        self._table.replace_rules([*guards, *refusals, *self._capture_rules, *recording])

    async def accepts(self, host: str, port: int) -> bool:
        """Return whether a destination accepts a connection. If it refuses, so does the sidecar until that changes."""
        try:
            (await self._dial((host, port))).close()
        except OSError:
            return False
        return True

    async def _dial(self, destination: Address) -> socket.socket:
        try:
            sock = await connect(destination, _CONNECT_SECONDS, PROXY_SOCKET_MARK)
        except ConnectionRefusedError:
            if destination not in self._closed:
                self._closed.add(destination)
                self._write_rules()
                self._control.start_task(self._wait_until_open(destination))
            raise
        if destination in self._closed:
            self._closed.remove(destination)
            self._write_rules()
        return sock

    async def _wait_until_open(self, destination: Address) -> None:
        while not await self.accepts(*destination):  # noqa: ASYNC110 - A port gives no notice.
            await asyncio.sleep(_CLOSED_POLL_SECONDS)

    async def resolve(self, name: str) -> list[str]:
        """Return the addresses that the service would get for a name, which may be none."""
        try:
            results = await asyncio.get_running_loop().getaddrinfo(name, None, type=socket.SOCK_STREAM)
        except (OSError, UnicodeError):
            return []
        return [str(address[0]) for *_, address in results]

    async def listening_ports(self) -> list[int]:
        """Return the TCP ports on which a process of the namespace listens."""
        return await asyncio.to_thread(_read_listening_ports)

    async def take_untouched(self) -> list[Address]:
        """Return the destination of each connection since the previous call that was not captured."""
        previous = self._reported
        self._reported = set(self._table.untouched_connections())
        return [(host, port) for host, port, _ in self._reported - previous]


def _read_listening_ports() -> list[int]:
    rows = (line.split() for table in Path("/proc/net").glob("tcp*") for line in table.read_text().splitlines())
    return [int(local.rpartition(":")[2], 16) for _, local, _, state, *_ in rows if state == _LISTEN_STATE]


def _connections_to(network: str, port: int = 0) -> Rule:
    rule = new_connections() + to_network(network)
    return rule + to_port(port) if port else rule


def _recording_to(network: str) -> Rule:
    version = ipaddress.ip_network(network, strict=False).version
    return _connections_to(network) + record_in(UNTOUCHED_SETS[version], version)


def check_kernel() -> None:
    """Exit with `KERNEL_UNSUITABLE_EXIT_CODE` unless the kernel accepts each kind of rule."""
    try:
        network = "192.0.2.0/24"
        diversion = _connections_to(network, _CLOSED_PORT) + divert_to(_CLOSED_PORT)
        CaptureTable(LEASE_SECONDS).replace_rules([lease_guard(LIVE_SET), _recording_to(network), diversion])
    except OSError as error:
        sys.stderr.write(f"{error.strerror}\n")
        sys.exit(KERNEL_UNSUITABLE_EXIT_CODE)


def main() -> None:
    """Run the sidecar."""

    async def serve() -> None:
        await Sidecar().serve()

    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    try:
        asyncio.run(serve())
    except TimeoutError:
        sys.exit("its lease has expired")
