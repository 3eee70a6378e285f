"""Tests that every client accepts the CAs that curl and Go accept, and still verifies the chain and the host name."""

import contextlib
import re
import ssl
from collections.abc import Callable, Iterator
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec

from raftchaos.common.identity.certificates import (
    UNLIMITED_VALIDITY,
    certificate_to_pem,
    key_to_pem,
    new_key,
    subject_alt_names,
)
from raftchaos.common.identity.tls import client_context
from raftchaos.common.network.client_tls import system_context, verifying_context
from raftchaos.common.network.http_client import http_session
from raftchaos.common.network.kubernetes import Kubernetes
from raftchaos.probes.http.service_client import _create_tls_context
from raftchaos.proxy.tls.upstream import UpstreamTls
from tests.support.paths import REPOSITORY_ROOT

CLIENTS: dict[str, Callable[[Path], ssl.SSLContext | None]] = {
    "api": lambda file: client_context(file.read_bytes()),
    "kubernetes": lambda file: Kubernetes("https://shop.test", file.parent).tls_context(),
    "probes, hooks and notifiers": lambda file: _create_tls_context(file.read_text(), True),
    "upstreams": lambda file: UpstreamTls(str(file), "").context("http/1.1"),
}


def certify(name: str, key: ec.EllipticCurvePrivateKey, issuer: str, issuer_key: ec.EllipticCurvePrivateKey) -> bytes:
    """Return a certificate without key identifiers and without `keyUsage`. It is a CA's unless `name` is a host's."""
    builder = x509.CertificateBuilder(
        x509.Name.from_rfc4514_string(f"CN={issuer}"),
        x509.Name.from_rfc4514_string(f"CN={name}"),
        key.public_key(),
        x509.random_serial_number(),
        *UNLIMITED_VALIDITY,
    )
    if name.endswith(".test"):
        builder = builder.add_extension(x509.SubjectAlternativeName(subject_alt_names([name, "127.0.0.1"])), False)
    else:
        builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=False)
    return certificate_to_pem(builder.sign(issuer_key, hashes.SHA256()))


@pytest.fixture
def server(tmp_path: Path) -> ssl.SSLContext:
    """The context of shop.test. Its CAs, and a stranger with the root's name, are in `KIND/ca.crt`."""
    root_key, intermediate_key, server_key, stranger_key = (new_key() for _ in range(4))
    authorities = {
        "root": certify("root", root_key, "root", root_key),
        "intermediate": certify("intermediate", intermediate_key, "root", root_key),
        "stranger": certify("root", stranger_key, "root", stranger_key),
    }
    for kind, pem in authorities.items():
        (tmp_path / kind).mkdir()
        (tmp_path / kind / "ca.crt").write_bytes("# Főtanúsítvány\n".encode() + pem)
    leaf = certify("shop.test", server_key, "intermediate", intermediate_key)
    (tmp_path / "server.pem").write_bytes(key_to_pem(server_key) + leaf + authorities["intermediate"])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "server.pem")
    return context


def shake_hands(client: ssl.SSLContext | None, server: ssl.SSLContext, host: str) -> None:
    assert client is not None
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    client_side = client.wrap_bio(to_client, to_server, server_hostname=host)
    for side in (client_side, server.wrap_bio(to_server, to_client, server_side=True)) * 2:
        with contextlib.suppress(ssl.SSLWantReadError):
            side.do_handshake()
    client_side.do_handshake()


@pytest.mark.parametrize("client", CLIENTS)
@pytest.mark.parametrize("kind", ["root", "intermediate"])
def test_a_plain_ca_is_accepted_for_its_hosts(tmp_path: Path, server: ssl.SSLContext, client: str, kind: str) -> None:
    context = CLIENTS[client](tmp_path / kind / "ca.crt")
    shake_hands(context, server, "shop.test")
    with pytest.raises(ssl.SSLCertVerificationError, match="Hostname mismatch"):
        shake_hands(context, server, "bank.test")


@pytest.mark.parametrize("client", CLIENTS)
def test_another_ca_is_refused(tmp_path: Path, server: ssl.SSLContext, client: str) -> None:
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(CLIENTS[client](tmp_path / "stranger" / "ca.crt"), server, "shop.test")


@pytest.mark.parametrize("text", ["", "é", "no certificate"])
def test_a_text_without_certificates_does_not_select_the_systems_cas(text: str) -> None:
    with pytest.raises(ssl.SSLError):
        verifying_context(text)


@pytest.fixture
def _fresh_system_context() -> Iterator[None]:
    system_context.cache_clear()
    yield
    system_context.cache_clear()


@pytest.mark.usefixtures("_fresh_system_context")
async def test_a_session_accepts_a_plain_ca_only_if_the_system_trusts_it(
    tmp_path: Path, server: ssl.SSLContext, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = TestServer(web.Application())
    await site.start_server(ssl=server)
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(site.close)
        with pytest.raises(aiohttp.ClientConnectorCertificateError):
            await (await stack.enter_async_context(http_session())).get(site.make_url("/"))
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "root" / "ca.crt"))
        system_context.cache_clear()
        async with http_session() as session, session.get(site.make_url("/")) as response:
            assert response.status == 404


def test_no_other_module_creates_a_clients_context() -> None:
    """A connector without `ssl` would use aiohttp's own context. The demo's are for plain HTTP, and so are left out."""
    creation = re.compile(r"create_default_context\(|PROTOCOL_TLS_CLIENT|aiohttp\.TCPConnector\((?!\s*ssl=)")
    creators = [
        file.name for file in (REPOSITORY_ROOT / "raftchaos").rglob("*.py") if creation.search(file.read_text())
    ]
    assert creators == ["client_tls.py"]
