"""The HTTP server for the API of a peer. It listens on TCP and a Unix socket."""

import asyncio
import errno
import ssl
from functools import partial
from pathlib import Path

from raftchaos.api.auth import Guard, ListenerPolicy
from raftchaos.api.context import Context
from raftchaos.api.interface import PeerServices
from raftchaos.api.namespaces.routes import is_namespaced, within_scope
from raftchaos.api.routes import ROUTES
from raftchaos.common.counters.rolling_counter import PerMinuteCounter
from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.http_server.fair_queue import CpuBudget
from raftchaos.common.http_server.problems import problem_middleware
from raftchaos.common.http_server.server import HttpServer
from raftchaos.common.identity.unix_socket import publish_socket, unpublish_socket
from raftchaos.common.system.clock import Clock

_LISTEN_ERROR_REASONS = {
    errno.EADDRINUSE: "another program listens there",
    errno.EADDRNOTAVAIL: "this machine does not have that address",
    errno.EACCES: "this user may not listen there",
}


class ApiServer:
    """The API server of one peer. It can be started and stopped only once."""

    def __init__(self, services: PeerServices, clock: Clock) -> None:
        self._context = Context(services, clock)
        self._auth_failures = PerMinuteCounter()
        self._cpu_budget = CpuBudget()
        self._listeners: list[HttpServer] = []
        self._socket_path: Path | None = None

    async def start(self, host: str, port: int, policy: ListenerPolicy, tls: ssl.SSLContext | None = None) -> str:
        """Listen on a TCP port and return the address as `HOST:PORT`. Port 0 selects a free port.

        Raises:
            HostEnvironmentError: The server cannot listen at that address.
        """
        try:
            port = await self._create_listener(policy).listen(host, port, tls)
        except OSError as error:
            await self.stop()
            raise listen_error(f"{host}:{port}", "the API", "--listen", error) from error
        return f"{host}:{port}"

    async def start_local(self, path: Path, policy: ListenerPolicy) -> None:
        """Also listen on a Unix socket that only the OS user running the peer can open. Call this after `start`.

        Raises:
            HostEnvironmentError: The socket cannot be created.
        """
        temporary_path = path.with_suffix(".new")  # The socket appears at `path` only after it is listening.
        try:
            # A peer that was killed while creating its socket may have left the temporary file behind.
            temporary_path.unlink(missing_ok=True)
            await self._create_listener(policy).listen_unix(temporary_path)
            publish_socket(temporary_path, path)
            self._socket_path = path
        except OSError as error:
            raise HostEnvironmentError(f"cannot listen on {path}: {error.strerror or error}") from error
        finally:
            temporary_path.unlink(missing_ok=True)

    async def stop(self) -> None:
        """End the event streams, give requests in progress a few seconds to finish, and close all listeners."""
        self._context.closing.set()
        # Remove the socket file before closing the TCP port. Once the port is free, another peer may take it and create
        # a socket file with the same name. Removing the file later could delete that peer's socket.
        if self._socket_path is not None:
            unpublish_socket(self._socket_path)
            self._socket_path = None
        await asyncio.gather(*(listener.close() for listener in self._listeners))

    def _create_listener(self, policy: ListenerPolicy) -> HttpServer:
        """Return a new listener that serves all routes under the given policy."""
        listener = HttpServer(problem_middleware)
        self._listeners.append(listener)
        context = self._context
        guard = Guard(
            context.services, context.clock, self._auth_failures, self._cpu_budget, policy, listener.mark_authenticated
        )
        for route in ROUTES:
            handler = guard.protect(
                route.role,
                partial(within_scope(route.handler), self._context),
                allows_metrics_scrapers=route.allows_metrics_scrapers,
                is_namespaced=is_namespaced(route),
            )
            # aiohttp's default pattern for a path parameter excludes braces, but a metric name such as
            # `errors{node="n1"}` contains them. Accept everything except a slash instead.
            listener.router.add_route(route.method, route.path.replace("}", ":[^/]+}"), handler)
        return listener


def listen_error(address: str, service: str, option: str, error: OSError) -> HostEnvironmentError:
    """Return the error to raise when `service` cannot listen at `address`.

    Args:
        service: The description of the server for the message, such as "the API".
        option: The command-line option that sets the address.
    """
    reason = _LISTEN_ERROR_REASONS.get(error.errno or 0) or error.strerror or str(error)
    return HostEnvironmentError(
        f"cannot listen on {address} for {service}: {reason}",
        hint=f"choose another address with {option}, or stop the program that uses this one",
        details={"address": address},
    )
