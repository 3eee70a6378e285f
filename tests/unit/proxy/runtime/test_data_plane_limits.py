"""Tests that a proxy refuses connections at its limit and serves again once connections close."""

import asyncio
import contextlib
import ssl
from pathlib import Path
from typing import cast

import pytest
import uvloop

from raftchaos.common import limits
from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.control.listening import listen_on
from raftchaos.proxy.runtime.data_plane import DataPlane
from raftchaos.proxy.spec.proxy_spec import ProxySpec
from tests.support.proxy.process_driver import echo
from tests.support.tls.server_certificates import write_certificate

Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Client:
    """A client of one proxy, which uses TLS if the proxy terminates it."""

    def __init__(self, port: int, certificate: str) -> None:
        self.port = port
        self.tls = ssl.create_default_context(cafile=certificate) if certificate else None

    async def connect(self) -> Stream:
        name = "shop.test" if self.tls else None
        return await asyncio.open_connection("127.0.0.1", self.port, ssl=self.tls, server_hostname=name)

    async def try_connect(self) -> Stream | None:
        """Return a working connection, or None if the proxy closed it."""
        with contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
            reader, writer = await self.connect()
            try:
                writer.write(b"?")
                if await reader.readexactly(1) == b"?":
                    return reader, writer
            except ConnectionError, asyncio.IncompleteReadError:
                writer.transport.abort()
        return None


async def _fill_and_drain(certificate: str, key: str) -> None:
    service = await asyncio.start_server(echo, "127.0.0.1", 0)
    plane = DataPlane(SystemClock())
    sock = listen_on("127.0.0.1:0")
    port = sock.getsockname()[1]
    upstream = f"127.0.0.1:{service.sockets[0].getsockname()[1]}"
    await plane.add_proxy(ProxySpec("web", f"127.0.0.1:{port}", upstream, certificate, key), sock)
    client = Client(port, certificate)
    async with asyncio.timeout(20):
        streams = [await client.try_connect() for _ in range(limits.MAX_PROXY_CONNECTIONS)]
        assert None not in streams
        for _ in range(3):
            assert await client.try_connect() is None, "the limit is reached"
        for _, writer in filter(None, streams):
            writer.transport.abort()
        # Retry until the proxy has noticed the closed connections.
        while (new_stream := await client.try_connect()) is None:
            pass
        new_stream[1].transport.abort()
    await plane.stop()
    service.close()
    await asyncio.wait(asyncio.all_tasks() - {cast(asyncio.Task[None], asyncio.current_task())}, timeout=10)
    await asyncio.sleep(0.01)  # The service's transports close one loop iteration after its tasks end.


@pytest.mark.parametrize("loop", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
@pytest.mark.parametrize("secure", [False, True], ids=["plain", "tls"])
def test_a_proxy_that_was_full_serves_again(
    loop: object, secure: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MAX_PROXY_CONNECTIONS", 4)
    certificate, key = write_certificate(tmp_path) if secure else ("", "")
    with asyncio.Runner(loop_factory=loop) as runner:  # type: ignore[arg-type]
        runner.run(_fill_and_drain(certificate, key))
