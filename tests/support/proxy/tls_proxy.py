"""A proxy in the test's own process that terminates TLS in front of an HTTPS service."""

import asyncio
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.control.listening import listen_on
from raftchaos.proxy.runtime.data_plane import DataPlane
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec
from raftchaos.proxy.tls.mitm_ca import ensure_host_certificates
from tests.support.services.https_services import HostEchoService
from tests.support.tls.server_certificates import write_certificate


class TlsProxy:
    """A proxy that terminates TLS on behalf of a service."""

    def __init__(self, plane: DataPlane, port: int, trusted: Path) -> None:
        self.plane = plane
        self.port = port
        self.trusted = trusted

    def inject(self, fault: str = "tls_handshake", **parameters: object) -> None:
        end = SystemClock().boot() + 60
        self.plane.extend_lease(end)
        self.plane.inject(FaultSpec("a#0@pay", fault, "pay", parameters, 1, end))

    def effect(self) -> dict[str, int]:
        return self.plane.fault_table.effect("a#0@pay")

    async def run_client(self, *command: str) -> str:
        """Run a client program and return its output without line breaks."""
        process = await asyncio.create_subprocess_exec(*command, stdout=-1, stderr=asyncio.subprocess.STDOUT)
        async with asyncio.timeout(20):
            return " ".join((await process.communicate())[0].decode().split())

    async def get(self, host: str = "localhost") -> bytes:
        """Return the response that a client gets if it trusts the proxy."""
        context = ssl.create_default_context(cafile=self.trusted)
        async with asyncio.timeout(20):
            reader, writer = await asyncio.open_connection("127.0.0.1", self.port, ssl=context, server_hostname=host)
            writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
            response = await reader.read(4096)
        writer.close()
        return response


@asynccontextmanager
async def tls_proxy(folder: Path) -> AsyncIterator[TlsProxy]:
    certificate, key = write_certificate(folder, "localhost")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    context.set_alpn_protocols(["http/1.1"])
    server = await asyncio.start_server(HostEchoService().answer, "127.0.0.1", 0, ssl=context)
    upstream = f"https://localhost:{server.sockets[0].getsockname()[1]}"
    proxy_certificate, trusted = ensure_host_certificates(folder / "certificates", "localhost")
    (folder / "trusted.pem").write_text(trusted)
    plane = DataPlane(SystemClock())
    sock = listen_on("127.0.0.1:0")
    port = sock.getsockname()[1]
    await plane.add_proxy(
        ProxySpec("pay", f"127.0.0.1:{port}", upstream, str(proxy_certificate), str(proxy_certificate), ca=certificate),
        sock,
    )
    try:
        yield TlsProxy(plane, port, folder / "trusted.pem")
    finally:
        await plane.stop()
        server.close()
