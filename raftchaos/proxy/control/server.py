"""The control server of the proxy process, which executes the requests that arrive on its Unix socket.

Here the data plane is the object that runs all proxies and their faults. A key identifies one fault on one proxy.

The server handles several clients concurrently, each with one request at a time. The proxy process is *orphaned* while
no main process is connected, and exits if it stays orphaned for too long.
"""

import asyncio
import contextlib
import logging
import os
import socket
import stat
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, Final, get_type_hints

from msgspec import ValidationError

from raftchaos._version import VERSION
from raftchaos.common import limits
from raftchaos.common.errors import HostEnvironmentError, RaftchaosError, UsageError
from raftchaos.common.records.record import from_plain
from raftchaos.common.records.wire import FrameError
from raftchaos.common.system import logs
from raftchaos.common.system.portability import private_socket_credentials, short_socket_path
from raftchaos.proxy.control.client import ControlChannel, close_all
from raftchaos.proxy.control.installation import installation_id
from raftchaos.proxy.control.messages import ControlRequest, ControlResponse, LeaseExtension, ProcessInfo, Telemetry
from raftchaos.proxy.runtime.data_plane import DataPlane
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec
from raftchaos.proxy.spec.redirects import DrainRequest, RedirectRules, RedirectSpec

_MAX_CLIENTS: Final = 16

log = logging.getLogger("raftchaos.proxy")
HandlerResult = tuple[Any, list[int]]
"""The result of an operation, and the file descriptors to send with it."""


