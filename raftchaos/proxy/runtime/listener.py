"""The listening socket of a proxy.

A listener is in one of three modes. Normally, the event loop accepts connections. In *manual* mode, the listener
invokes a callback when a connection is waiting, and the proxy decides how to accept it. When *closed*, the socket keeps
its port but does not listen, so the kernel refuses new connections.

The kernel does not report how many clients it refuses at a closed port, so `RefusalEstimator` estimates the number.
"""

import asyncio
import contextlib
import errno
import logging
import socket
from collections import deque
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any, Final, Protocol

from raftchaos.common import limits
from raftchaos.common.identity.tls_listener import guard_protocol_factory
from raftchaos.common.network.tcp_reset import LINGER_RESET
from raftchaos.common.system import portability
from raftchaos.proxy.tls.termination import TlsTermination

PROXY_ACCEPT_BATCH: Final = 16
"""The maximum number of connections accepted per iteration of the event loop.

Busy connections make each iteration slow. At one accept per iteration, accepting 1000 connections would take 10 s.
"""
TLS_SHUTDOWN_TIMEOUT: Final = 60.0
"""A TLS client has this long to read the remaining data and to confirm the shutdown."""
_ERRNOS_WITH_CLIENT: Final = (errno.ECONNABORTED, errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)
"""The accept(2) errors that mean that a client has arrived but could not be accepted."""
_LISTEN_RETRY_SECONDS: Final = 0.5
"""The pause before listening again, after another process took the port or file descriptors ran out."""

# The period over which the arrival rate is averaged. It is long enough for services that get a client only every few
# seconds.
_ARRIVAL_HISTORY_SECONDS: Final = 10
_SNMP_PATH: Final = Path("/proc/net/snmp")
_ROUNDING_TOLERANCE: Final = 1e-9  # Rounding errors must not keep fractions from adding up to one client.


log = logging.getLogger("raftchaos.proxy")


HandshakeOverride = tuple[float, TlsTermination | None]
"""The delay in seconds before a handshake, and the TLS settings to use instead of the usual ones, if any."""


def _tls_options(tls: TlsTermination | None) -> dict[str, Any]:
    """Return the keyword arguments that make the event loop terminate TLS."""
    if tls is None:
        return {}
    timeouts = {
        "ssl_handshake_timeout": limits.PROXY_CONNECT_TIMEOUT,
        "ssl_shutdown_timeout": TLS_SHUTDOWN_TIMEOUT,
    }
    return {"ssl": tls.context, **timeouts}


class _Closable(Protocol):
    """An asyncio server or a `_PendingConnectionWatcher`."""

    def close(self) -> None: ...


class _PendingConnectionWatcher:
    """Calls a function whenever a connection is waiting to be accepted."""

    def __init__(self, sock: socket.socket, on_pending: Callable[[], None]) -> None:
        self._sock = sock
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(sock, on_pending)

    def close(self) -> None:
        self._loop.remove_reader(self._sock)


