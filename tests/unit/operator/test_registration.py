"""The API server gets to know the certificates of all operators."""

from __future__ import annotations

import ssl
import time
from pathlib import Path
from typing import Any

import pytest

from raftchaos.errors import ApiServerFailed, HostEnvironmentError
from raftchaos.identity.certificates import create_server_certificate, load_certificates
from raftchaos.kubernetes import Json
from raftchaos.operator.log_dedup import DeduplicatingErrorLog
from raftchaos.operator.webhook_config import WebhookRegistrar
from tests.support.webhook_registry import FakeWebhookRegistry

DAY = 24 * 3600.0


class Clock:
    def __init__(self) -> None:
        self.now = time.time()  # handshakes look at the real one

    def boot(self) -> float:
        return self.now

    def wall(self) -> float:
        return self.now


def shake(server: ssl.SSLContext, trusted: str, host: str) -> None:
    """A handshake within this process. Raises ssl.SSLError."""
    client = ssl.create_default_context(cadata=trusted)
    there = ssl.MemoryBIO()
    back = ssl.MemoryBIO()
    ends: list[Any] = [
        client.wrap_bio(back, there, server_hostname=host),
        server.wrap_bio(there, back, server_side=True),
    ]
    while ends:
        for end in list(ends):
            try:
                end.do_handshake()
                ends.remove(end)
            except ssl.SSLWantReadError:
                pass


async def test_two_operators_are_both_trusted_and_renew_before_their_end() -> None:
    server = FakeWebhookRegistry()
    clock = Clock()
    both = [WebhookRegistrar(server, clock, DeduplicatingErrorLog(), None) for _ in range(2)]
    for one in both:
        await one.refresh()
    for one in both:
        await one.refresh()
        shake(one.tls_context, server.bundle, "raftchaos-operator.chaos.svc")
        with pytest.raises(ssl.SSLCertVerificationError):
            shake(one.tls_context, server.bundle, "another.chaos.svc")
    assert server.writes == 2
    clock.now += 16 * DAY
    await both[0].refresh()
    assert len(load_certificates(server.bundle.encode())) == 3  # the old one may be in use for a moment
    clock.now += 20 * DAY
    await both[0].refresh()
    assert len(load_certificates(server.bundle.encode())) == 2


async def test_the_files_of_cert_manager_are_used_and_read_again(tmp_path: Path) -> None:
    server = FakeWebhookRegistry()
    clock = Clock()
    registration = WebhookRegistrar(server, clock, DeduplicatingErrorLog(), tmp_path)
    with pytest.raises(HostEnvironmentError, match="no usable"):
        await registration.refresh()
    for host in ("first.svc", "second.svc"):
        key, certificate = create_server_certificate([host], now=clock.now, seconds=DAY)
        (tmp_path / "tls.key").write_bytes(key)
        (tmp_path / "tls.crt").write_bytes(certificate)
        await registration.refresh()
        shake(registration.tls_context, certificate.decode(), host)
    (tmp_path / "tls.key").write_text("half")
    await registration.refresh()
    shake(registration.tls_context, certificate.decode(), "second.svc")
    assert "caBundle" not in server.config  # cert-manager sets it


async def test_without_a_webhook_the_port_has_a_certificate(monkeypatch: pytest.MonkeyPatch) -> None:
    async def missing(*_: object) -> Json:
        raise ApiServerFailed("no such thing", 404)

    monkeypatch.setattr(FakeWebhookRegistry, "get", missing)
    registration = WebhookRegistrar(FakeWebhookRegistry(), Clock(), DeduplicatingErrorLog(), None)
    await registration.refresh()
    with pytest.raises(ssl.SSLCertVerificationError, match="self-signed"):
        shake(
            registration.tls_context,
            create_server_certificate(["a"], now=time.time(), seconds=DAY)[1].decode(),
            "localhost",
        )
