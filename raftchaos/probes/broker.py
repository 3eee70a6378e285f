"""How the sealed process that asks questions has things done that it may not do itself: the helpers that it was forked
from do them (`opening`, `powers`).

Each request is one message and has a socket of its own for the answer, so none waits for another. Who closes that
socket has given the request up.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import socket
from collections.abc import Callable, Coroutine, Mapping
from typing import Any, Final

from msgspec import convert

from raftchaos.model.probe_failures import HelperFailed, ProbeFailure
from raftchaos.probes.asking import CannotAsk
from raftchaos.probes.opening import Begun, Closed
from raftchaos.records.record import pack, unpack
from raftchaos.subprocesses.apart import Apart
from raftchaos.subprocesses.shielded import shielded

_PART: Final = 65_536  # bytes
_AT_ONCE: Final = 1_000  # requests, each of which may need a thread
_TOLD: Final[Mapping[str, type[Exception]]] = {error.__name__: error for error in (Closed, socket.gaierror, OSError)}
"""The errors that a request may raise, besides `CannotAsk`."""

log = logging.getLogger(__name__)


class Broker:
    """The sealed side of one helper."""

    def __init__(self, channel: socket.socket) -> None:
        self._channel = channel

    def connecting(self, host: str, port: int) -> Coming:
        """See `opening.connecting`. The socket is of use once the event loop, a `Loop`, was told to connect it."""
        return Coming(fileno=self._asked("connecting", host, port).detach())

    def ask(self, name: str, *arguments: object) -> asyncio.Future[Any]:
        """What this function of the helper returns or raises. Whoever cancels it gives the request up."""
        loop = asyncio.get_running_loop()
        answer, said, found = self._asked(name, *arguments), bytearray(), loop.create_future()
        answer.setblocking(False)

        def take() -> None:  # a task for it would take as long as all else
            try:
                while data := answer.recv(_PART):
                    said.extend(data)
            except BlockingIOError:
                return  # more is to come
            except ConnectionError:
                pass  # the helper is gone, as if it had said nothing more
            loop.remove_reader(answer)
            try:
                found.set_result(_value(bytes(said)))
            except Exception as error:  # noqa: BLE001 - it is for who waits
                found.set_exception(error)

        def end(_: object) -> None:
            loop.remove_reader(answer)
            answer.close()

        loop.add_reader(answer, take)
        found.add_done_callback(end)
        return found

    def _asked(self, name: str, *arguments: object) -> socket.socket:
        ours, theirs = socket.socketpair()
        with theirs:
            try:
                socket.send_fds(self._channel, [pack((name, arguments))], [theirs.fileno()])
            except ConnectionError:
                os._exit(1)  # the helper is gone: main starts all of them anew
        return ours


class Coming(Begun):
    """A socket that a helper connects. Until it comes, this is the line on which it does."""

    async def come(self) -> None:
        """Wait for it. Raises OSError if there is none."""
        loop = asyncio.get_running_loop()
        here = loop.create_future()
        loop.add_reader(self, here.set_result, None)
        try:
            await here
        finally:
            loop.remove_reader(self)
        data, numbers, *_ = socket.recv_fds(self, _PART, 1)
        _value(data)
        self.close()
        self.__init__(fileno=numbers[0])  # type: ignore[misc]
        self.setblocking(False)


class Loop(asyncio.SelectorEventLoop):
    """An event loop whose sockets are connected by a helper."""

    async def sock_connect(self, sock: socket.socket, address: Any) -> None:
        """As every loop does, once the socket is there."""
        if isinstance(sock, Coming):
            await sock.come()
        await super().sock_connect(sock, address)


class Elsewhere(Apart):
    """Runs a function of a helper, one at a time."""

    def __init__(self, what: str, broker: Broker) -> None:
        super().__init__(what)
        self._broker = broker

    async def run(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """See `Apart`: also here a call that hangs cannot be ended."""
        self.begin()
        work = self._broker.ask(function.__name__, *arguments)
        work.add_done_callback(self._ended)
        return await shielded(work)

    def _ended(self, _work: object) -> None:
        self.busy = False


async def serve(channel: socket.socket, functions: Mapping[str, Callable[..., Any]]) -> None:
    """Answer requests until whoever sends them is gone. A function returns plain data or a socket, or is awaited."""
    loop, under_way = asyncio.get_running_loop(), set[asyncio.Task[None]]()
    gone = loop.create_future()
    channel.setblocking(False)

    def take() -> None:
        data, numbers, *_ = socket.recv_fds(channel, _PART, 1)
        if not data:
            loop.remove_reader(channel)
            gone.set_result(None)
            return
        name, arguments = unpack(data, tuple[str, list[Any]])
        answer = socket.socket(fileno=numbers[0])
        answer.setblocking(False)
        try:
            found = functions[name](*arguments)
        except OSError as error:
            found = error
        if isinstance(found, Coroutine) and len(under_way) >= _AT_ONCE:
            found.close()
            found = CannotAsk(HelperFailed(f"{_AT_ONCE} other requests of probes are under way"))
        if isinstance(found, Coroutine):
            task = loop.create_task(_answered(answer, found))
            under_way.add(task)
            task.add_done_callback(under_way.discard)
            return
        with answer, contextlib.suppress(ConnectionError):  # nobody waits for it any more
            if isinstance(found, socket.socket):
                with found:
                    socket.send_fds(answer, [_packed(None)], [found.fileno()])
            else:
                answer.send(_packed(found))

    loop.add_reader(channel, take)
    await gone
    for task in under_way:
        task.cancel()
    await asyncio.gather(*under_way, return_exceptions=True)


async def _answered(answer: socket.socket, work: Coroutine[Any, Any, Any]) -> None:
    """Tell what comes of it, unless nobody waits for that any more."""
    loop, own, found = asyncio.get_running_loop(), asyncio.current_task(), None
    assert own is not None

    def give_up() -> None:
        loop.remove_reader(answer)
        own.cancel()

    loop.add_reader(answer, give_up)
    with answer, contextlib.suppress(ConnectionError):
        try:
            found = await work
        except Exception as error:  # noqa: BLE001 - it is told
            found = error
        finally:
            loop.remove_reader(answer)
        await loop.sock_sendall(answer, _packed(found))


def _packed(found: object) -> bytes:
    """A value, or an error by its name and what it says."""
    if isinstance(found, Closed):
        return pack(("Closed", [found.strerror]))
    if isinstance(found, OSError):
        return pack(("gaierror" if isinstance(found, socket.gaierror) else "OSError", found.args))
    if isinstance(found, CannotAsk):
        return pack(("CannotAsk", found.failure))
    if isinstance(found, BaseException):
        log.error("a request failed", exc_info=found)
        return pack(("CannotAsk", HelperFailed(str(found) or repr(found))))
    return pack(("", found))


def _value(data: bytes) -> Any:
    if not data:
        raise CannotAsk(HelperFailed("the process that does this for probes has ended"))
    kind, found = unpack(data, tuple[str, Any])
    if kind == "CannotAsk":
        raise CannotAsk(convert(found, ProbeFailure))
    if kind:
        raise _TOLD[kind](*found)
    return found
