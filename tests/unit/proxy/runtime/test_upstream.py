"""Tests that a service with several addresses is reached at one that responds."""

import asyncio
import contextlib
import socket
from collections.abc import Iterator

import pytest

from raftchaos.common.subprocesses.spawn import new_event_loop
from raftchaos.proxy.runtime.upstream import connect
from tests.support.waiting import finish_closing_after


class AddressRecorder(asyncio.Protocol):
    address: tuple[str, int] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.address = transport.get_extra_info("peername")[:2]
        transport.close()


class Greeter(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport.write(b"hello")  # type: ignore[attr-defined]
        transport.close()


class Receiver(asyncio.Protocol):
    def __init__(self, received: asyncio.Queue[bytes | None]) -> None:
        self.received = received

    def data_received(self, data: bytes) -> None:
        self.received.put_nowait(data)

    def connection_lost(self, exc: Exception | None) -> None:
        self.received.put_nowait(None)


@pytest.fixture
def silent() -> Iterator[tuple[str, int]]:
    """The address of an unreachable host: the socket's backlog is full, so the kernel drops new connections."""
    with contextlib.ExitStack() as stack:
        sock = stack.enter_context(socket.socket())
        sock.bind(("127.0.0.1", 0))
        sock.listen(0)
        for _ in range(4):
            waiting = stack.enter_context(socket.socket())
            waiting.setblocking(False)
            waiting.connect_ex(sock.getsockname())
        yield sock.getsockname()


@pytest.fixture
def refusing() -> Iterator[tuple[str, int]]:
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        yield sock.getsockname()


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
def test_the_next_address_is_tried_when_the_first_is_silent_or_refuses(host, silent, refusing) -> None:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET

    async def connect_to_any() -> tuple[tuple[str, int] | None, tuple[str, int]]:
        server = await asyncio.get_running_loop().create_server(asyncio.Protocol, host, 0, family=family)
        address = server.sockets[0].getsockname()
        first = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", dead_address) for dead_address in (silent, refusing)]
        protocol = AddressRecorder()
        async with server, asyncio.timeout(10):
            await connect(lambda: protocol, [*first, (family, socket.SOCK_STREAM, 6, "", address)])
        return protocol.address, address[:2]

    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        actual, expected = runner.run(finish_closing_after(connect_to_any()))
    assert actual == expected


@pytest.mark.parametrize("new_loop", [new_event_loop, asyncio.new_event_loop])
def test_a_connection_to_one_of_several_addresses_lives_on_with_either_loop(new_loop, refusing) -> None:
    async def read_greeting() -> bytes | None:
        received: asyncio.Queue[bytes | None] = asyncio.Queue()
        server = await asyncio.get_running_loop().create_server(Greeter, "127.0.0.1", 0)
        endpoints = [refusing, server.sockets[0].getsockname()]
        async with server, asyncio.timeout(10):
            addresses = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", endpoint) for endpoint in endpoints]
            await connect(lambda: Receiver(received), addresses)
            return await received.get()

    with asyncio.Runner(loop_factory=new_loop) as runner:
        assert runner.run(finish_closing_after(read_greeting())) == b"hello"


def test_the_error_is_reported_when_all_addresses_refuse(refusing) -> None:
    address = (socket.AF_INET, socket.SOCK_STREAM, 6, "", refusing)
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        for addresses in ([address], [address, address]):
            with pytest.raises(ConnectionRefusedError):
                runner.run(finish_closing_after(connect(AddressRecorder, addresses)))
