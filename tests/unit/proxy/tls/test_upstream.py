"""Tests of a proxy whose upstream uses TLS, as external services do."""

import asyncio
import logging
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from botocore import auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.control.listening import listen_on
from raftchaos.proxy.results.coverage import Coverage, Miss, MissCause
from raftchaos.proxy.runtime.data_plane import DataPlane
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec
from tests.support.proxy_loop import run_in_proxy_loop
from tests.support.services.https_services import HostEchoService
from tests.support.tls.server_certificates import write_certificate
from tests.support.waiting import until


class HttpsProxy:
    """An HTTPS service with a proxy in front of it."""

    def __init__(self, plane: DataPlane, service: HostEchoService, port: int, listen: tuple[str, int]) -> None:
        self.plane = plane
        self.service = service
        self.port = port
        self.listen = listen

    async def get(self, *, times: int = 1) -> list[bytes]:
        """Return the responses to requests on one connection, or b"" once it is closed."""
        reader, writer = await asyncio.open_connection(*self.listen)
        responses = []
        for _ in range(times):
            writer.write(b"GET /charges HTTP/1.1\r\nHost: 127.0.0.1:19443\r\n\r\n")
            async with asyncio.timeout(10):
                head = await reader.read(4096)
            responses.append(head)
        writer.close()
        return responses


@asynccontextmanager
async def https_proxy(
    folder: Path, *, name: str = "localhost", trusted: bool = True, ends_tls: bool = False
) -> AsyncIterator[HttpsProxy]:
    """Run the service, with a certificate for `name`, and its proxy."""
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
    proxy_credentials = (certificate, key) if ends_tls else ("", "")
    upstream = f"https://localhost:{port}"
    ca = certificate if trusted else ""
    spec = ProxySpec("pay", f"127.0.0.1:{listen[1]}", upstream, *proxy_credentials, ca=ca)
    await plane.add_proxy(spec, sock)
    try:
        yield HttpsProxy(plane, service, port, listen)
    finally:
        await plane.stop()
        server.close()


def test_the_host_header_is_rewritten_to_the_name_of_the_service(tmp_path: Path) -> None:
    async def check() -> None:
        async with https_proxy(tmp_path) as proxy:
            for response in await proxy.get(times=3):
                assert response.endswith(b"Host: localhost:%d http/1.1" % proxy.port)
            await until(lambda: proxy.service.open == 0)  # No connection remains after the client has left.
            assert proxy.plane.stats()["pay"].requests == 3

    run_in_proxy_loop(check())


def keeps_host(folder: Path, target: str, headers: dict[str, str]) -> bool:
    """Return whether the service gets the client's Host header."""
    fields = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    responses = []

    async def send() -> None:
        async with https_proxy(folder) as proxy, asyncio.timeout(30):
            reader, writer = await asyncio.open_connection(*proxy.listen)
            writer.write(f"GET {target} HTTP/1.1\r\nHost: proxy.test\r\n{fields}\r\n".encode())
            responses.append(await reader.readuntil(b" http/1.1"))
            writer.close()

    run_in_proxy_loop(send())
    return b"Host: proxy.test" in responses[0]


@pytest.mark.parametrize(
    ("signer", "covers_host"), [("S3SigV4Auth", True), ("S3SigV4QueryAuth", True), ("HmacV1Auth", False)]
)
def test_a_host_header_that_botocore_has_signed_is_kept(tmp_path: Path, signer: str, covers_host: bool) -> None:
    request = AWSRequest("GET", "http://proxy.test/bucket/key", {"Content-Type": "text/plain"})
    getattr(auth, signer)(Credentials("id", "secret"), "s3", "us-east-1").add_auth(request)
    assert keeps_host(tmp_path, request.url.removeprefix("http://proxy.test"), dict(request.headers)) is covers_host


