"""The client side of joining a cluster with a join token.

The token contains the fingerprint of the cluster's certificate authority (CA), so the joining peer can authenticate the
server. The joining peer proves that it holds the token by signing its request with the token's secret. The secret
itself is never sent.
"""

from __future__ import annotations

import asyncio
import base64
import ssl
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

from raftchaos.cluster.client.http import ConnectError, IncompleteResponseError, PeerConnection
from raftchaos.cluster.messages.cluster import JoinBody, JoinResponse
from raftchaos.common import limits
from raftchaos.common.errors import NotFound, Refused, Unreachable, UsageError, error_from_problem
from raftchaos.common.identity.certificates import certificate_to_pem, fingerprint_of, load_certificates
from raftchaos.common.identity.joining import HANDSHAKE_TIMEOUT_SECONDS, fetch_pinned_ca
from raftchaos.common.identity.private_files import check_private_file
from raftchaos.common.identity.tls import explain_tls_error, peer_context
from raftchaos.common.identity.tokens import JoinToken, parse_join_token
from raftchaos.common.network.address import format_address, is_loopback, parse_address
from raftchaos.common.network.blocking_http import HttpEndpoint

_MAX_RESPONSE_BYTES: Final = 1024 * 1024


def load_join_token(file: Path | None, text: str) -> JoinToken | None:
    """Return the join token from `file` if given, otherwise from `text`, or None if there is none.

    Raises:
        UsageError: If the file is unreadable or the token is invalid.
        HostEnvironmentError: If other users can read the file.
    """
    if file is not None:
        try:
            text = file.read_text()
        except (OSError, ValueError) as error:
            reason = getattr(error, "strerror", None) or "it is not text"
            raise UsageError(f"{file} cannot be read: {reason}", hint="check --token-file") from None
        check_private_file(file)
    return parse_join_token(text) if text else None


def check_reachable(raft_address: str, members: Iterable[str]) -> None:
    """Raise `Refused` if a joining peer's Raft address is a loopback address while some members are remote.

    Such a peer could join, but would be cut off from all members except the one that it contacted.

    Args:
        members: The addresses of the cluster's members.
    """
    host, _ = parse_address(raft_address, what="the Raft address")
    remote_members = [
        member for member in members if not is_loopback(parse_address(member, what="the address of a member")[0])
    ]
    if is_loopback(host) and remote_members:
        raise Refused(
            f"the Raft address {raft_address} is a loopback address, "
            f"so {', '.join(remote_members[:3])} cannot reach it",
            hint="start the peer with --listen HOST:7480 --raft-listen HOST:7481, "
            "where HOST is its machine's name or address",
        )


async def join_with_token(
    address: str, token: JoinToken, body: JoinBody, *, now: float, trusted: bytes = b""
) -> JoinResponse:
    """Send a join request and return the response. The request goes only to peers of the token's cluster.

    If the contacted peer lacks the CA's key, it refuses and lists the addresses of other peers to ask (in the error
    detail "ask"). These peers are then tried in turn. An error response from the cluster is raised as the corresponding
    exception.

    Args:
        trusted: The CA certificates given with `--tls-ca`, as PEM. If empty, the cluster's CA certificate is fetched
            from the contacted peer.

    Raises:
        Refused: If the CA does not match the token, or the cluster refuses the join.
        Unreachable: If there is no valid response.
    """
    host, port = parse_address(address, what="--join")
    if trusted:
        ca_pem = _find_token_authority(trusted, token)
    else:
        ca_pem = await fetch_pinned_ca(host, port, token.fingerprint, now=now)
    # The CA identifies the cluster, so any peer with a certificate from this CA is accepted as the server.
    context = peer_context(ca_pem)
    try:
        return await _request_join(format_address(host, port), context, token, body, now)
    except Refused as error:
        for other_address in error.details.get("ask", ()):
            try:
                return await _request_join(str(other_address), context, token, body, now)
            except (Unreachable, NotFound):
                continue
        raise


def _find_token_authority(trusted_pem: bytes, token: JoinToken) -> bytes:
    """Return the trusted CA that has the token's fingerprint, as PEM. Raises `Refused` if there is none."""
    for certificate in load_certificates(trusted_pem, "--tls-ca"):
        if fingerprint_of(certificate) == token.fingerprint:
            return certificate_to_pem(certificate)
    raise Refused(
        f"--tls-ca has no CA with the join token's fingerprint {token.fingerprint[:16]}…",
        hint="use the CA file of the cluster's other peers",
    )


async def _request_join(
    address: str, context: ssl.SSLContext, token: JoinToken, body: JoinBody, now: float
) -> JoinResponse:
    try:
        connection = await PeerConnection.open(HttpEndpoint(address, context), HANDSHAKE_TIMEOUT_SECONDS)
    except ConnectError as error:
        reason = (
            explain_tls_error(error.__cause__, now)
            or getattr(error.__cause__, "strerror", None)
            or "no response in time"
        )
        raise Unreachable(f"{address}: {reason}", hint="--join takes the API address of a live peer") from error
    try:
        proof = base64.b64encode(token.sign_request(connection.certificate, body.signed_fields())).decode()
        payload = msgspec.json.encode(msgspec.structs.replace(body, token=token.id, proof=proof))
        async with asyncio.timeout(limits.MEMBERSHIP_TIMEOUT + HANDSHAKE_TIMEOUT_SECONDS):
            status = await connection.send_request(
                "POST", "/api/v1/join", {"Content-Type": "application/json"}, payload
            )
            response = await connection.read(_MAX_RESPONSE_BYTES)
    except (IncompleteResponseError, TimeoutError) as error:
        raise Unreachable(
            f"{address} did not respond to the join request: {explain_tls_error(error.__cause__, now) or error}"
        ) from error
    finally:
        connection.close()
    try:
        if status < 400:
            return msgspec.json.decode(response, type=JoinResponse)
        remote_error = error_from_problem(response)
    except ValueError:
        raise Unreachable(f"{address} sent an invalid response to the join request") from None
    raise remote_error
