"""How a connection ends is told to its other end as it would be without a proxy."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import socket
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftchaos.core.ports.proxy_spec import ProxySpec
from raftchaos.proxy.control.supervisor import ProxySupervisor
from tests.support.proxy.process_driver import listener, request
from tests.support.waiting import until

RESET = b"\1\0\0\0\0\0\0\0"  # struct linger: closing sends RST


@contextlib.asynccontextmanager
async def both_ends(process: ProxySupervisor) -> AsyncIterator[tuple[socket.socket, socket.socket]]:
    """A client's socket, and that of the service behind a proxy, once they are connected."""
    loop = asyncio.get_running_loop()
    with listener() as sock, listener() as server, socket.socket() as client:
        own, upstream = (f"127.0.0.1:{each.getsockname()[1]}" for each in (sock, server))
        await process.add_proxy(ProxySpec("ends", own, upstream), sock)
        server.setblocking(False)
        client.setblocking(False)
        async with asyncio.timeout(30):
            await loop.sock_connect(client, sock.getsockname())
            service, _ = await loop.sock_accept(server)
            with service:
                service.setblocking(False)
                yield client, service
        await process.remove_proxy("ends")


@pytest.mark.parametrize("sent", [b"\0 a file", request("PUT", "/a", b"half of it")[:-5]])
async def test_a_service_learns_that_its_client_broke_off(process: ProxySupervisor, sent: bytes) -> None:
    """Else it would take half a file for a whole one."""
    loop = asyncio.get_running_loop()
    async with both_ends(process) as (client, service):
        await loop.sock_sendall(client, sent)
        assert await loop.sock_recv(service, 1000) == sent
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
        client.close()
        with pytest.raises(ConnectionResetError):
            await loop.sock_recv(service, 1000)


async def test_an_answer_arrives_though_the_service_took_only_the_head(process: ProxySupervisor) -> None:
    """It breaks the connection as more comes: our next write fails before we have read the answer."""
    loop = asyncio.get_running_loop()
    head = request("PUT", "/a", Content_Length="1000000")
    answer = b"HTTP/1.1 413 Too Large\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
    async with both_ends(process) as (client, service):
        await loop.sock_sendall(client, head + b"x" * 1000)
        assert await loop.sock_recv(service, len(head)) == head
        assert process.pid is not None
        os.kill(process.pid, signal.SIGSTOP)
        try:
            stat = Path(f"/proc/{process.pid}/stat")
            await until(lambda: stat.read_text().rpartition(")")[2].split()[0] == "T")
            await loop.sock_sendall(client, b"x" * 1000)
            await loop.sock_sendall(service, answer)
            service.close()
        finally:
            os.kill(process.pid, signal.SIGCONT)
        assert await loop.sock_recv(client, 1000) == answer
