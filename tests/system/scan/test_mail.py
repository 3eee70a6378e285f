"""Tests of STARTTLS under capture, with a scan's proxies, aiosmtpd as the server and smtplib as the client."""

import asyncio
import contextlib
import math
import os
import ssl
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from aiosmtpd.smtp import SMTP, AuthResult, Envelope

from raftchaos.capture.process import ProcessOptions
from raftchaos.capture.session import Capture
from raftchaos.common.identity.certificates import create_server_certificate
from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE
from raftchaos.proxy.results.calls import CallOutcome, CallProtocol
from raftchaos.proxy.tls.database_tls import can_terminate_tls
from raftchaos.scan.proxies.local import running_proxies
from raftchaos.scan.proxies.session import ProxySession
from tests.support.waiting import until

TIMEOUT_SECONDS = 60
CLIENT = """
import smtplib, ssl, sys

with smtplib.SMTP("localhost", int(sys.argv[1]), local_hostname="shop", timeout=30) as server:
    server.starttls(context=ssl.create_default_context())
    server.login("shop", "password")
    server.sendmail("shop@example.org", "ann@example.org", "Your order 123456\\n" + "a line\\n" * 50000)
"""
"""A program that verifies the certificate, as Django does."""


class Inbox:
    def __init__(self) -> None:
        self.count = 0

    async def handle_DATA(self, server: object, session: object, envelope: Envelope) -> str:
        self.count += 1
        return "250 queued"


@contextlib.asynccontextmanager
async def mail_server(folder: Path, *, has_expired: bool = False) -> AsyncIterator[tuple[int, Inbox]]:
    """Run a server that requires STARTTLS and a login. Its certificate is `ca.pem` in the folder."""
    key, certificate = create_server_certificate(["localhost"], now=1.6e9, seconds=0 if has_expired else math.inf)
    (folder / "key.pem").write_bytes(key)
    (folder / "ca.pem").write_bytes(certificate)
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(folder / "ca.pem", folder / "key.pem")
    inbox = Inbox()
    sessions: list[SMTP] = []

    def create_session() -> SMTP:
        session = SMTP(
            inbox,
            hostname="mail",
            tls_context=context,
            require_starttls=True,
            auth_required=True,
            authenticator=lambda *_: AuthResult(success=True),
        )
        sessions.append(session)
        return session

    async with await asyncio.get_running_loop().create_server(create_session, "127.0.0.1", 0) as server:
        yield server.sockets[0].getsockname()[1], inbox
        await until(lambda: all(session.transport is None for session in sessions))


@pytest.mark.parametrize("is_named", [True, False], ids=["named", "not named"])
async def test_a_client_that_verifies_delivers_its_mail(tmp_path: Path, is_named: bool) -> None:
    environment = {name: os.environ[name] for name in ("PATH", RUNTIME_DIR_VARIABLE)}
    options = ProcessOptions({**environment, "SSL_CERT_FILE": str(tmp_path / "ca.pem")})
    async with mail_server(tmp_path) as (port, inbox):
        hosts = [f"smtp://localhost:{port}"] if is_named else []
        async with (
            running_proxies() as proxies,
            Capture(proxies, hosts=hosts) as capture,
            ProxySession(proxies) as scan,
        ):
            await scan.exchange([], ["123456"])
            process = await capture.start([sys.executable, "-c", CLIENT, str(port)], options)
            assert await asyncio.wait_for(process.wait(), TIMEOUT_SECONDS) == 0
            calls = (await scan.exchange([])).calls
    assert inbox.count == 1
    mails = [(call.outcome, call.has_request_data) for call in calls if call.is_message]
    assert mails == ([(CallOutcome.ANSWERED, True)] if is_named else [])
    assert any(call.protocol is CallProtocol.TLS for call in calls) != is_named


@pytest.mark.parametrize("has_expired", [True, False])
async def test_tls_is_terminated_unasked_only_if_no_client_can_verify_it(tmp_path: Path, has_expired: bool) -> None:
    async with mail_server(tmp_path, has_expired=has_expired) as (port, _):
        assert await can_terminate_tls("smtp", "127.0.0.1", port) == has_expired
