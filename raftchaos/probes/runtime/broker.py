"""The remote procedure calls through which the sandboxed probe process uses its helper processes.

The probe process checks the health of services. The helpers perform the operations that the sandbox forbids
(`raftchaos.probes.access.unprivileged_ops` and `raftchaos.probes.runtime.privileged_ops`). A request is one message
with a function's name and arguments. Each request carries its own reply socket, so that no request waits for another.
Closing the reply socket cancels the request.

A reply is a pair. For an error, the pair holds the error's class name and details. Otherwise it holds an empty string
and the return value.
"""

import asyncio
import contextlib
import logging
import os
import socket
from collections.abc import Callable, Coroutine, Mapping
from typing import Any, Final

from msgspec import convert

from raftchaos.common.records.record import pack, unpack
from raftchaos.common.system.threads import DedicatedThread, shielded
from raftchaos.measurements.probe_failures import HelperFailed, ProbeFailure
from raftchaos.probes.access.interface import ProbeUnavailableError
from raftchaos.probes.access.unprivileged_ops import AddressBlockedError, ConnectingSocket, start_connect

_RECV_BYTES: Final = 65_536
_MAX_CONCURRENT_REQUESTS: Final = 1_000  # Each request may need a thread.
_OS_ERRORS_BY_NAME: Final[Mapping[str, type[Exception]]] = {
    error.__name__: error for error in (AddressBlockedError, socket.gaierror, OSError)
}
"""The errors that a reply can carry, in addition to `ProbeUnavailableError`."""

log = logging.getLogger(__name__)


class Broker:
    """The sandboxed process's client for one helper."""

    def __init__(self, channel: socket.socket) -> None:
        self._channel = channel

    def start_connect(self, host: str, port: int) -> PendingSocket:
        """Ask the helper to connect to an IP address.

        The returned socket is usable only after it has been passed to `BrokeredEventLoop.sock_connect`.
        """
        return PendingSocket(fileno=self._send_request(start_connect.__name__, host, port).detach())

    def call(self, function_name: str, *arguments: object) -> asyncio.Future[Any]:
        """Call a function in the helper and return its future result. Cancelling the future cancels the request."""
        loop = asyncio.get_running_loop()
        reply_socket = self._send_request(function_name, *arguments)
        reply = bytearray()
        future = loop.create_future()
        reply_socket.setblocking(False)

        # A callback is used instead of a task, because creating a task would double the cost of a call.
        def on_readable() -> None:
            try:
                while data := reply_socket.recv(_RECV_BYTES):
                    reply.extend(data)
            except BlockingIOError:
                return  # The reply is not complete yet.
            except ConnectionError:
                pass  # The helper has died, which is treated as the end of the reply.
            loop.remove_reader(reply_socket)
            try:
                future.set_result(_decode_reply(bytes(reply)))
            except Exception as error:  # noqa: BLE001 - The future passes it to the caller.
                future.set_exception(error)

        def close_reply_socket(_: object) -> None:
            loop.remove_reader(reply_socket)
            reply_socket.close()

        loop.add_reader(reply_socket, on_readable)
        future.add_done_callback(close_reply_socket)
        return future

    def _send_request(self, function_name: str, *arguments: object) -> socket.socket:
        """Send a request to the helper, and return the socket on which the reply will arrive."""
        reply_socket, helper_end = socket.socketpair()
        with helper_end:
            try:
                socket.send_fds(self._channel, [pack((function_name, arguments))], [helper_end.fileno()])
            except ConnectionError:
                # The helper has died. Exit, so that the main process restarts this process and its helpers.
                os._exit(1)
        return reply_socket


class PendingSocket(ConnectingSocket):
    """A placeholder for a connection that the helper is opening.

    This object wraps the reply socket until the helper sends the connection's socket.
    """

    async def receive_socket(self) -> None:
        """Wait for the helper's socket and take over its descriptor. Raises OSError if the helper sent none."""
        loop = asyncio.get_running_loop()
        readable = loop.create_future()
        loop.add_reader(self, readable.set_result, None)
        try:
            await readable
        finally:
            loop.remove_reader(self)
        data, fds, *_ = socket.recv_fds(self, _RECV_BYTES, 1)
        _decode_reply(data)
        self.close()
        self.__init__(fileno=fds[0])  # type: ignore[misc]
        self.setblocking(False)


class BrokeredEventLoop(asyncio.SelectorEventLoop):
    """An event loop that can connect a `PendingSocket`."""

    async def sock_connect(self, sock: socket.socket, address: Any) -> None:
        """Wait until the helper has delivered the socket, and then until the connection is established."""
        if isinstance(sock, PendingSocket):
            await sock.receive_socket()
        await super().sock_connect(sock, address)


