"""The first step of joining a cluster: fetching the certificate of the cluster's certificate authority (CA).

A new peer receives a join token as its credential. The token contains the fingerprint of the CA's certificate, and so
*pins* the CA: the peer accepts no other CA certificate.

The peer performs a handshake without verification, looks for that CA in the presented chain, and disconnects. It sends
its request on a second connection, on which it verifies that the chain ends in the CA.

With an external CA, this step is left out, because peers present their leaf and intermediates but not the root. The
fingerprint must then belong to a certificate in the joining peer's `--tls-ca`, which is used for verification from the
first handshake on.
"""

import asyncio
import ssl
from typing import Final

from raftchaos.common.errors import Refused, Unreachable
from raftchaos.common.identity.certificates import der_fingerprint
from raftchaos.common.identity.tls import explain_tls_error
from raftchaos.common.network.client_tls import unverified_context

HANDSHAKE_TIMEOUT_SECONDS: Final = 5.0


class OtherCluster(Refused):
    """A server does not have the CA that a token pins, so it belongs to another cluster or is no peer at all."""


async def fetch_pinned_ca(host: str, port: int, expected_fingerprint: str, *, now: float) -> bytes:
    """Connect to a server, and return the CA certificate (PEM) in its chain that has the expected fingerprint.

    Nothing but the TLS handshake is sent to the server.

    Args:
        now: The current Unix time. It is used only to explain a failed handshake.

    Raises:
        OtherCluster: The chain has no such certificate.
        Unreachable: No TLS server responds at the address.
    """
    context = unverified_context()  # The fingerprint is checked below, and no data is sent.
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    try:
        async with asyncio.timeout(HANDSHAKE_TIMEOUT_SECONDS):
            _, writer = await asyncio.open_connection(host, port, ssl=context)
    except (OSError, TimeoutError) as error:
        reason = explain_tls_error(error, now) or getattr(error, "strerror", None) or "no response in time"
        raise Unreachable(f"{host}:{port}: {reason}", hint="--join takes the API address of a live peer") from error
    try:
        chain = writer.get_extra_info("ssl_object").get_unverified_chain()
    finally:
        writer.transport.abort()
    for certificate in chain:
        if der_fingerprint(certificate) == expected_fingerprint:
            return ssl.DER_cert_to_PEM_cert(certificate).encode()
    raise OtherCluster(
        f"{host}:{port} does not belong to the token's cluster: the server has no CA with the fingerprint "
        f"{expected_fingerprint[:16]}…; nothing was sent to it",
        hint="if the cluster's CA was replaced, get the new fingerprint with `raftchaos ca show` on a peer's machine, "
        "put that fingerprint after the @ in your API token, and create a new join token; "
        "otherwise another server is intercepting the connection",
    )
