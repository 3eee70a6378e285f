"""Recognition of database and mail servers whose TLS a proxy can terminate without the client's consent.

Many PostgreSQL and MySQL clients use TLS whenever the server offers it, which hides their statements from a proxy. The
handshake does not show whether a client merely prefers TLS, requires it, or verifies the certificate. Declining TLS
would break the last two kinds, and terminating it only the last. A client can verify a certificate only if a person has
set that up, so TLS is terminated only for servers that still have the certificate that their installation generated.
Many mail clients verify by default, but none can accept such a certificate, or one that has expired.

Finding out by terminating TLS once would cost a program its first connection, which many do not survive.

SMTP's STARTTLS follows the same rule, unless the user names the server. Trust can be extended only before a program
starts, and only for known names. The mail server is reached with TLS too, since it may accept a login only then, and
its certificate is verified if it is remote.
"""

import asyncio
import contextlib
import datetime
import logging
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final

from cryptography import x509

from raftchaos.common.network.client_tls import unverified_context

_PROBE_TIMEOUT_SECONDS: Final = 2.0
"""A program waits for its first connection during the probe. A local server needs about ten milliseconds."""

_DEBIAN_CERTIFICATE: Final = Path("/etc/ssl/certs/ssl-cert-snakeoil.pem")
"""The certificate that the PostgreSQL packages of Debian and Ubuntu configure, as do those of Postfix."""
_POSTGRESQL_SSL_REQUEST: Final = bytes.fromhex("0000000804d2162f")
_POSTGRESQL_STARTUP_MESSAGE: Final = bytes.fromhex("00000017 00030000") + b"user\0postgres\0\0"
"""A StartupMessage: its length, the protocol version 3.0, and a user."""
_POSTGRESQL_ACCEPTS_TLS: Final = b"S"
_POSTGRESQL_AUTHENTICATION_REQUEST: Final = b"R"

_MYSQL_GENERATED_SUBJECT: Final = "Auto_Generated_Server_Certificate"
"""A part of the subject of the certificate that MySQL generates.

MariaDB 11.4 generates one too, but its clients verify that by default, with the help of their password.
"""
_MYSQL_HEADER_BYTES: Final = 4
_MYSQL_FLAGS_OFFSET: Final = 13
"""The bytes between the server's version and its capability flags: a connection ID, a salt and a filler."""
_MYSQL_CLIENT_SSL: Final = 0x800
_MYSQL_SSL_REQUEST: Final = bytes.fromhex("20000001 018a0000 00000001 2d") + bytes(23)
"""An SSLRequest: the packet's header, the flags of protocol 4.1 with TLS, a maximum packet size and a character set."""

log = logging.getLogger(__name__)


async def can_terminate_tls(database: str, host: str, port: int) -> bool:
    """Connect to a `postgresql`, `mysql` or `smtp` server, and return whether no client verifies its certificate."""
    probe = {"postgresql": _probe_postgresql, "mysql": _probe_mysql, "smtp": _probe_smtp}[database]
    try:
        async with asyncio.timeout(_PROBE_TIMEOUT_SECONDS):
            return await probe(host, port)
    except (OSError, EOFError, ValueError) as error:
        log.info("TLS to the %s server at %s:%d is relayed unchanged: %r", database, host, port, error)
        return False


async def _probe_postgresql(host: str, port: int) -> bool:
    async with _connection(host, port) as (reader, writer):
        writer.write(_POSTGRESQL_SSL_REQUEST)
        if await reader.readexactly(1) != _POSTGRESQL_ACCEPTS_TLS:
            return False
        certificate = await _fetch_certificate(writer)
    if not await _is_debian_certificate(certificate):
        return False
    # The server must also accept connections without TLS. The proxy cannot open a TLS connection of its own, because
    # SCRAM's channel binding would detect that the client's connection is another one.
    async with _connection(host, port) as (reader, writer):
        writer.write(_POSTGRESQL_STARTUP_MESSAGE)
        return await reader.readexactly(1) == _POSTGRESQL_AUTHENTICATION_REQUEST


async def _probe_mysql(host: str, port: int) -> bool:
    async with _connection(host, port) as (reader, writer):
        header = await reader.readexactly(_MYSQL_HEADER_BYTES)
        handshake = await reader.readexactly(int.from_bytes(header[:2], "little"))
        _, _, after_version = handshake.partition(b"\0")
        flags = int.from_bytes(after_version[_MYSQL_FLAGS_OFFSET:][:2], "little")
        if not flags & _MYSQL_CLIENT_SSL:
            return False
        writer.write(_MYSQL_SSL_REQUEST)
        subject = (await _fetch_certificate(writer)).subject.rfc4514_string()
    return _MYSQL_GENERATED_SUBJECT in subject


async def _probe_smtp(host: str, port: int) -> bool:
    async with _connection(host, port) as (reader, writer):
        for command, expected_code in ((b"", b"220"), (b"EHLO localhost\r\n", b"250"), (b"STARTTLS\r\n", b"220")):
            writer.write(command)
            while (line := await reader.readline()).startswith(expected_code + b"-"):
                pass
            if not line.startswith(expected_code):
                return False
        certificate = await _fetch_certificate(writer)
    has_expired = certificate.not_valid_after_utc < datetime.datetime.now(datetime.UTC)
    return has_expired or await _is_debian_certificate(certificate)


async def _is_debian_certificate(certificate: x509.Certificate) -> bool:
    return certificate == x509.load_pem_x509_certificate(await asyncio.to_thread(_DEBIAN_CERTIFICATE.read_bytes))


@contextlib.asynccontextmanager
async def _connection(host: str, port: int) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    reader, writer = await asyncio.open_connection(host, port)
    try:
        yield reader, writer
    finally:
        writer.transport.abort()


async def _fetch_certificate(writer: asyncio.StreamWriter) -> x509.Certificate:
    await writer.start_tls(unverified_context())
    return x509.load_der_x509_certificate(writer.get_extra_info("ssl_object").getpeercert(binary_form=True))