class BrokeredWorker(DedicatedThread):
    """A replacement for a `DedicatedThread` that runs its calls in a helper process, one at a time."""

    def __init__(self, description: str, broker: Broker) -> None:
        super().__init__(description)
        self._broker = broker

    async def run(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Call the helper's function that has the same name as `function`, and return its result.

        Cancelling the caller does not stop the call in the helper. This matches the behavior of `DedicatedThread`.
        """
        self.mark_busy()
        call = self._broker.call(function.__name__, *arguments)
        call.add_done_callback(self._on_call_done)
        return await shielded(call)

    def _on_call_done(self, _call: object) -> None:
        self.busy = False


async def serve_requests(channel: socket.socket, functions: Mapping[str, Callable[..., Any]]) -> None:
    """Serve requests in a helper until the sandboxed process closes the channel.

    Args:
        functions: The functions that can be called, by name. Each returns plain data, a socket or a coroutine.
    """
    loop = asyncio.get_running_loop()
    pending_tasks = set[asyncio.Task[None]]()
    disconnected = loop.create_future()
    channel.setblocking(False)

    def on_request() -> None:
        data, fds, *_ = socket.recv_fds(channel, _RECV_BYTES, 1)
        if not data:
            loop.remove_reader(channel)
            disconnected.set_result(None)
            return
        function_name, arguments = unpack(data, tuple[str, list[Any]])
        reply_socket = socket.socket(fileno=fds[0])
        reply_socket.setblocking(False)
        try:
            result = functions[function_name](*arguments)
        except OSError as error:
            result = error
        if isinstance(result, Coroutine) and len(pending_tasks) >= _MAX_CONCURRENT_REQUESTS:
            result.close()
            result = ProbeUnavailableError(
                HelperFailed(f"{_MAX_CONCURRENT_REQUESTS} other probe requests are already in progress")
            )
        if isinstance(result, Coroutine):
            task = loop.create_task(_reply_when_done(reply_socket, result))
            pending_tasks.add(task)
            task.add_done_callback(pending_tasks.discard)
            return
        with reply_socket, contextlib.suppress(ConnectionError):  # The caller may have cancelled the request.
            if isinstance(result, socket.socket):
                with result:
                    socket.send_fds(reply_socket, [_encode_reply(None)], [result.fileno()])
            else:
                reply_socket.send(_encode_reply(result))

    loop.add_reader(channel, on_request)
    await disconnected
    for task in pending_tasks:
        task.cancel()
    await asyncio.gather(*pending_tasks, return_exceptions=True)


async def _reply_when_done(reply_socket: socket.socket, call: Coroutine[Any, Any, Any]) -> None:
    """Await a call and send its result or error. Cancel the call if the caller closes the reply socket."""
    loop = asyncio.get_running_loop()
    task = asyncio.current_task()
    result = None
    assert task is not None

    def cancel() -> None:
        loop.remove_reader(reply_socket)
        task.cancel()

    # The caller never writes to the reply socket, so it becomes readable only when the caller closes it.
    loop.add_reader(reply_socket, cancel)
    with reply_socket, contextlib.suppress(ConnectionError):
        try:
            result = await call
        except Exception as error:  # noqa: BLE001 - It is sent to the caller.
            result = error
        finally:
            loop.remove_reader(reply_socket)
        await loop.sock_sendall(reply_socket, _encode_reply(result))


def _encode_reply(result: object) -> bytes:
    """Encode a return value or an error as a reply."""
    if isinstance(result, AddressBlockedError):
        return pack((AddressBlockedError.__name__, [result.strerror]))
    if isinstance(result, OSError):
        error_type = socket.gaierror if isinstance(result, socket.gaierror) else OSError
        return pack((error_type.__name__, result.args))
    if isinstance(result, ProbeUnavailableError):
        return pack((ProbeUnavailableError.__name__, result.failure))
    if isinstance(result, BaseException):
        log.error("a request failed", exc_info=result)
        return pack((ProbeUnavailableError.__name__, HelperFailed(str(result) or repr(result))))
    return pack(("", result))


def _decode_reply(data: bytes) -> Any:
    """Return the value in a reply, or raise the error in it."""
    if not data:
        raise ProbeUnavailableError(HelperFailed("the probe helper process has exited"))
    error_name, payload = unpack(data, tuple[str, Any])
    if error_name == ProbeUnavailableError.__name__:
        raise ProbeUnavailableError(convert(payload, ProbeFailure))
    if error_name:
        raise _OS_ERRORS_BY_NAME[error_name](*payload)
    return payload
