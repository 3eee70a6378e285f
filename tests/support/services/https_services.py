"""HTTPS servers for tests of probes and proxies."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

from aiohttp import web
from aiohttp.test_utils import RawTestServer

from tests.support.tls.server_certificates import write_certificate

RequestHandler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]


@contextlib.asynccontextmanager
async def https_server(handler: RequestHandler, folder: Path) -> AsyncIterator[dict[str, str]]:
    """Serve HTTPS with a new certificate for localhost, and yield the probe parameters `url` and `caFile`."""
    certificate, key = write_certificate(folder, "localhost")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    service = RawTestServer(handler, host="127.0.0.1")
    await service.start_server(ssl=tls)
    async with service:
        yield {"url": f"https://localhost:{service.port}/", "caFile": certificate}


class HostEchoService:
    """A TLS stream handler that answers each request with its Host header and the connection's ALPN protocol."""

    def __init__(self) -> None:
        self.open = 0

    async def answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.open += 1
        protocol = writer.get_extra_info("ssl_object").selected_alpn_protocol()
        try:
            while head := await reader.readuntil(b"\r\n\r\n"):
                host = next(line for line in head.split(b"\r\n") if line.lower().startswith(b"host:"))
                body = host + b" " + protocol.encode()
                writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
        except (asyncio.IncompleteReadError, ConnectionError, ssl.SSLError):
            pass
        finally:
            self.open -= 1
            writer.close()