class ControlServer:
    """Serves the control socket until `stop` is called or the process has been orphaned for `orphan_timeout`."""

    def __init__(
        self,
        data_plane: DataPlane,
        path: Path,
        *,
        log_buffer: logs.RingBufferHandler,
        orphan_timeout: float = limits.PROXY_ORPHAN_TIMEOUT,
    ) -> None:
        """Create the server. `log_buffer` holds this process's log lines until the main process fetches them."""
        self._data_plane = data_plane
        self._log_buffer = log_buffer
        self._path = path
        self._listeners: asyncio.Queue[socket.socket] = asyncio.Queue()  # The sockets that nothing accepts on yet.
        self._open_sockets = contextlib.ExitStack()
        self._socket_inode: int | None = None
        self._is_replaced = False
        self._installation = installation_id()
        self._orphan_timeout = orphan_timeout
        self._main_channels: set[ControlChannel] = set()
        self._orphan_timer: asyncio.TimerHandle | None = None
        self._stop_requested = asyncio.Event()
        self._client_slots = asyncio.Semaphore(_MAX_CLIENTS)
        methods = {name.removeprefix("_do_"): getattr(self, name) for name in dir(self) if name.startswith("_do_")}
        self._handlers: dict[str, tuple[Callable[[Any, list[int]], Awaitable[HandlerResult]], Any]] = {
            name: (method, get_type_hints(method)["argument"]) for name, method in methods.items()
        }

    async def run(self) -> None:
        """Serve requests until stopped, and then stop the data plane.

        Raises:
            HostEnvironmentError: The socket cannot be opened, or another process is listening on it.
        """
        self._listeners.put_nowait(self._open_socket())
        self._reset_orphan_timer()
        try:
            async with asyncio.TaskGroup() as group:
                accept_task = group.create_task(self._accept_at_each_socket(group))
                await self._stop_requested.wait()
                accept_task.cancel()
                for channel in list(self._main_channels):
                    channel.close()
                raise _StopServing
        except* _StopServing:
            log.info("the proxy process is exiting")
        finally:
            self._open_sockets.close()
            with contextlib.suppress(OSError):
                if os.stat(self._path).st_ino == self._socket_inode:
                    os.unlink(self._path)
            await self._data_plane.stop()

    def stop(self) -> None:
        """Make `run` return."""
        self._stop_requested.set()

    def restore_socket(self) -> None:
        """Open the control socket again if it has vanished with its data directory, and this process is orphaned.

        The former socket stays open, because the directory may only have been moved.
        """
        if self._main_channels or self._is_replaced or os.path.lexists(self._path):
            return
        try:
            self._listeners.put_nowait(self._open_socket())
        except HostEnvironmentError as error:
            log.warning("%s", error)

    def _open_socket(self) -> socket.socket:
        listener = self._open_sockets.enter_context(open_control_socket(self._path))
        self._socket_inode = os.stat(self._path).st_ino
        return listener

    # ---- Clients

    async def _accept_at_each_socket(self, group: asyncio.TaskGroup) -> None:
        async with asyncio.TaskGroup() as acceptors:
            while True:
                acceptors.create_task(self._accept(await self._listeners.get(), group))

    async def _accept(self, listener: socket.socket, group: asyncio.TaskGroup) -> None:
        loop = asyncio.get_running_loop()
        while True:
            await self._client_slots.acquire()
            try:
                sock, _ = await loop.sock_accept(listener)
            # Probably too many open files. Retry later, when some may have been closed.
            except OSError as error:
                log.warning("cannot accept a control connection: %s", error)
                self._client_slots.release()
                await asyncio.sleep(limits.CONTROL_RETRY_DELAY)
                continue
            except asyncio.CancelledError:
                self._client_slots.release()
                raise
            group.create_task(self._serve(ControlChannel(sock), is_authorized(sock)))

    async def _serve(self, channel: ControlChannel, is_allowed: bool) -> None:
        try:
            while is_allowed:
                request_and_fds = await channel.receive(ControlRequest)
                if request_and_fds is None:
                    return
                response, fds = await self._handle_request(channel, *request_and_fds)
                await channel.send(response, fds, timeout=limits.CONTROL_CALL_TIMEOUT)
        except (OSError, TimeoutError, FrameError) as error:
            log.warning("closing a control connection after an error: %s", str(error) or type(error).__name__)
        finally:
            channel.close()
            self._client_slots.release()
            if channel in self._main_channels:
                self._main_channels.discard(channel)
                self._reset_orphan_timer()

    async def _handle_request(
        self, channel: ControlChannel, request: ControlRequest, fds: list[int]
    ) -> tuple[ControlResponse, list[int]]:
        if request.operation == "hello" and request.argument == "main":
            self._main_channels.add(channel)
            self._reset_orphan_timer()
        try:
            if request.operation not in self._handlers:
                raise UsageError(f"{request.operation!r} is not an operation of the proxy process")
            handler, argument_type = self._handlers[request.operation]
            result, response_fds = await handler(from_plain(request.argument, argument_type), fds)
            return ControlResponse(request.id, result=result), response_fds
        except (RaftchaosError, ValidationError) as error:
            return ControlResponse(request.id, str(error)), []
        except Exception:  # A bug fails this request, but must not stop the relayed traffic.
            log.exception("the request %r failed", request.operation)
            return ControlResponse(request.id, "the request failed; see the proxy's log for details"), []
        finally:
            close_all(fds)

    def _reset_orphan_timer(self) -> None:
        if self._orphan_timer is not None:
            self._orphan_timer.cancel()
            self._orphan_timer = None
        if not self._main_channels:
            self._orphan_timer = asyncio.get_running_loop().call_later(self._orphan_timeout, self.stop)

    # ---- Operations. The method `_do_NAME` handles the operation NAME. The request's argument is decoded to the
    # annotated type of the parameter `argument`. After a handler returns, all descriptors that remain in `fds` are
    # closed.

    async def _do_hello(self, argument: str | None, fds: list[int]) -> HandlerResult:
        """Return the identity and state of this process. The argument is the client's role, such as "main"."""
        table = self._data_plane.fault_table
        proxies = [proxy.spec for proxy in self._data_plane.proxies.values()]
        return ProcessInfo(os.getpid(), VERSION, proxies, table.lease_end, table.keys(), self._installation), []

    async def _do_lease(self, argument: LeaseExtension, fds: list[int]) -> HandlerResult:
        """Extend a lease, which is the time until which faults may stay active."""
        self._data_plane.extend_lease(argument.end, argument.lease)
        return None, []

    async def _do_add_proxy(self, argument: ProxySpec, fds: list[int]) -> HandlerResult:
        """Start a proxy on the listening sockets in `fds`, and return the proxy's address.

        A temporary proxy that exists already gets the new upstream.
        """
        if not fds or (len(fds) > 1 and not argument.is_temporary):
            raise UsageError(f"received {len(fds)} file descriptors, expected one (the listening socket)")
        sockets = []
        with contextlib.ExitStack() as stack:
            while fds:
                sock = listening_socket(fds.pop(0), allow_unix=bool(argument.unix_upstream))
                sockets.append(stack.enter_context(sock))
            stack.pop_all()
        return await self._data_plane.add_proxy(argument, *sockets), []

    async def _do_add_redirect(self, argument: RedirectSpec, fds: list[int]) -> HandlerResult:
        """Start the proxy of a redirect. `fds` holds the owner of its NAT table, if any, and its listening sockets."""
        if len(fds) < (1 if argument.callers is None else 2):
            raise UsageError(f"received {len(fds)} file descriptors, expected all sockets of the interception")
        with contextlib.ExitStack() as stack:
            nat_table = None if argument.callers is None else stack.enter_context(socket.socket(fileno=fds.pop(0)))
            listeners = []
            while fds:
                listeners.append(stack.enter_context(listening_socket(fds.pop(0))))
            stack.pop_all()
        await self._data_plane.add_redirect(argument, nat_table, *listeners)
        return None, []

    async def _do_set_redirect_rules(self, argument: RedirectRules, fds: list[int]) -> HandlerResult:
        """Replace the rules of a redirect by those that the netlink socket in `fds` owns."""
        if len(fds) != 1:
            raise UsageError(f"received {len(fds)} file descriptors, expected one (the netlink socket)")
        self._data_plane.set_redirect_rules(argument, socket.socket(fileno=fds.pop()))
        return None, []

    async def _do_redirects(self, argument: None, fds: list[int]) -> HandlerResult:
        """Return the names of the active redirects."""
        return self._data_plane.redirects(), []

    async def _do_drain_redirect(self, argument: DrainRequest, fds: list[int]) -> HandlerResult:
        """Switch a fault off, and drain its redirect unless another fault is on. Return the number of connections."""
        return self._data_plane.drain_redirect(argument), []

    async def _do_remove_proxy(self, argument: str, fds: list[int]) -> HandlerResult:
        """Stop the proxy with the given name, along with its connections and faults."""
        await self._data_plane.remove_proxy(argument)
        return None, []

    async def _do_take_sockets(self, argument: None, fds: list[int]) -> HandlerResult:
        """Return the names of the proxies that listen, and in the same order the descriptors of their first sockets."""
        proxies = {name: proxy for name, proxy in self._data_plane.proxies.items() if proxy.sockets}
        return list(proxies), [proxy.sockets[0].fileno() for proxy in proxies.values()]

    async def _do_drain(self, argument: None, fds: list[int]) -> HandlerResult:
        """Close the listening sockets, which another process has taken over, and keep the connections."""
        self._is_replaced = True
        await self._data_plane.drain()
        return None, []

    async def _do_set_faults(self, argument: list[FaultSpec], fds: list[int]) -> HandlerResult:
        """Replace all active faults with the given ones. Return the reason for each refused fault, by key."""
        return self._data_plane.set_faults(argument), []

    async def _do_inject(self, argument: FaultSpec, fds: list[int]) -> HandlerResult:
        """Inject a fault, or change its parameters if it is already active."""
        self._data_plane.inject(argument)
        return None, []

    async def _do_revert(self, argument: list[str], fds: list[int]) -> HandlerResult:
        """Revert the faults with the given keys, and return their effect counters by key.

        The response waits until nothing is left of a redirect that has ended.
        """
        effects = self._data_plane.revert(argument)
        await self._data_plane.wait_for_ended_redirects()
        return effects, []

    async def _do_effects(self, argument: None, fds: list[int]) -> HandlerResult:
        """Return the effect counters of all active and ended faults, by key."""
        return self._data_plane.fault_table.effects(), []

    async def _do_active(self, argument: None, fds: list[int]) -> HandlerResult:
        """Return the type and the proxy of each active fault, by key."""
        return self._data_plane.fault_table.types_and_proxies(), []

    async def _do_forget(self, argument: str, fds: list[int]) -> HandlerResult:
        """Discard the effect counters of the ended fault with the given key."""
        self._data_plane.fault_table.forget(argument)
        return None, []

    async def _do_reset_totals(self, argument: None, fds: list[int]) -> HandlerResult:
        """Begin the traffic totals at zero. `ProxySupervisor.traffic` says why."""
        self._data_plane.aggregator.reset_totals()
        return None, []

    async def _do_cells(self, argument: None, fds: list[int]) -> HandlerResult:
        """Return the unsent per-second traffic statistics ("cells") and log lines, along with the traffic totals."""
        buckets, dropped_count = self._data_plane.take_buckets()
        log_lines = self._log_buffer.drain()
        traffic = self._data_plane.aggregator.traffic.to_builtins()
        return Telemetry(buckets, dropped_count, log_lines, traffic, self._data_plane.is_drained), []

    async def _do_stats(self, argument: None, fds: list[int]) -> HandlerResult:
        """Return the counters of each proxy, by name."""
        return self._data_plane.stats(), []

    async def _do_shutdown(self, argument: None, fds: list[int]) -> HandlerResult:
        """Stop the server, which makes the proxy process exit."""
        # Stop after a delay, so that the response can be sent first.
        asyncio.get_running_loop().call_later(limits.CONTROL_RETRY_DELAY, self.stop)
        return None, []


