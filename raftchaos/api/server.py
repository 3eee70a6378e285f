"""The HTTP server of a peer."""

from __future__ import annotations

import asyncio
import errno
import ssl
from functools import partial
from pathlib import Path

from raftchaos.api.callers import Door, Guard
from raftchaos.api.context import Context
from raftchaos.api.routes import ROUTES
from raftchaos.clock import Clock
from raftchaos.core.measures.minutes import MinuteCounts
from raftchaos.core.services import PeerServices
from raftchaos.errors import MachineUnusable
from raftchaos.http_server.port import HttpPort
from raftchaos.http_server.problems import problems
from raftchaos.http_server.shares import Times
from raftchaos.identity.local import hide_socket, show_socket

_REASONS = {
    errno.EADDRINUSE: "another program listens there",
    errno.EADDRNOTAVAIL: "this machine does not have that address",
    errno.EACCES: "this user may not listen there",
}


class ApiServer:
    """Serves one peer. `start` once, `stop` once."""

    def __init__(self, services: PeerServices, clock: Clock) -> None:
        self._context = Context(services, clock)
        self._failures, self._times = MinuteCounts(), Times()
        self._ports: list[HttpPort] = []
        self._local: Path | None = None

    async def start(self, host: str, port: int, door: Door, tls: ssl.SSLContext | None = None) -> str:
        """Listens at `host:port` (port 0: any free one) and returns the address as `HOST:PORT`.

        Raises MachineUnusable, which names the address and the reason, if it cannot listen there.
        """
        try:
            port = await self._port(door).listen(host, port, tls)
        except OSError as error:
            await self.stop()
            raise cannot_listen(f"{host}:{port}", "the API", "--listen", error) from error
        return f"{host}:{port}"

    async def start_local(self, path: Path, door: Door) -> None:
        """Also listens at a Unix socket that only its user can open; call it after `start`. Raises MachineUnusable."""
        new = path.with_suffix(".new")  # the path appears only once the socket listens
        try:
            new.unlink(missing_ok=True)  # left by a peer that was killed at this point
            await self._port(door).listen_local(new)
            show_socket(new, path)
            self._local = path
        except OSError as error:
            raise MachineUnusable(f"cannot listen on {path}: {error.strerror or error}") from error
        finally:
            new.unlink(missing_ok=True)

    async def stop(self) -> None:
        """Ends the event streams, lets answers in progress finish within seconds, and closes the ports."""
        self._context.closing.set()
        if self._local is not None:  # before the port closes: the next peer on it makes a socket of the same name
            hide_socket(self._local)
            self._local = None
        await asyncio.gather(*(port.close() for port in self._ports))

    def _port(self, door: Door) -> HttpPort:
        """A port that serves all routes by the rules of this door."""
        port = HttpPort(problems)
        self._ports.append(port)
        context = self._context
        guard = Guard(context.services, context.clock, self._failures, self._times, door, port.remember)
        for route in ROUTES:
            handler = guard.guarded(route.role, partial(route.handler, self._context), scraped=route.scraped)
            # aiohttp's default pattern excludes braces, but a metric's labels are written in them.
            port.router.add_route(route.method, route.path.replace("}", ":[^/]+}"), handler)
        return port


def cannot_listen(address: str, what: str, option: str, error: OSError) -> MachineUnusable:
    """The error if `what` cannot be served at an address from `option`."""
    reason = _REASONS.get(error.errno or 0) or error.strerror or str(error)
    return MachineUnusable(
        f"cannot listen on {address} for {what}: {reason}",
        hint=f"choose another address with {option}, or stop the program that has it",
        details={"address": address},
    )
