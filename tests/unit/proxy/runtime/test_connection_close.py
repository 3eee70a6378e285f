"""Tests that each end of a connection sees the other end close as it would without a proxy."""

import asyncio
import contextlib
import os
import signal
import socket
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from raftchaos.proxy.control.supervisor import ProxySupervisor
from raftchaos.proxy.runtime.endpoints import configure_socket, reset_on_close
from raftchaos.proxy.spec.proxy_spec import ProxySpec
from tests.support.proxy.process_driver import listener, request
from tests.support.proxy_loop import run_in_proxy_loop
from tests.support.waiting import until

LINGER_RESET = b"\1\0\0\0\0\0\0\0"  # A `struct linger` with which closing sends RST.


@contextlib.asynccontextmanager
async def both_ends(process: ProxySupervisor) -> AsyncIterator[tuple[socket.socket, socket.socket]]:
    """Yield the sockets of a client and a service that are connected through a proxy."""
    loop = asyncio.get_running_loop()
    with listener() as sock, listener() as server, socket.socket() as client:
        listen, upstream = (f"127.0.0.1:{endpoint.getsockname()[1]}" for endpoint in (sock, server))
        await process.add_proxy(ProxySpec("ends", listen, upstream), sock)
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
async def test_a_client_reset_reaches_the_service(process: ProxySupervisor, sent: bytes) -> None:
    """Otherwise the service would mistake half a file for a complete one."""
    loop = asyncio.get_running_loop()
    async with both_ends(process) as (client, service):
        await loop.sock_sendall(client, sent)
        assert await loop.sock_recv(service, 1000) == sent
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, LINGER_RESET)
        client.close()
        with pytest.raises(ConnectionResetError):
            await loop.sock_recv(service, 1000)


async def test_a_response_arrives_although_the_service_read_only_the_request_head(process: ProxySupervisor) -> None:
    """The service resets when more data arrives, so the proxy's next write fails before it has read the response."""
    loop = asyncio.get_running_loop()
    head = request("PUT", "/a", Content_Length="1000000")
    response = b"HTTP/1.1 413 Too Large\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
    async with both_ends(process) as (client, service):
        await loop.sock_sendall(client, head + b"x" * 1000)
        assert await loop.sock_recv(service, len(head)) == head
        assert process.pid is not None
        os.kill(process.pid, signal.SIGSTOP)
        try:
            stat = Path(f"/proc/{process.pid}/stat")
            await until(lambda: stat.read_text().rpartition(")")[2].split()[0] == "T")
            await loop.sock_sendall(client, b"x" * 1000)
            await loop.sock_sendall(service, response)
            service.close()
        finally:
            os.kill(process.pid, signal.SIGCONT)
        assert await loop.sock_recv(client, 1000) == response


@pytest.mark.parametrize("set_options", [reset_on_close, configure_socket])
def test_a_socket_that_is_already_closed_is_left_alone(set_options: Callable[[asyncio.Transport], None]) -> None:
    async def check() -> None:
        with listener() as server:
            transport, _ = await asyncio.get_running_loop().create_connection(asyncio.Protocol, *server.getsockname())
            sock = transport.get_extra_info("socket")
            transport.abort()
            await until(lambda: sock.fileno() < 0)
            set_options(transport)

    run_in_proxy_loop(check())
