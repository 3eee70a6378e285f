"""Tests with clients that verify a proxy's certificate: under the `tls_handshake` fault, and with pinning."""

import asyncio
import base64
import hashlib
import ssl
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from raftchaos.common.system.clock import SystemClock
from raftchaos.proxy.control.listening import listen_on
from raftchaos.proxy.runtime.data_plane import DataPlane
from raftchaos.proxy.spec.proxy_spec import FaultSpec, ProxySpec
from raftchaos.proxy.tls.mitm_ca import ensure_host_certificates
from raftchaos.proxy.tls.pinning import MAX_TLS_CLIENT_KINDS, TLS_PASSTHROUGH_SECONDS, PinningDetector
from tests.support.proxy_loop import run_in_proxy_loop
from tests.support.services.https_services import HostEchoService
from tests.support.tls.server_certificates import write_certificate
from tests.support.waiting import until

PYTHON_CLIENT = """
import socket, ssl, sys
context = ssl.create_default_context(cafile=sys.argv[2])
with socket.create_connection(("127.0.0.1", int(sys.argv[1]))) as plain:
    try:
        context.wrap_socket(plain, server_hostname="localhost").close()
    except ssl.SSLError as error:
        print(error)
"""
NODE_CLIENT = """
const [port, ca] = process.argv.slice(1)
const options = {host: "localhost", family: 4, port, ca: require("fs").readFileSync(ca)}
require("https").get(options, answer => answer.resume()).on("error", error => console.log(error.message))
"""
CLIENT_ERRORS = {
    "expired": ("certificate has expired", "certificate has expired", "certificate has expired"),
    "wrongName": (
        "certificate is not valid for 'localhost'",
        "Host: localhost. is not in the cert",
        "no alternative certificate subject name",
    ),
    "unknownAuthority": ("self-signed certificate", "self-signed certificate", "self-signed certificate"),
    "incompleteChain": ("unable to get local issuer", "unable to verify the first", "unable to get local issuer"),
}
"""The error messages of Python, Node and curl for each certificate problem."""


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


@pytest.mark.parametrize("problem", CLIENT_ERRORS)
def test_clients_report_the_injected_certificate_problem(tmp_path: Path, problem: str) -> None:
    async def check() -> None:
        async with tls_proxy(tmp_path) as proxy:
            proxy.inject(problem=problem)
            port = str(proxy.port)
            trusted = str(proxy.trusted)
            curl = "curl", "--silent", "--show-error", "--ipv4", f"https://localhost:{port}", "--cacert", trusted
            outputs = await asyncio.gather(
                proxy.run_client(sys.executable, "-c", PYTHON_CLIENT, port, trusted),
                proxy.run_client("node", "-e", NODE_CLIENT, port, trusted),
                proxy.run_client(*curl),
                proxy.run_client(*curl, "--insecure"),
            )
            for output, expected in zip(outputs, CLIENT_ERRORS[problem], strict=False):
                assert expected in output
            assert "Host:" in outputs[-1], "a client that accepts the certificate reaches the service"
            await until(lambda: proxy.effect() == {"affected": 4, "connections": 4, "refused": 3})
            assert proxy.plane.stats()["pay"].certificate_rejections == 0
            proxy.plane.revert(["a#0@pay"])
            assert b"200 OK" in await proxy.get()

    run_in_proxy_loop(check())


def test_a_slow_handshake_ends_with_the_fault(tmp_path: Path) -> None:
    async def check() -> None:
        async with tls_proxy(tmp_path) as proxy:
            proxy.inject(problem="slow", delayMs=300)
            start = time.monotonic()
            assert b"200 OK" in await proxy.get()
            assert time.monotonic() - start > 0.3
            proxy.inject(problem="slow", delayMs=60_000)
            pending = asyncio.create_task(proxy.get())
            await until(lambda: proxy.effect()["affected"] == 2)
            proxy.plane.revert(["a#0@pay"])
            assert b"200 OK" in await pending

    run_in_proxy_loop(check())


def test_only_matching_clients_are_affected(tmp_path: Path) -> None:
    async def check() -> None:
        async with tls_proxy(tmp_path) as proxy:
            proxy.inject(problem="expired", match={"clientAddress": ["192.0.2.1"]})
            assert b"200 OK" in await proxy.get()
            assert proxy.effect() == {"affected": 0, "unmatched": 1}

    run_in_proxy_loop(check())