class ProxyListener:
    """Accepts connections from a listening socket. The caller keeps ownership of the socket."""

    def __init__(
        self,
        sock: socket.socket,
        protocol_factory: Callable[[], asyncio.Protocol],
        tls: TlsTermination | None = None,
        on_pending: Callable[[], None] | None = None,
    ) -> None:
        """Create a listener, which starts in manual mode if `on_pending` is given."""
        self._sock = sock
        self._protocol_factory = guard_protocol_factory(protocol_factory)
        self._tls = tls
        self._should_listen = True
        self._on_pending = on_pending
        self._servers: list[_Closable] = []
        self._reopen_task: asyncio.Task[None] | None = None
        self._handshake_tasks: set[asyncio.Task[object]] = set()
        self._delays_ended = asyncio.Event()

    @property
    def handshake_count(self) -> int:
        """The number of clients from `accept_pending` that are not being served yet."""
        return len(self._handshake_tasks)

    async def start(self) -> None:
        """Start accepting connections.

        Raises:
            OSError: The socket cannot listen, or there are no free file descriptors.
        """
        self._set_reuse_address(True)
        if self._on_pending is not None:
            self._sock.listen(limits.PROXY_BACKLOG)
            self._servers.append(_PendingConnectionWatcher(self._sock, self._on_pending))
            return
        # The loop closes the sockets that it is given, so it gets duplicates. The original socket must stay open, so
        # that it can be handed over to the new main process when raftchaos' main process restarts.
        loop = asyncio.get_running_loop()
        options = _tls_options(self._tls)
        try:
            # uvloop accepts only one connection per server and loop iteration, and iterations are slow under load.
            # Several servers on the same socket accept several connections at a time.
            while self._should_listen and len(self._servers) < PROXY_ACCEPT_BATCH:
                server = await loop.create_server(
                    self._create_protocol,
                    sock=self._sock.dup(),
                    backlog=limits.PROXY_BACKLOG,
                    start_serving=False,
                    **options,
                )
                # Register the server first, so that it is closed even if starting fails.
                self._servers.append(server)
                await server.start_serving()
        except OSError:
            self._close_servers()
            raise

    def _create_protocol(self) -> asyncio.Protocol:
        if self._tls is not None:
            self._tls.refresh()
        return self._protocol_factory()

    async def stop_accepting(self) -> None:
        """Stop accepting connections. The socket keeps listening, so new clients wait in its backlog."""
        if self._reopen_task is not None:
            self._reopen_task.cancel()
            await asyncio.gather(self._reopen_task, return_exceptions=True)
        self._close_servers()

    async def stop(self) -> None:
        """Stop accepting connections, and end the handshakes that are in progress."""
        await self.stop_accepting()
        for task in self._handshake_tasks:
            task.cancel()

    def set_open(self, is_open: bool, on_pending: Callable[[], None] | None = None) -> None:
        """Open or close the port.

        Closing refuses new connections and resets those in the backlog. With `on_pending`, an open listener is in
        manual mode: it accepts nothing by itself, and calls `on_pending` while a connection is waiting.
        """
        if (is_open, on_pending) == (self._should_listen, self._on_pending):
            return
        self._should_listen = is_open
        self._on_pending = on_pending
        if not is_open:
            self._stop_listening()
            return
        self._close_servers()
        if self._reopen_task is None or self._reopen_task.done():
            self._set_reuse_address(True)
            with contextlib.suppress(OSError):  # On failure, `_reopen` retries.
                # Listen at once. New connections wait in the backlog until `_reopen` starts accepting them.
                self._sock.listen(limits.PROXY_BACKLOG)
            self._reopen_task = asyncio.get_running_loop().create_task(self._reopen())

    def end_handshake_delays(self) -> None:
        """Start all delayed handshakes now."""
        self._delays_ended.set()
        self._delays_ended = asyncio.Event()

    def accept_for_reset(self) -> tuple[int, list[socket.socket]]:
        """Accept the waiting connections, without TLS, and configure their sockets to send a TCP reset when closed.

        Return the number of clients that arrived, and the sockets of those that could be accepted.
        """
        sockets: list[socket.socket] = []
        while len(sockets) < limits.PROXY_BACKLOG:
            try:
                accepted_socket, _ = self._sock.accept()
            except OSError as error:
                # Usually, the error means that no more clients are waiting. A few errors mean that one more client has
                # arrived but could not be accepted, and that client is counted too.
                unaccepted_count = 1 if error.errno in _ERRNOS_WITH_CLIENT else 0
                return len(sockets) + unaccepted_count, sockets
            accepted_socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, LINGER_RESET)
            sockets.append(accepted_socket)
        return len(sockets), sockets

    def accept_pending(self, handle: Callable[[socket.socket, str], Coroutine[None, None, object]]) -> None:
        """Accept the waiting connections, and run `handle` in a task for each, with the client's IP address."""
        for _ in range(limits.PROXY_BACKLOG):
            try:
                accepted_socket, address = self._sock.accept()
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno != errno.ECONNABORTED:  # File descriptors have run out, so pause for a moment.
                    self._close_servers()
                    self._reopen_task = asyncio.get_running_loop().create_task(self._reopen(_LISTEN_RETRY_SECONDS))
                return
            accepted_socket.setblocking(False)
            ip_address = address[0] if isinstance(address, tuple) else ""  # A Unix socket has none.
            task = asyncio.get_running_loop().create_task(handle(accepted_socket, ip_address))
            self._handshake_tasks.add(task)
            task.add_done_callback(self._handshake_tasks.discard)

    async def admit(
        self,
        accepted_socket: socket.socket,
        override: HandshakeOverride,
        protocol_factory: Callable[[], asyncio.Protocol] | None = None,
    ) -> bool:
        """Serve a connection from `accept_pending`, optionally with a different protocol factory.

        Return False if the client disconnects during the handshake, for example because it rejects the certificate.
        """
        delay_seconds, override_tls = override
        tls = override_tls or self._tls
        if delay_seconds:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._delays_ended.wait(), delay_seconds)
        if tls is not None:
            tls.refresh()
        try:
            loop = asyncio.get_running_loop()
            await loop.connect_accepted_socket(
                protocol_factory or self._protocol_factory, accepted_socket, **_tls_options(tls)
            )
        except OSError:
            return False
        return True

    def _stop_listening(self) -> None:
        self._close_servers()
        self._set_reuse_address(False)
        # Call shutdown(2) only on a listening socket. On any other socket, Linux returns an error but still sets the
        # shutdown flags, and every connection that the socket accepted later would inherit them.
        if self._sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            self._sock.shutdown(socket.SHUT_RDWR)

    def _close_servers(self) -> None:
        for server in self._servers:
            server.close()
        self._servers.clear()

    def _set_reuse_address(self, enabled: bool) -> None:
        """Set SO_REUSEADDR (see socket(7)).

        The option must be off while the socket is not listening, or another server could take the port. It must be on
        before listening again, or the open connections on the port would make listen(2) fail.
        """
        self._sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, enabled)

    async def _reopen(self, delay: float = 0.0) -> None:
        """Listen again after `delay` seconds. If another process has taken the port, retry until it is free."""
        # Even `sleep(0)` would yield to the event loop. Without a delay, listening must start in this loop iteration,
        # before the proxy reports that the port has reopened.
        if delay:
            await asyncio.sleep(delay)
        while self._should_listen and not self._servers:
            try:
                await self.start()
            except OSError as error:
                log.error("cannot reopen the proxy's port: %s", error)
                await asyncio.sleep(_LISTEN_RETRY_SECONDS)
        if not self._should_listen:
            self._stop_listening()


