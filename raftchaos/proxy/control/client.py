"""The asyncio client of the proxy process's control protocol.

`ProxyClient` has one method for each operation (see `raftchaos.proxy.control.protocol`).

`ControlChannel`, which the server also uses, works on a plain socket because asyncio transports cannot pass file
descriptors.
"""

import array
import asyncio
import contextlib
import os
import socket
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Self

from msgspec import msgpack

from raftchaos.common import limits
from raftchaos.common.errors import FaultRefused, ProxyUnavailable, Refused
from raftchaos.common.records.record import unpack
from raftchaos.common.records.wire import FrameDecoder, FrameError, checked_frame
from raftchaos.common.system.portability import receive_with_fds, short_socket_path
from raftchaos.proxy.control.interface import HasFileno
from raftchaos.proxy.control.messages import (
    ControlRequest,
    EncodedControlResponse,
    LeaseExtension,
    ProcessInfo,
    Telemetry,
)
from raftchaos.proxy.control.protocol import ANCILLARY_BUFFER_BYTES
from raftchaos.proxy.measurement.effects import Effects
from raftchaos.proxy.results.proxy_statistics import ProxyStatistics
from raftchaos.proxy.spec.proxy_spec import NODE_LEASE, FaultSpec, ProxySpec
from raftchaos.proxy.spec.redirects import DrainRequest, RedirectRules, RedirectSpec

_READ_BYTES = 65536


class ControlChannel:
    """Sends and receives framed messages with file descriptors. It supports one sender and one receiver at a time."""

    def __init__(self, sock: socket.socket) -> None:
        sock.setblocking(False)
        self._sock = sock
        self._loop = asyncio.get_running_loop()
        self._frames = FrameDecoder()
        self._fds: list[int] = []
        self._waiters: set[asyncio.Future[None]] = set()
        self.is_closed = False

    async def send(self, message: Any, fds: Sequence[int] = (), *, timeout: float) -> None:
        """Send one message within `timeout` seconds.

        Raises OSError or TimeoutError, or FrameError if the message is too large.
        """
        data = memoryview(checked_frame(msgpack.encode(message)))
        ancillary = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", fds))] if fds else []
        deadline = self._loop.time() + timeout
        while data:
            try:
                bytes_sent = self._sock.sendmsg([data], ancillary)
            except BlockingIOError:
                async with asyncio.timeout_at(deadline):
                    await self._wait_until_ready(self._loop.add_writer, self._loop.remove_writer)
                continue
            data = data[bytes_sent:]
            ancillary = []

    async def receive[T](self, message_type: type[T], *, timeout: float | None = None) -> tuple[T, list[int]] | None:
        """Return the next message and its file descriptors, or None if the other end has closed the connection.

        The caller must close the descriptors. `timeout` limits the wait for the first byte. The rest of the frame must
        arrive within `limits.CONTROL_CALL_TIMEOUT`. Raises OSError, TimeoutError or FrameError, after which the
        connection is unusable.
        """
        if not self._frames:
            async with asyncio.timeout(timeout):
                if not await self._read_more():
                    return None
        body = self._frames.next_frame()
        if body is None:
            body = await self._read_rest_of_frame()
        try:
            message = unpack(body, message_type)
        except ValueError as error:
            raise FrameError(f"invalid message: {error}") from None
        fds = self._fds
        self._fds = []
        return message, fds

    def close(self) -> None:
        """Close the connection and any unclaimed file descriptors. Pending calls raise OSError. Idempotent."""
        if self.is_closed:
            return
        self.is_closed = True
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_exception(ConnectionError("the connection was closed locally"))
        self._loop.remove_reader(self._sock)
        self._loop.remove_writer(self._sock)
        close_all(self._fds)
        self._fds = []
        self._sock.close()

    async def _read_rest_of_frame(self) -> bytes:
        async with asyncio.timeout(limits.CONTROL_CALL_TIMEOUT):
            while (body := self._frames.next_frame()) is None:
                if not await self._read_more():
                    raise FrameError("the connection was closed in the middle of a frame")
        return body

    async def _read_more(self) -> bool:
        """Read more data into the frame buffer. Return False at the end of the stream."""
        while True:
            try:
                data, fds = receive_with_fds(self._sock, _READ_BYTES, ANCILLARY_BUFFER_BYTES)
            except BlockingIOError:
                await self._wait_until_ready(self._loop.add_reader, self._loop.remove_reader)
                continue
            self._fds += fds
            if len(self._fds) > limits.MAX_CONTROL_FDS:
                raise FrameError("too many file descriptors")
            self._frames.feed(data)
            return bool(data)

    async def _wait_until_ready(self, register: Callable[..., Any], unregister: Callable[[Any], Any]) -> None:
        """Wait until the socket is readable or writable, depending on the event loop methods that are passed."""
        waiter: asyncio.Future[None] = self._loop.create_future()
        self._waiters.add(waiter)
        register(self._sock, lambda: None if waiter.done() else waiter.set_result(None))
        try:
            await waiter
        finally:
            self._waiters.discard(waiter)
            if not self.is_closed:
                unregister(self._sock)


