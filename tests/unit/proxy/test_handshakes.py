"""Clients that look at the certificate of a proxy: under the fault `tls_handshake`, and when they accept only one."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import ssl
import sys
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from raftchaos import limits
from raftchaos.agent.proxy_config import listen_on
from raftchaos.clock import SystemClock
from raftchaos.core.ports.proxy_spec import FaultSpec, ProxySpec
from raftchaos.identity.mitm_ca import ensure_host_certificates
from raftchaos.proxy.runtime.data_plane import DataPlane
from raftchaos.proxy.tls.pinning import PinningDetector
from tests.support.proxy_loop import run_in_proxy_loop
from tests.support.services.https_services import HostEchoService
from tests.support.tls.server_certificates import write_certificate
from tests.support.waiting import until

PYTHON = """
import socket, ssl, sys
context = ssl.create_default_context(cafile=sys.argv[2])
with socket.create_connection(("127.0.0.1", int(sys.argv[1]))) as plain:
    try:
        context.wrap_socket(plain, server_hostname="localhost").close()
    except ssl.SSLError as error:
        print(error)
"""
NODE = """
const [port, ca] = process.argv.slice(1)
const options = {host: "localhost", family: 4, port, ca: require("fs").readFileSync(ca)}
require("https").get(options, answer => answer.resume()).on("error", error => console.log(error.message))
"""
SEEN = {
    "expired": ("certificate has expired", "certificate has expired", "certificate has expired"),
    "wrongName": (
        "certificate is not valid for 'localhost'",
        "Host: localhost. is not in the cert",
        "no alternative certificate subject name",
    ),
    "unknownAuthority": ("self-signed certificate", "self-signed certificate", "self-signed certificate"),
    "incompleteChain": ("unable to get local issuer", "unable to verify the first", "unable to get local issuer"),
}
"""What Python, Node and curl say."""


class World:
    """A proxy that stands in for a service."""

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

    async def says(self, *command: str) -> str:
        """What a client that was started so says, without line breaks."""
        process = await asyncio.create_subprocess_exec(*command, stdout=-1, stderr=asyncio.subprocess.STDOUT)
        async with asyncio.timeout(20):
            return " ".join((await process.communicate())[0].decode().split())

    async def asks(self, host: str = "localhost") -> bytes:
        """The answer that a client gets which trusts the proxy."""
        context = ssl.create_default_context(cafile=self.trusted)
        async with asyncio.timeout(20):
            reader, writer = await asyncio.open_connection("127.0.0.1", self.port, ssl=context, server_hostname=host)
            writer.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
            answer = await reader.read(4096)
        writer.close()
        return answer


@asynccontextmanager
async def world(folder: Path) -> AsyncIterator[World]:
    certificate, key = write_certificate(folder, "localhost")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    context.set_alpn_protocols(["http/1.1"])
    server = await asyncio.start_server(HostEchoService().answer, "127.0.0.1", 0, ssl=context)
    upstream = f"https://localhost:{server.sockets[0].getsockname()[1]}"
    own, trusted = ensure_host_certificates(folder / "certificates", "localhost")
    (folder / "trusted.pem").write_text(trusted)
    plane = DataPlane(SystemClock())
    sock = listen_on("127.0.0.1:0")
    port = sock.getsockname()[1]
    await plane.add_proxy(ProxySpec("pay", f"127.0.0.1:{port}", upstream, str(own), str(own), ca=certificate), sock)
    try:
        yield World(plane, port, folder / "trusted.pem")
    finally:
        await plane.stop()
        server.close()


@pytest.mark.parametrize("problem", SEEN)
def test_clients_see_what_is_wrong(tmp_path: Path, require: Callable[[bool, str], None], problem: str) -> None:
    async def check() -> None:
        async with world(tmp_path) as made:
            made.inject(problem=problem)
            port = str(made.port)
            trusted = str(made.trusted)
            curl = "curl", "--silent", "--show-error", "--ipv4", f"https://localhost:{port}", "--cacert", trusted
            said = await asyncio.gather(
                made.says(sys.executable, "-c", PYTHON, port, trusted),
                made.says("node", "-e", NODE, port, trusted),
                made.says(*curl),
                made.says(*curl, "--insecure"),
            )
            for words, expected in zip(said, SEEN[problem], strict=False):
                assert expected in words
            assert "Host:" in said[-1], "who accepts it reaches the service"
            await until(lambda: made.effect() == {"touched": 4, "connections": 4, "refused": 3})
            assert made.plane.stats()["pay"].distrusted == 0
            made.plane.revert(["a#0@pay"])
            assert b"200 OK" in await made.asks()

    run_in_proxy_loop(check())


def test_a_slow_handshake_ends_with_the_fault(tmp_path: Path) -> None:
    async def check() -> None:
        async with world(tmp_path) as made:
            made.inject(problem="slow", delayMs=300)
            since = time.monotonic()
            assert b"200 OK" in await made.asks()
            assert time.monotonic() - since > 0.3
            made.inject(problem="slow", delayMs=60_000)
            asked = asyncio.create_task(made.asks())
            await until(lambda: made.effect()["touched"] == 2)
            made.plane.revert(["a#0@pay"])
            assert b"200 OK" in await asked

    run_in_proxy_loop(check())


def test_only_some_clients_are_picked(tmp_path: Path) -> None:
    async def check() -> None:
        async with world(tmp_path) as made:
            made.inject(problem="expired", match={"clientAddress": ["192.0.2.1"]})
            assert b"200 OK" in await made.asks()
            assert made.effect() == {"touched": 0, "unmatched": 1}

    run_in_proxy_loop(check())


def test_a_client_that_knows_the_real_certificate_is_told_from_one_that_asks_for_nothing(tmp_path: Path) -> None:
    async def check() -> None:
        async with world(tmp_path) as made:
            pinned = "--pinnedpubkey", "sha256//AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="
            url = f"https://localhost:{made.port}"
            assert "public key" in await made.says("curl", "-sS", "-4", "--cacert", str(made.trusted), *pinned, url)
            await until(lambda: made.plane.stats()["pay"].distrusted == 1)
            assert b"200 OK" in await made.asks()
            assert made.plane.stats()["pay"].distrusted == 1

    run_in_proxy_loop(check())


def test_who_pins_the_key_passes_unread_and_others_do_not(tmp_path: Path) -> None:
    async def check() -> None:
        async with world(tmp_path) as made:
            key = x509.load_pem_x509_certificate((tmp_path / "tls.crt").read_bytes()).public_key()
            digest = hashlib.sha256(key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)).digest()
            curl = "curl", "-sS4ik", f"https://localhost:{made.port}"
            pins = *curl, "--pinnedpubkey", f"sha256//{base64.b64encode(digest).decode()}"
            made.inject("http_error", statusCode=503)
            assert "503" in await made.says(*curl)
            for _ in range(3):  # it looks like the one that has just trusted
                await until(lambda: made.plane.stats()["pay"].active == 0)
                assert "unread_pinned" not in made.effect()
                assert "public key" in await made.says(*pins)
            await until(lambda: made.effect().get("unread_pinned") == 1)
            assert "200 OK" in await made.says(*pins)
            assert b" 503 " in await made.asks()
            assert made.effect()["unread_pinned"] == 2

    run_in_proxy_loop(check())


def test_a_fault_counts_an_unread_connection_that_is_older(tmp_path: Path) -> None:
    async def check() -> None:
        async with world(tmp_path) as made:
            context = ssl.create_default_context(cafile=tmp_path / "tls.crt")
            connect = partial(asyncio.open_connection, "127.0.0.1", made.port, ssl=context, server_hostname="localhost")
            with pytest.raises(ssl.SSLCertVerificationError):
                await connect()
            await until(lambda: made.plane.stats()["pay"].distrusted == 1)
            reader, writer = await connect()
            made.inject("latency", latencyMs=1)
            assert made.effect()["unread_pinned"] == 1
            await made.plane.remove_proxy("pay")
            assert await asyncio.wait_for(reader.read(), 10) == b""
            writer.close()

    run_in_proxy_loop(check())


def test_a_pool_that_closes_unused_connections_stays_in_the_experiment(tmp_path: Path) -> None:
    async def check() -> None:
        async with world(tmp_path) as made:
            context = ssl.create_default_context(cafile=made.trusted)
            connect = partial(asyncio.open_connection, "127.0.0.1", made.port, ssl=context, server_hostname="localhost")
            reader, used = await connect()
            used.write(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
            await reader.read(4096)
            for _ in range(4):
                (await connect())[1].close()
                await until(lambda: made.plane.stats()["pay"].active == 1)
            assert b"200 OK" in await made.asks()
            assert made.plane.stats()["pay"].unread == 0
            used.close()

    run_in_proxy_loop(check())


def test_refusals_are_forgotten_in_time_but_not_under_a_fault_and_when_there_are_many() -> None:
    pinned = PinningDetector()
    caller = ("127.0.0.1", 0)
    pinned.record_rejection(caller, 0)
    late = limits.TLS_PASSTHROUGH_SECONDS
    asked = [(late - 1, False), (late, True), (late, False), (late, True)]
    assert [pinned.should_pass_through(caller, *when) for when in asked] == [True, True, False, False]
    for shape in range(limits.MAX_TLS_CLIENT_KINDS + 1):
        pinned.record_rejection(("127.0.0.1", shape), 0)
    assert [pinned.should_pass_through(("127.0.0.1", shape), 0, False) for shape in (0, 1)] == [False, True]
