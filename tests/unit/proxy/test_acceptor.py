"""The listening socket of a proxy: taken down and up again, its port kept meanwhile."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import resource
import socket

import pytest

from raftchaos import limits
from raftchaos.agent.proxy_config import listen_on
from raftchaos.proxy.__main__ import new_event_loop
from raftchaos.proxy.runtime.listener import ProxyListener
from tests.support.waiting import until

Address = tuple[str, int]


def serve(address: Address) -> socket.socket:
    """A server that listens as nearly all do: beside the open connections of the one before (SO_REUSEADDR)."""
    sock = socket.socket()
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind(address)
        sock.listen()
    except OSError:
        sock.close()
        raise
    return sock


class Served(asyncio.Protocol):
    left = False

    def connection_lost(self, _: Exception | None) -> None:
        self.left = True


async def connected(address: Address) -> asyncio.StreamWriter:
    async with asyncio.timeout(10):
        return (await asyncio.open_connection(*address))[1]


async def test_a_port_that_refuses_is_taken_by_nobody_and_listens_again_beside_open_connections() -> None:
    sock = listen_on("127.0.0.1:0")
    address = sock.getsockname()
    served: list[Served] = []

    def accept() -> Served:
        served.append(Served())
        return served[-1]

    acceptor = ProxyListener(sock, accept)
    await acceptor.start()
    stays = await connected(address)
    for turn in range(2):
        acceptor.set_open(False)
        with pytest.raises(ConnectionRefusedError):
            await connected(address)
        for host in ("127.0.0.1", "0.0.0.0"):
            with pytest.raises(OSError) as found:
                serve((host, address[1])).close()
            assert found.value.errno == errno.EADDRINUSE
        acceptor.set_open(True)
        (await connected(address)).close()
        await until(lambda turn=turn: [one.left for one in served[1:]] == [True] * (turn + 1))
    stays.close()
    await until(lambda: served[0].left)
    await acceptor.stop()
    sock.close()


@pytest.mark.parametrize("host", ["127.0.0.1", "[::1]"])
async def test_a_port_may_listen_only_to_learn_that_somebody_comes(host: str) -> None:
    came = asyncio.Event()
    accepted: list[asyncio.Protocol] = []

    def accept() -> asyncio.Protocol:
        accepted.append(asyncio.Protocol())
        return accepted[-1]

    with listen_on(f"{host}:0") as sock:
        address = sock.getsockname()[:2]
        acceptor = ProxyListener(sock, accept)
        await acceptor.start()
        for before in (True, False):  # it listened, or was closed
            acceptor.set_open(before)
            acceptor.set_open(True, came.set)
            clients = [socket.create_connection(address, 10) for _ in range(3)]
            await asyncio.wait_for(came.wait(), 10)
            count, turned = acceptor.accept_for_reset()
            assert (count, len(turned), acceptor.accept_for_reset()) == (3, 3, (0, []))
            for one in turned:
                one.close()
            for client in clients:
                with pytest.raises(ConnectionResetError):
                    client.recv(1)
                client.close()
        assert not accepted
        acceptor.set_open(True)
        (await connected(address)).close()
        await until(lambda: accepted)
        await acceptor.stop()


async def test_a_new_process_listens_on_a_socket_that_the_last_one_had_taken_down() -> None:
    sock = listen_on("127.0.0.1:0")
    address = sock.getsockname()
    first = ProxyListener(sock, asyncio.Protocol)
    await first.start()
    stays = await connected(address)
    first.set_open(False)
    await first.stop()
    second = ProxyListener(sock, asyncio.Protocol)
    await second.start()
    (await connected(address)).close()
    stays.close()
    await second.stop()
    sock.close()


async def _turns_until_accepted(clients: int) -> int:
    accepted = 0

    def accept() -> asyncio.Protocol:
        nonlocal accepted
        accepted += 1
        return asyncio.Protocol()

    with listen_on("127.0.0.1:0") as sock, contextlib.ExitStack() as open_ones:
        for _ in range(clients):
            open_ones.enter_context(socket.create_connection(sock.getsockname()))
        acceptor = ProxyListener(sock, accept)
        await acceptor.start()
        turns = 0
        async with asyncio.timeout(10):
            while accepted < clients:
                turns += 1
                await asyncio.sleep(0)
        await acceptor.stop()
    return turns


def test_who_waits_to_be_accepted_does_not_wait_a_turn_of_the_busy_loop_for_each_before() -> None:
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        assert runner.run(_turns_until_accepted(160)) < 40


async def _served_after_a_defect() -> None:
    failures = iter([True])
    served = asyncio.Event()

    def accept() -> asyncio.Protocol:
        if next(failures, False):
            raise ValueError("a defect")
        served.set()
        return asyncio.Protocol()

    with listen_on("127.0.0.1:0") as sock:
        acceptor = ProxyListener(sock, accept)
        await acceptor.start()
        try:
            async with asyncio.timeout(10):
                (await connected(sock.getsockname())).close()
                (await connected(sock.getsockname())).close()
                await served.wait()
        finally:
            await acceptor.stop()


def test_a_defect_costs_one_connection_and_not_the_port(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PROXY_ACCEPT_BATCH", 1)
    with asyncio.Runner(loop_factory=new_event_loop) as runner:
        runner.run(_served_after_a_defect())


async def test_an_acceptor_for_which_file_descriptors_are_lacking_lets_nobody_in() -> None:
    entered: list[asyncio.Protocol] = []

    def accept() -> asyncio.Protocol:
        entered.append(asyncio.Protocol())
        return entered[-1]

    with listen_on("127.0.0.1:0") as sock:
        acceptor = ProxyListener(sock, accept)
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        free = os.dup(sock.fileno())
        os.close(free)
        resource.setrlimit(resource.RLIMIT_NOFILE, (free + 3, hard))
        try:
            with pytest.raises(OSError) as found:
                await acceptor.start()
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        assert found.value.errno == errno.EMFILE
        waits = await connected(sock.getsockname())
        for _ in range(10):
            await asyncio.sleep(0)
        assert not entered
        waits.close()
        await acceptor.stop()


async def test_who_comes_under_a_fault_while_file_descriptors_are_lacking_is_served_later(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("raftchaos.proxy.runtime.listener._LISTEN_RETRY_SECONDS", 0.01)
    served: list[Served] = []
    tries = 0

    def accept() -> Served:
        served.append(Served())
        return served[-1]

    def come() -> None:
        nonlocal tries
        tries += 1
        acceptor.accept_pending(lambda accepted, _: acceptor.admit(accepted, (0.0, None)))

    with listen_on("127.0.0.1:0") as sock, socket.create_connection(sock.getsockname(), 10) as waits:
        acceptor = ProxyListener(sock, accept)
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        free = os.dup(sock.fileno())
        os.close(free)
        resource.setrlimit(resource.RLIMIT_NOFILE, (free, hard))
        try:
            acceptor.set_open(True, come)
            await until(lambda: tries > 1)
            assert not served
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        await until(lambda: served)
        waits.close()
        await until(lambda: served[0].left)
        await acceptor.stop()
