"""Tests that the API server comes to trust the certificates of all operators."""

import ssl
import time
from pathlib import Path
from typing import Any

import pytest

from raftchaos.common.errors import ApiServerFailed, HostEnvironmentError
from raftchaos.common.identity.certificates import create_server_certificate, load_certificates
from raftchaos.common.network.kubernetes import Json
from raftchaos.operator.log_dedup import DeduplicatingErrorLog
from raftchaos.operator.webhook_config import WebhookRegistrar
from tests.support.webhook_registry import FakeWebhookRegistry

DAY_SECONDS = 24 * 3600.0


class FakeClock:
    def __init__(self) -> None:
        self.now = time.time()  # TLS handshakes check certificates against the real time.

    def boot(self) -> float:
        return self.now

    def wall(self) -> float:
        return self.now


def handshake(server: ssl.SSLContext, trusted_pem: str, host: str) -> None:
    """Perform a TLS handshake in memory.

    Raises:
        ssl.SSLError: The handshake failed.
    """
    client = ssl.create_default_context(cadata=trusted_pem)
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    pending_ends: list[Any] = [
        client.wrap_bio(to_client, to_server, server_hostname=host),
        server.wrap_bio(to_server, to_client, server_side=True),
    ]
    while pending_ends:
        for end in list(pending_ends):
            try:
                end.do_handshake()
                pending_ends.remove(end)
            except ssl.SSLWantReadError:
                pass


async def test_two_operators_are_both_trusted_and_renew_before_expiry() -> None:
    server = FakeWebhookRegistry()
    clock = FakeClock()
    registrars = [WebhookRegistrar(server, clock, DeduplicatingErrorLog(), None) for _ in range(2)]
    for registrar in registrars:
        await registrar.refresh()
    for registrar in registrars:
        await registrar.refresh()
        handshake(registrar.tls_context, server.bundle, "raftchaos-operator.chaos.svc")
        with pytest.raises(ssl.SSLCertVerificationError):
            handshake(registrar.tls_context, server.bundle, "another.chaos.svc")
    assert server.writes == 2
    clock.now += 16 * DAY_SECONDS
    await registrars[0].refresh()
    # The old certificate may still be in use for a moment.
    assert len(load_certificates(server.bundle.encode())) == 3
    clock.now += 20 * DAY_SECONDS
    await registrars[0].refresh()
    assert len(load_certificates(server.bundle.encode())) == 2


async def test_the_files_of_cert_manager_are_used_and_read_again(tmp_path: Path) -> None:
    server = FakeWebhookRegistry()
    clock = FakeClock()
    registrar = WebhookRegistrar(server, clock, DeduplicatingErrorLog(), tmp_path)
    with pytest.raises(HostEnvironmentError, match="no usable"):
        await registrar.refresh()
    for host in ("first.svc", "second.svc"):
        key, certificate = create_server_certificate([host], now=clock.now, seconds=DAY_SECONDS)
        (tmp_path / "tls.key").write_bytes(key)
        (tmp_path / "tls.crt").write_bytes(certificate)
        await registrar.refresh()
        handshake(registrar.tls_context, certificate.decode(), host)
    (tmp_path / "tls.key").write_text("half")
    await registrar.refresh()
    handshake(registrar.tls_context, certificate.decode(), "second.svc")
    assert "caBundle" not in server.config  # cert-manager sets it


async def test_without_a_webhook_the_port_has_a_certificate(monkeypatch: pytest.MonkeyPatch) -> None:
    async def raise_not_found(*_: object) -> Json:
        raise ApiServerFailed("no such thing", 404)

    monkeypatch.setattr(FakeWebhookRegistry, "get", raise_not_found)
    registrar = WebhookRegistrar(FakeWebhookRegistry(), FakeClock(), DeduplicatingErrorLog(), None)
    await registrar.refresh()
    with pytest.raises(ssl.SSLCertVerificationError, match="self-signed"):
        handshake(
            registrar.tls_context,
            create_server_certificate(["a"], now=time.time(), seconds=DAY_SECONDS)[1].decode(),
            "localhost",
        )