@pytest.mark.parametrize(
    ("name", "value", "covers_host"),
    [
        ("Authorization", "HMAC-SHA256 Credential=a&SignedHeaders=x-ms-date;host&Signature=b", True),
        ("Authorization", "HMAC-SHA256 SignedHeaders=x-forwarded-host, Signature=b", False),
        ("Authorization", "Bearer host", False),
        ("Signature", 'keyId="a",headers="(request-target) host date",signature="b"', True),
        ("Signature-Input", 'sig=("@method" "@authority");keyid="a"', True),
        ("Signature-Input", 'sig=("@method" "@path");keyid="a"', False),
    ],
)
def test_other_signatures_keep_the_host_header_if_they_cover_it(
    tmp_path: Path, name: str, value: str, covers_host: bool
) -> None:
    assert keeps_host(tmp_path, "/", {name: value}) is covers_host


def test_http_faults_work_with_an_https_upstream(tmp_path: Path) -> None:
    async def check() -> None:
        async with https_proxy(tmp_path) as proxy:
            proxy.plane.extend_lease(SystemClock().boot() + 60)
            parameters = {"statusCode": 503}
            proxy.plane.inject(FaultSpec("a#0@pay", "http_error", "pay", parameters, 1, SystemClock().boot() + 60))
            assert (await proxy.get())[0].startswith(b"HTTP/1.1 503")
            proxy.plane.revert(["a#0@pay"])
            assert (await proxy.get())[0].startswith(b"HTTP/1.1 200")

    run_in_proxy_loop(check())


@pytest.mark.parametrize(("name", "trusted"), [("other.test", True), ("localhost", False)])
def test_a_service_with_an_invalid_certificate_gets_no_request(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, name: str, trusted: bool
) -> None:
    async def check() -> None:
        async with https_proxy(tmp_path, name=name, trusted=trusted) as proxy:
            assert await proxy.get() == [b""]
            assert await proxy.get() == [b""]
            assert proxy.plane.stats()["pay"].upstream_errors == 2

    with caplog.at_level(logging.WARNING):
        run_in_proxy_loop(check())
    assert [record.message.count("certificate verify failed") for record in caplog.records] == [1]


def test_a_client_with_tls_names_the_service_itself_or_refuses_the_certificate(tmp_path: Path) -> None:
    async def get_over_tls(proxy: HttpsProxy, trusted: str | None) -> bytes:
        context = ssl.create_default_context(cafile=trusted)
        reader, writer = await asyncio.open_connection(*proxy.listen, ssl=context, server_hostname="localhost")
        writer.write(b"GET /charges HTTP/1.1\r\nHost: api.pay.test\r\n\r\n")
        try:
            return await reader.read(4096)
        finally:
            writer.close()

    async def check() -> None:
        async with https_proxy(tmp_path, ends_tls=True) as proxy:
            assert b"Host: api.pay.test" in await get_over_tls(proxy, str(tmp_path / "tls.crt"))
            proxy.plane.extend_lease(SystemClock().boot() + 60)
            for host, status in (("other.test", b"200"), ("*host", b"503")):
                parameters = {"statusCode": 503, "match": {"host": [host]}}
                proxy.plane.inject(FaultSpec("a#0@pay", "http_error", "pay", parameters, 1, SystemClock().boot() + 60))
                assert (await get_over_tls(proxy, str(tmp_path / "tls.crt"))).startswith(b"HTTP/1.1 " + status)
            with pytest.raises(ssl.SSLCertVerificationError):
                await get_over_tls(proxy, None)
            await until(lambda: proxy.plane.stats()["pay"].certificate_rejections == 1)
            effect = proxy.plane.revert(["a#0@pay"])["a#0@pay"]
            assert Coverage.from_effect(effect).could_not_be_affected == (Miss(MissCause.CERTIFICATE_REJECTED, 1),)

    run_in_proxy_loop(check())


def test_signed_and_unsigned_requests_can_share_a_connection(tmp_path: Path) -> None:
    signature = b"Authorization: AWS4-HMAC-SHA256 SignedHeaders=host, Signature=a\r\n"

    async def check() -> None:
        async with https_proxy(tmp_path) as proxy, asyncio.timeout(30):
            reader, writer = await asyncio.open_connection(*proxy.listen)
            for field in (signature, b"", signature, signature, b""):
                writer.write(b"GET / HTTP/1.1\r\nHost: proxy.test\r\n%s\r\n" % field)
                assert (b"Host: proxy.test" in await reader.readuntil(b" http/1.1")) is bool(field)
            writer.close()

    run_in_proxy_loop(check())