class _StopServing(Exception):
    """Raised to cancel all tasks of the server's task group."""


def listening_socket(fd: int, *, allow_unix: bool = False) -> socket.socket:
    """Take ownership of the descriptor of a proxy's listening socket, and return it as a socket object.

    An injected fault can make a proxy's socket stop listening. This function therefore requires only that the socket is
    bound and not connected. It must be a TCP socket, unless `allow_unix` is true.

    Raises:
        UsageError: The descriptor is not such a socket. The descriptor is then closed.
    """
    sock = None
    try:
        sock = socket.socket(fileno=fd)
        has_port = sock.family in (socket.AF_INET, socket.AF_INET6) and sock.getsockname()[1]
        has_path = allow_unix and sock.family == socket.AF_UNIX and sock.getsockname()
        if sock.type == socket.SOCK_STREAM and (has_port or has_path) and not _is_connected(sock):
            sock.setblocking(False)
            return sock
    except OSError:
        pass  # The descriptor is not a socket, which is reported below.
    if sock is None:
        close_all([fd])
    else:
        sock.close()
    raise UsageError("the file descriptor is not a listening TCP socket")


def _is_connected(sock: socket.socket) -> bool:
    try:
        sock.getpeername()
    except OSError:
        return False
    return True


def is_authorized(sock: socket.socket) -> bool:
    """Return whether the process at the other end belongs to this process's user or to root."""
    return private_socket_credentials(sock).uid in (0, os.getuid())