def close_all(fds: Sequence[int]) -> None:
    """Close file descriptors, ignoring errors."""
    for fd in fds:
        with contextlib.suppress(OSError):
            os.close(fd)


class ProxyClient:
    """A connection to the proxy process. Concurrent calls are sent one after the other.

    Every call raises Refused if the process rejects the request, or FaultRefused if the process rejects a fault. If
    there is no response within the timeout, the call raises ProxyUnavailable and the connection is closed. The time
    that a call waits for earlier calls does not count toward its timeout.
    """

    def __init__(self, channel: ControlChannel, path: Path) -> None:
        self._channel = channel
        self._path = path
        self._lock = asyncio.Lock()
        self._last_request_id = 0
        self._role: str | None = None
        self._needs_reconnect = False  # This is set when a call was cancelled midway.

    @classmethod
    async def connect(cls, path: Path, *, timeout: float = limits.CONTROL_CALL_TIMEOUT) -> Self:
        """Connect to the process that listens at `path`. Raises ProxyUnavailable."""
        return cls(await cls._open_channel(path, timeout), path)

    @staticmethod
    async def _open_channel(path: Path, timeout: float) -> ControlChannel:
        sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        sock.setblocking(False)
        try:
            with short_socket_path(path) as name:
                async with asyncio.timeout(timeout):
                    await asyncio.get_running_loop().sock_connect(sock, name)
        except (OSError, TimeoutError) as error:
            sock.close()
            raise ProxyUnavailable(f"cannot connect to the proxy process at {path}: {error}") from None
        except asyncio.CancelledError:
            sock.close()
            raise
        return ControlChannel(sock)

    @property
    def is_closed(self) -> bool:
        """Whether the connection is unusable."""
        return self._channel.is_closed and not self._needs_reconnect

    def close(self) -> None:
        """Close the connection, leaving the process running. Idempotent."""
        self._needs_reconnect = False
        self._channel.close()

    async def call[T](
        self,
        operation: str,
        argument: Any = None,
        result_type: type[T] = Any,  # type: ignore[assignment]
        *,
        timeout: float = limits.CONTROL_CALL_TIMEOUT,
    ) -> T:
        """Send one request, and return its result as `result_type`."""
        result, fds = await self.call_with_fds(operation, argument, result_type, timeout=timeout)
        close_all(fds)
        return result

    async def call_with_fds[T](
        self,
        operation: str,
        argument: Any,
        result_type: type[T],
        fds: Sequence[int] = (),
        *,
        timeout: float = limits.CONTROL_CALL_TIMEOUT,
    ) -> tuple[T, list[int]]:
        """Send a request with descriptors. Return the result and the received descriptors, which the caller closes."""
        try:
            async with self._lock, asyncio.timeout(timeout):
                response, response_fds = await self._reconnect_and_send(operation, argument, fds, timeout)
            if response.error is None:
                return unpack(response.result, result_type), response_fds
        except (OSError, TimeoutError, ValueError) as error:  # A ValueError means a malformed response.
            self.close()
            raise ProxyUnavailable(
                f"{operation!r} call to the proxy process at {self._path} failed: {str(error) or type(error).__name__}"
            ) from None
        close_all(response_fds)
        error_class = FaultRefused if operation in ("inject", "set_faults") else Refused
        raise error_class(response.error)

    async def _reconnect_and_send(
        self, operation: str, argument: Any, fds: Sequence[int], timeout: float
    ) -> tuple[EncodedControlResponse, list[int]]:
        if self._needs_reconnect:
            self._channel = await self._open_channel(self._path, timeout)
            self._needs_reconnect = False
            if self._role:
                await self._round_trip("hello", self._role, (), timeout)
        return await self._round_trip(operation, argument, fds, timeout)

    async def _round_trip(
        self, operation: str, argument: Any, fds: Sequence[int], timeout: float
    ) -> tuple[EncodedControlResponse, list[int]]:
        if self._channel.is_closed:
            raise ConnectionError("the connection is closed")
        self._last_request_id += 1
        try:
            await self._channel.send(ControlRequest(self._last_request_id, operation, argument), fds, timeout=timeout)
            message_and_fds = await self._channel.receive(EncodedControlResponse)
        except asyncio.CancelledError:
            self._needs_reconnect = not self._channel.is_closed
            self._channel.close()  # A late response would be mistaken for that of the next request.
            raise
        if message_and_fds is None:
            raise ConnectionError("the connection was closed")
        response, response_fds = message_and_fds
        if response.id != self._last_request_id:
            close_all(response_fds)
            raise FrameError("the response belongs to another request")
        return message_and_fds

    async def hello(self, *, role: str = "main", timeout: float = limits.CONTROL_CALL_TIMEOUT) -> ProcessInfo:
        """Announce this client's role, and return the identity and state of the proxy process.

        The main raftchaos process uses the role "main". The proxy process exits if no client with that role has been
        connected for too long.
        """
        process_info = await self.call("hello", role, ProcessInfo, timeout=timeout)
        self._role = role
        return process_info

    async def set_lease(self, end: float, lease: str = NODE_LEASE) -> None:
        """Extend a lease to `end` (CLOCK_BOOTTIME, seconds), unless it already ends later."""
        await self.call("lease", LeaseExtension(end, lease))

    async def add_proxy(self, spec: ProxySpec, *listeners: HasFileno) -> str:
        """Start a proxy on copies of the listening sockets, and return the address at which it listens."""
        address, fds = await self.call_with_fds("add_proxy", spec, str, [listener.fileno() for listener in listeners])
        close_all(fds)
        return address

    async def add_redirect(self, spec: RedirectSpec, *sockets: HasFileno) -> None:
        """Start the proxy of a redirect on copies of the sockets. It ends with its last fault or with its process."""
        await self.call_with_fds("add_redirect", spec, type(None), [sock.fileno() for sock in sockets])

    async def set_redirect_rules(self, rules: RedirectRules, owner: HasFileno) -> None:
        """Replace the rules of a redirect that has a fault. The caller must then close its copy of their socket."""
        await self.call_with_fds("set_redirect_rules", rules, type(None), [owner.fileno()])

    async def redirects(self) -> list[str]:
        """Return the names of the active redirects."""
        return await self.call("redirects", None, list[str])

    async def drain_redirect(self, request: DrainRequest) -> int:
        """Switch a fault off, and drain its redirect unless another fault is on. Return the number of connections."""
        return await self.call("drain_redirect", request, int)

    async def remove_proxy(self, name: str) -> None:
        """Stop a proxy and its connections. Idempotent."""
        await self.call("remove_proxy", name)

    async def take_sockets(self) -> dict[str, socket.socket]:
        """Return copies of the listening sockets, by proxy name."""
        names, fds = await self.call_with_fds("take_sockets", None, list[str])
        if len(names) != len(fds):
            close_all(fds)
            self.close()
            raise ProxyUnavailable(f"received {len(fds)} sockets for {len(names)} proxies")
        return {name: socket.socket(fileno=fd) for name, fd in zip(names, fds, strict=True)}

    async def drain(self) -> None:
        """Have the process close its copies of the listening sockets, and keep its connections. Idempotent."""
        await self.call("drain")

    async def set_faults(self, specs: Sequence[FaultSpec]) -> dict[str, str]:
        """Replace all active faults with `specs`. Return the reason for each refused fault, by key."""
        return await self.call("set_faults", specs, dict[str, str])

    async def inject(self, spec: FaultSpec) -> None:
        """Inject a fault or change its parameters. Idempotent."""
        await self.call("inject", spec)

    async def revert(self, *keys: str) -> dict[str, Effects]:
        """Revert faults, and return their effects by key. The keys cannot be injected again. Idempotent."""
        return await self.call("revert", keys, dict[str, Effects])

    async def active(self) -> dict[str, tuple[str, str]]:
        """Return the type and the proxy of every active fault, by key."""
        return await self.call("active", None, dict[str, tuple[str, str]])

    async def effects(self) -> dict[str, Effects]:
        """Return the effects of active faults, and of ended faults until `forget` is called, by key."""
        return await self.call("effects", None, dict[str, Effects])

    async def forget(self, key: str) -> None:
        """Discard the effect counters of a fault that has ended."""
        await self.call("forget", key)

    async def reset_totals(self) -> None:
        """Begin the traffic totals at zero, without the names of any endpoint or operation."""
        await self.call("reset_totals")

    async def telemetry(self) -> Telemetry:
        """Return the traffic buckets and log lines since the last call, and the traffic totals since their reset.

        The operation's name, "cells", is the protocol's term for traffic buckets.
        """
        return await self.call("cells", None, Telemetry)

    async def stats(self) -> dict[str, ProxyStatistics]:
        """Return the counters of each proxy, by name."""
        return await self.call("stats", None, dict[str, ProxyStatistics])

    async def shutdown(self) -> None:
        """Ask the process to exit."""
        await self.call("shutdown")
