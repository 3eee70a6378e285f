"""A proxy before a service that speaks TLS, as services outside do."""

from __future__ import annotations

import asyncio
import logging
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from raftchaos.agent.proxy_config import listen_on
from raftchaos.clock import SystemClock
from raftchaos.core.ports.proxy_spec import FaultSpec, ProxySpec
from raftchaos.model.catalog_text import explain_no_effect
from raftchaos.model.faults.catalog import FAULTS
from raftchaos.proxy.runtime.data_plane import DataPlane
from tests.support.proxy_loop import run_in_proxy_loop
from tests.support.services.https_services import HostEchoService
from tests.support.tls.server_certificates import write_certificate
from tests.support.waiting import until


class World:
    """A service, and a proxy before it."""

    def __init__(self, plane: DataPlane, service: HostEchoService, port: int, listen: tuple[str, int]) -> None:
        self.plane = plane
        self.service = service
        self.port = port
        self.listen = listen

    async def ask(self, *, times: int = 1) -> list[bytes]:
        """The answers to requests on one connection; b"" if it was closed."""
        reader, writer = await asyncio.open_connection(*self.listen)
        found = []
        for _ in range(times):
            writer.write(b"GET /charges HTTP/1.1\r\nHost: 127.0.0.1:19443\r\n\r\n")
            async with asyncio.timeout(10):
                head = await reader.read(4096)
            found.append(head)
        writer.close()
        return found


@asynccontextmanager
async def world(
    folder: Path, *, name: str = "localhost", trusted: bool = True, ends_tls: bool = False
) -> AsyncIterator[World]:
    """`name` is that of the service's certificate."""
    certificate, key = write_certificate(folder, name)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    context.set_alpn_protocols(["h2", "http/1.1"])
    service = HostEchoService()
    plane = DataPlane(SystemClock())
    sock = listen_on("127.0.0.1:0")
    server = await asyncio.start_server(service.answer, "127.0.0.1", 0, ssl=context)
    port = server.sockets[0].getsockname()[1]
    listen = sock.getsockname()
    own = (certificate, key) if ends_tls else ("", "")
    upstream = f"https://localhost:{port}"
    ca = certificate if trusted else ""
    spec = ProxySpec("pay", f"127.0.0.1:{listen[1]}", upstream, *own, ca=ca)
    await plane.add_proxy(spec, sock)
    try:
        yield World(plane, service, port, listen)
    finally:
        await plane.stop()
        server.close()


def test_the_service_is_asked_by_its_own_name(tmp_path: Path) -> None:
    async def check() -> None:
        async with world(tmp_path) as made:
            for answer in await made.ask(times=3):
                assert answer.endswith(b"Host: localhost:%d http/1.1" % made.port)
            await until(lambda: made.service.open == 0)  # a client that has left leaves no connection
            assert made.plane.stats()["pay"].requests == 3

    run_in_proxy_loop(check())


def test_faults_of_http_work_there(tmp_path: Path) -> None:
    async def check() -> None:
        async with world(tmp_path) as made:
            made.plane.extend_lease(SystemClock().boot() + 60)
            parameters = {"statusCode": 503}
            made.plane.inject(FaultSpec("a#0@pay", "http_error", "pay", parameters, 1, SystemClock().boot() + 60))
            assert (await made.ask())[0].startswith(b"HTTP/1.1 503")
            made.plane.revert(["a#0@pay"])
            assert (await made.ask())[0].startswith(b"HTTP/1.1 200")

    run_in_proxy_loop(check())


@pytest.mark.parametrize(("name", "trusted"), [("other.test", True), ("localhost", False)])
def test_a_service_that_does_not_prove_its_name_gets_nothing(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, name: str, trusted: bool
) -> None:
    async def check() -> None:
        async with world(tmp_path, name=name, trusted=trusted) as made:
            assert await made.ask() == [b""]
            assert await made.ask() == [b""]
            assert made.plane.stats()["pay"].upstream_errors == 2

    with caplog.at_level(logging.WARNING):
        run_in_proxy_loop(check())
    assert [record.message.count("certificate verify failed") for record in caplog.records] == [1]


def test_a_client_with_tls_names_the_service_itself_or_refuses_the_certificate(tmp_path: Path) -> None:
    async def ask(made: World, trusted: str | None) -> bytes:
        context = ssl.create_default_context(cafile=trusted)
        reader, writer = await asyncio.open_connection(*made.listen, ssl=context, server_hostname="localhost")
        writer.write(b"GET /charges HTTP/1.1\r\nHost: api.pay.test\r\n\r\n")
        try:
            return await reader.read(4096)
        finally:
            writer.close()

    async def check() -> None:
        async with world(tmp_path, ends_tls=True) as made:
            assert b"Host: api.pay.test" in await ask(made, str(tmp_path / "tls.crt"))
            made.plane.extend_lease(SystemClock().boot() + 60)
            for host, status in (("other.test", b"200"), ("*host", b"503")):
                parameters = {"statusCode": 503, "match": {"host": [host]}}
                made.plane.inject(FaultSpec("a#0@pay", "http_error", "pay", parameters, 1, SystemClock().boot() + 60))
                assert (await ask(made, str(tmp_path / "tls.crt"))).startswith(b"HTTP/1.1 " + status)
            with pytest.raises(ssl.SSLCertVerificationError):
                await ask(made, None)
            await until(lambda: made.plane.stats()["pay"].distrusted == 1)
            effect = made.plane.revert(["a#0@pay"])["a#0@pay"]
            assert explain_no_effect(FAULTS["http_error"], "proxy:pay", effect) == (
                "clients refused the certificate of the proxy 1 time"
            )

    run_in_proxy_loop(check())