def open_control_socket(path: Path) -> socket.socket:
    """Listen at `path` on a socket that only this user can access. Replace a socket file left by a dead process.

    Raises:
        HostEnvironmentError: The socket cannot be opened, or the path is in use.
    """
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        if path.exists():
            _remove_stale_socket(path)
        umask = os.umask(0o177)
        try:
            with short_socket_path(path) as name:
                sock.bind(name)
        finally:
            os.umask(umask)
        sock.listen(_MAX_CLIENTS)
        sock.setblocking(False)
    except OSError as error:
        sock.close()
        raise HostEnvironmentError(f"cannot open the control socket {path}: {error}") from None
    except HostEnvironmentError:
        sock.close()
        raise
    return sock


def _remove_stale_socket(path: Path) -> None:
    if not stat.S_ISSOCK(path.lstat().st_mode):
        raise HostEnvironmentError(f"{path} is not a socket and does not belong to raftchaos; remove it")
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as test_socket:
        test_socket.settimeout(1.0)
        try:
            with short_socket_path(path) as name:
                test_socket.connect(name)
        except ConnectionRefusedError, FileNotFoundError:
            path.unlink(missing_ok=True)
        except TimeoutError:
            raise HostEnvironmentError(f"a process listens at {path} but does not respond") from None
        else:
            raise HostEnvironmentError(f"another proxy process is running at {path}")
