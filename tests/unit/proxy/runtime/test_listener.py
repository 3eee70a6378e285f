"""Tests of a proxy's listening socket, which can stop and resume listening without losing its port."""

import asyncio
import contextlib
import errno
import os
import resource
import socket

import pytest

from raftchaos.proxy.__main__ import new_event_loop
from raftchaos.proxy.control.listening import listen_on
from raftchaos.proxy.runtime.listener import ProxyListener
from tests.support.waiting import until

Address = tuple[str, int]


def listen_with_reuseaddr(address: Address) -> socket.socket:
    """Listen with SO_REUSEADDR, as most servers do to start beside a predecessor's open connections."""
    sock = socket.socket()
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind(address)
        sock.listen()
    except OSError:
        sock.close()
        raise
    return sock


class TrackedConnection(asyncio.Protocol):
    closed = False

    def connection_lost(self, _: Exception | None) -> None:
        self.closed = True


async def connect(address: Address) -> asyncio.StreamWriter:
    async with asyncio.timeout(10):
        return (await asyncio.open_connection(*address))[1]


async def test_a_refusing_port_stays_reserved_and_listens_again_beside_open_connections() -> None:
    sock = listen_on("127.0.0.1:0")
    address = sock.getsockname()
    served: list[TrackedConnection] = []

    def accept() -> TrackedConnection:
        served.append(TrackedConnection())
        return served[-1]

    listener = ProxyListener(sock, accept)
    await listener.start()
    open_client = await connect(address)
    for cycle in range(2):
        listener.set_open(False)
        with pytest.raises(ConnectionRefusedError):
            await connect(address)
        for host in ("127.0.0.1", "0.0.0.0"):
            with pytest.raises(OSError) as caught:
                listen_with_reuseaddr((host, address[1])).close()
            assert caught.value.errno == errno.EADDRINUSE
        listener.set_open(True)
        (await connect(address)).close()
        await until(lambda cycle=cycle: [connection.closed for connection in served[1:]] == [True] * (cycle + 1))
    open_client.close()
    await until(lambda: served[0].closed)
    await listener.stop()
    sock.close()


@pytest.mark.parametrize("host", ["127.0.0.1", "[::1]"])
async def test_a_port_can_listen_only_to_report_arriving_clients(host: str) -> None:
    client_arrived = asyncio.Event()
    accepted: list[asyncio.Protocol] = []

    def accept() -> asyncio.Protocol:
        accepted.append(asyncio.Protocol())
        return accepted[-1]

    with listen_on(f"{host}:0") as sock:
        address = sock.getsockname()[:2]
        listener = ProxyListener(sock, accept)
        await listener.start()
        for was_open in (True, False):  # The port was listening before, or was closed.
            listener.set_open(was_open)
            listener.set_open(True, client_arrived.set)
            clients = [socket.create_connection(address, 10) for _ in range(3)]
            await asyncio.wait_for(client_arrived.wait(), 10)
            count, sockets_to_reset = listener.accept_for_reset()
            assert (count, len(sockets_to_reset), listener.accept_for_reset()) == (3, 3, (0, []))
            for accepted_socket in sockets_to_reset:
                accepted_socket.close()
            for client in clients:
                with pytest.raises(ConnectionResetError):
                    client.recv(1)
                client.close()
        assert not accepted
        listener.set_open(True)
        (await connect(address)).close()
        await until(lambda: accepted)
        await listener.stop()


async def test_a_new_listener_reopens_a_socket_that_its_predecessor_left_refusing() -> None:
    sock = listen_on("127.0.0.1:0")
    address = sock.getsockname()
    first = ProxyListener(sock, asyncio.Protocol)
    await first.start()
    open_client = await connect(address)
    first.set_open(False)
    await first.stop()
    second = ProxyListener(sock, asyncio.Protocol)
    await second.start()
    (await connect(address)).close()
    open_client.close()
    await second.stop()
    sock.close()


async def _count_iterations_until_accepted(clients: int) -> int:
    accepted = 0

    def accept() -> asyncio.Protocol:
        nonlocal accepted
        accepted += 1
        return asyncio.Protocol()

    with listen_on("127.0.0.1:0") as sock, contextlib.ExitStack() as stack:
        for _ in range(clients):
            stack.enter_context(socket.create_connection(sock.getsockname()))
        listener = ProxyListener(sock, accept)
        await listener.start()
        iterations = 0
        async with asyncio.timeout(10):
            while accepted < clients:
                iterations += 1
                await asyncio.sleep(0)
        await listener.stop()
    return iterations


def test_pending_connections_are_accepted_in_batches() -> None:
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        assert runner.run(_count_iterations_until_accepted(160)) < 40


async def _connect_after_factory_error() -> None:
    failures = iter([True])
    served = asyncio.Event()

    def accept() -> asyncio.Protocol:
        if next(failures, False):
            raise ValueError("a defect")
        served.set()
        return asyncio.Protocol()

    with listen_on("127.0.0.1:0") as sock:
        listener = ProxyListener(sock, accept)
        await listener.start()
        try:
            async with asyncio.timeout(10):
                (await connect(sock.getsockname())).close()
                (await connect(sock.getsockname())).close()
                await served.wait()
        finally:
            await listener.stop()


def test_an_error_in_the_protocol_factory_loses_only_one_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("raftchaos.proxy.runtime.listener.PROXY_ACCEPT_BATCH", 1)
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        runner.run(_connect_after_factory_error())


async def test_a_listener_that_cannot_start_for_lack_of_file_descriptors_accepts_nothing() -> None:
    accepted: list[asyncio.Protocol] = []

    def accept() -> asyncio.Protocol:
        accepted.append(asyncio.Protocol())
        return accepted[-1]

    with listen_on("127.0.0.1:0") as sock:
        listener = ProxyListener(sock, accept)
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        lowest_free_fd = os.dup(sock.fileno())
        os.close(lowest_free_fd)
        resource.setrlimit(resource.RLIMIT_NOFILE, (lowest_free_fd + 3, hard))
        try:
            with pytest.raises(OSError) as caught:
                await listener.start()
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        assert caught.value.errno == errno.EMFILE
        waiting_client = await connect(sock.getsockname())
        for _ in range(10):
            await asyncio.sleep(0)
        assert not accepted
        waiting_client.close()
        await listener.stop()


async def test_a_client_that_arrives_during_a_fault_is_served_once_file_descriptors_are_free(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("raftchaos.proxy.runtime.listener._LISTEN_RETRY_SECONDS", 0.01)
    served: list[TrackedConnection] = []
    attempts = 0

    def accept() -> TrackedConnection:
        served.append(TrackedConnection())
        return served[-1]

    def on_arrival() -> None:
        nonlocal attempts
        attempts += 1
        listener.accept_pending(lambda accepted, _: listener.admit(accepted, (0.0, None)))

    with listen_on("127.0.0.1:0") as sock, socket.create_connection(sock.getsockname(), 10) as waiting_client:
        listener = ProxyListener(sock, accept)
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        lowest_free_fd = os.dup(sock.fileno())
        os.close(lowest_free_fd)
        resource.setrlimit(resource.RLIMIT_NOFILE, (lowest_free_fd, hard))
        try:
            listener.set_open(True, on_arrival)
            await until(lambda: attempts > 1)
            assert not served
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        await until(lambda: served)
        waiting_client.close()
        await until(lambda: served[0].closed)
        await listener.stop()