def test_a_client_that_pins_the_real_certificate_counts_as_distrusting(tmp_path: Path) -> None:
    async def check() -> None:
        async with tls_proxy(tmp_path) as proxy:
            pinned = "--pinnedpubkey", "sha256//AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="
            url = f"https://localhost:{proxy.port}"
            assert "public key" in await proxy.run_client(
                "curl", "-sS", "-4", "--cacert", str(proxy.trusted), *pinned, url
            )
            await until(lambda: proxy.plane.stats()["pay"].certificate_rejections == 1)
            assert b"200 OK" in await proxy.get()
            assert proxy.plane.stats()["pay"].certificate_rejections == 1

    run_in_proxy_loop(check())


def test_only_a_client_that_pins_the_key_is_passed_through(tmp_path: Path) -> None:
    async def check() -> None:
        async with tls_proxy(tmp_path) as proxy:
            key = x509.load_pem_x509_certificate((tmp_path / "tls.crt").read_bytes()).public_key()
            digest = hashlib.sha256(key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)).digest()
            curl = "curl", "-sS4ik", f"https://localhost:{proxy.port}"
            pinning_curl = *curl, "--pinnedpubkey", f"sha256//{base64.b64encode(digest).decode()}"
            proxy.inject("http_error", statusCode=503)
            assert "503" in await proxy.run_client(*curl)
            for _ in range(3):  # The pinning client looks like the one that has just trusted the proxy.
                await until(lambda: proxy.plane.stats()["pay"].active == 0)
                assert "pinned_certificate" not in proxy.effect()
                assert "public key" in await proxy.run_client(*pinning_curl)
            await until(lambda: proxy.effect().get("pinned_certificate") == 1)
            assert "200 OK" in await proxy.run_client(*pinning_curl)
            assert b" 503 " in await proxy.get()
            assert proxy.effect()["pinned_certificate"] == 2

    run_in_proxy_loop(check())


def test_a_fault_counts_an_earlier_passed_through_connection(tmp_path: Path) -> None:
    async def check() -> None:
        async with tls_proxy(tmp_path) as proxy:
            context = ssl.create_default_context(cafile=tmp_path / "tls.crt")
            connect = partial(
                asyncio.open_connection, "127.0.0.1", proxy.port, ssl=context, server_hostname="localhost"
            )
            with pytest.raises(ssl.SSLCertVerificationError):
                await connect()
            await until(lambda: proxy.plane.stats()["pay"].certificate_rejections == 1)
            reader, writer = await connect()
            proxy.inject("latency", latencyMs=1)
            assert proxy.effect()["pinned_certificate"] == 1
            await proxy.plane.remove_proxy("pay")
            assert await asyncio.wait_for(reader.read(), 10) == b""
            writer.close()

    run_in_proxy_loop(check())


def test_a_pool_that_closes_unused_connections_stays_in_the_experiment(tmp_path: Path) -> None:
    async def check() -> None:
        async with tls_proxy(tmp_path) as proxy:
            context = ssl.create_default_context(cafile=proxy.trusted)
            connect = partial(
                asyncio.open_connection, "127.0.0.1", proxy.port, ssl=context, server_hostname="localhost"
            )
            reader, used = await connect()
            used.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
            await reader.read(4096)
            for _ in range(4):
                (await connect())[1].close()
                await until(lambda: proxy.plane.stats()["pay"].active == 1)
            assert b"200 OK" in await proxy.get()
            assert proxy.plane.stats()["pay"].passthrough_connections == 0
            used.close()

    run_in_proxy_loop(check())


def test_rejections_expire_except_during_a_fault_and_are_bounded() -> None:
    detector = PinningDetector()
    caller = ("127.0.0.1", 0)
    detector.record_rejection(caller, 0)
    late = TLS_PASSTHROUGH_SECONDS
    queries = [(late - 1, False), (late, True), (late, False), (late, True)]
    assert [detector.should_pass_through(caller, *query) for query in queries] == [True, True, False, False]
    for fingerprint in range(MAX_TLS_CLIENT_KINDS + 1):
        detector.record_rejection(("127.0.0.1", fingerprint), 0)
    assert [detector.should_pass_through(("127.0.0.1", fingerprint), 0, False) for fingerprint in (0, 1)] == [
        False,
        True,
    ]
