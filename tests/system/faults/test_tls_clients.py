"""Tests of what Python, Node.js and curl see of a certificate problem, and of clients that pin a key."""

import asyncio
import base64
import hashlib
import sys
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from tests.support.proxy.tls_proxy import tls_proxy
from tests.support.proxy_loop import run_in_proxy_loop
from tests.support.requirements import require_programs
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


@pytest.mark.parametrize("problem", CLIENT_ERRORS)
def test_clients_report_the_injected_certificate_problem(tmp_path: Path, problem: str) -> None:
    require_programs("curl", "node")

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


def test_a_client_that_pins_the_real_certificate_counts_as_distrusting(tmp_path: Path) -> None:
    require_programs("curl")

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
    require_programs("curl")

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
