"""The first step of joining a cluster: fetching the certificate of the cluster's CA.

The *join token*, the credential of a new peer, contains the CA's fingerprint. This *pins* the CA: no other certificate
is accepted.
"""

from __future__ import annotations

import asyncio
import ssl
from typing import Any, Final

from raftchaos.errors import Refused, Unreachable
from raftchaos.identity.certificates import der_fingerprint
from raftchaos.identity.tls import explain_tls_error

HANDSHAKE_TIMEOUT_SECONDS: Final = 5.0


async def fetch_pinned_ca(host: str, port: int, expected_fingerprint: str, *, now: float) -> bytes:
    """Return the CA certificate (PEM) with the expected fingerprint from the chain that a server presents.

    Nothing but the TLS handshake is sent to the server.

    Raises:
        Refused: The chain has no such certificate.
        Unreachable: No TLS server responds at the address.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE  # The fingerprint is checked below, and no data is sent.
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    try:
        async with asyncio.timeout(HANDSHAKE_TIMEOUT_SECONDS):
            _, writer = await asyncio.open_connection(host, port, ssl=context)
    except (OSError, TimeoutError) as error:
        reason = explain_tls_error(error, now) or getattr(error, "strerror", None) or "no response in time"
        raise Unreachable(f"{host}:{port}: {reason}", hint="--join takes the API address of a live peer") from error
    try:
        chain = _unverified_chain(writer.get_extra_info("ssl_object"))
    finally:
        writer.transport.abort()
    for certificate in chain:
        if der_fingerprint(certificate) == expected_fingerprint:
            return ssl.DER_cert_to_PEM_cert(certificate).encode()
    raise Refused(
        f"{host}:{port} does not belong to the token's cluster: the server has no CA with the fingerprint "
        f"{expected_fingerprint[:16]}…; nothing was sent to it",
        hint="if the cluster's CA was replaced, get the new fingerprint with `raftchaos ca show` on a peer's machine, "
        "put that fingerprint after the @ in your API token, and create a new join token; "
        "otherwise another server is intercepting the connection",
    )


def _unverified_chain(connection: Any) -> list[bytes]:
    """Return all certificates that the server sent, as DER. The method for this is private before Python 3.13."""
    get_chain = getattr(connection, "get_unverified_chain", None) or connection._sslobj.get_unverified_chain
    chain = get_chain() or []
    return [
        bytes(certificate) if isinstance(certificate, bytes) else ssl.PEM_cert_to_DER_cert(certificate.public_bytes())
        for certificate in chain
    ]
