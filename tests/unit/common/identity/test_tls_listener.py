"""Tests of the TLS listener under a burst of connections, and of the addresses at which it listens."""

import asyncio
import socket
from pathlib import Path
from typing import Any

from raftchaos.common.identity.certificates import CertificateAuthority
from raftchaos.common.identity.tls import PeerTlsContexts
from raftchaos.common.identity.tls_listener import TlsListener
from tests.support.tls.cluster_certificates import CLUSTER, peer_files

BURST = 60
MAX_HANDSHAKES = 4


async def test_a_burst_leaves_no_more_pending_handshakes_than_the_limit(tmp_path: Path) -> None:
    contexts = PeerTlsContexts(*peer_files(tmp_path / "peer", CertificateAuthority.create(CLUSTER), "node-1"))
    refused: list[object] = []
    listener = TlsListener(
        contexts.api,
        asyncio.Protocol,
        on_handshake_error=lambda address, _: refused.append(address),
        max_handshakes=MAX_HANDSHAKES,
        handshake_timeout=60.0,
    )
    port = await listener.start("127.0.0.1", 0, backlog=BURST)
    loop = asyncio.get_running_loop()
    # The kernel accepts all of them.
    clients = [socket.create_connection(("127.0.0.1", port), 5) for _ in range(BURST)]
    for client in clients:
        client.setblocking(False)
    readers = [loop.create_task(_until_closed(client)) for client in clients]
    async with asyncio.timeout(10):
        while sum(reader.done() for reader in readers) < BURST - MAX_HANDSHAKES:
            await asyncio.wait(
                [reader_task for reader_task in readers if not reader_task.done()], return_when=asyncio.FIRST_COMPLETED
            )
    assert listener.pending_handshakes == MAX_HANDSHAKES
    assert len(refused) == BURST - MAX_HANDSHAKES
    listener.close()
    await listener.wait_closed()
    async with asyncio.timeout(10):
        await asyncio.gather(*readers)
    for client in clients:
        client.close()


async def test_the_ipv6_wildcard_accepts_both_families_and_reports_plain_ipv4_addresses(tmp_path: Path) -> None:
    contexts = PeerTlsContexts(*peer_files(tmp_path / "peer", CertificateAuthority.create(CLUSTER), "node-1"))
    clients: asyncio.Queue[Any] = asyncio.Queue()
    listener = TlsListener(
        contexts.api, asyncio.Protocol, on_handshake_error=lambda address, _: clients.put_nowait(address)
    )
    port = await listener.start("::", 0, backlog=BURST)
    for host in ("127.0.0.1", "::1"):
        with socket.create_connection((host, port), 5) as client:
            client.sendall(b"\x16 is no handshake")
            assert (await asyncio.wait_for(clients.get(), 10))[0] == host
    listener.close()
    await listener.wait_closed()


async def _until_closed(client: socket.socket) -> None:
    try:
        assert await asyncio.get_running_loop().sock_recv(client, 1) == b""
    except ConnectionError:
        return