class TcpResetCounter:
    """Counts the TCP resets that this network namespace sends. Every refused connection causes one."""

    def __init__(self) -> None:
        self._known_reset_count = _read_resets_sent()

    def exclude(self, count: int) -> None:
        """Exclude resets that the proxy sent itself, for connections that it has already counted."""
        self._known_reset_count += count

    def take_new(self) -> int:
        """Return the number of resets since the last call, apart from those passed to `exclude`."""
        previous_count = self._known_reset_count
        self._known_reset_count = _read_resets_sent()
        return max(0, self._known_reset_count - previous_count)


def _read_resets_sent() -> int:
    if not portability.IS_LINUX:
        return 0  # Ports are never closed there, so nothing has to be estimated.
    names, values = (line.split() for line in _SNMP_PATH.read_text().splitlines() if line.startswith("Tcp:"))
    return int(values[names.index("OutRsts")])


class RefusalEstimator:
    """Estimates how many clients the closed port of one proxy refuses in each second.

    Without an estimate, an outage would look like a period without traffic. Clients are assumed to keep arriving at
    their recent rate. The estimate never exceeds the number of resets that the kernel sent, so clients that have
    stopped trying to connect are not counted.
    """

    def __init__(self) -> None:
        self._recent_arrivals: deque[int] = deque(maxlen=_ARRIVAL_HISTORY_SECONDS)
        self._fractional_clients = 0.0

    def record_open_second(self, arrivals: int) -> None:
        """Record the number of connections that arrived in a second in which the port was open."""
        self._recent_arrivals.append(arrivals)
        self._fractional_clients = 0.0

    def estimate_closed_second(self, arrivals: int, resets: int) -> int:
        """Return the estimated number of clients that were refused in a second in which the port was closed.

        Args:
            arrivals: The connections that arrived in this second before the port closed.
            resets: The TCP resets that the kernel sent in this second.
        """
        if not self._recent_arrivals:
            return 0
        expected_arrivals = max(self._recent_arrivals[-1], sum(self._recent_arrivals) / len(self._recent_arrivals))
        self._fractional_clients += max(0.0, expected_arrivals - arrivals)
        refused_count = int(self._fractional_clients + _ROUNDING_TOLERANCE)
        self._fractional_clients -= refused_count
        return min(refused_count, resets)
