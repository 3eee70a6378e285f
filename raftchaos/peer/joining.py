"""How a new peer joins: over the local user's socket, or over TLS with proof of a join token that it never sends."""

from __future__ import annotations

import asyncio
import base64
import ssl
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

from raftchaos import limits
from raftchaos.address import format_address, is_loopback, parse_address
from raftchaos.blocking_http import HttpEndpoint
from raftchaos.client.http import ConnectError, Connection, NoAnswer
from raftchaos.errors import NotFound, Refused, Unreachable, UsageError, error_of_problem
from raftchaos.identity.certificates import fingerprint_of, pem_of, split
from raftchaos.identity.joining import HANDSHAKE, authority_of
from raftchaos.identity.private import check_private
from raftchaos.identity.tls import explain, peer_context
from raftchaos.identity.tokens import JoinToken, read_join_token
from raftchaos.model.api.cluster import JoinAnswer, JoinBody

_ANSWER: Final = 1024 * 1024


def join_token(file: Path | None, text: str) -> JoinToken | None:
    """The token in the file, else in this text. None if there is none.

    Raises UsageError, and MachineUnusable if others may read the file.
    """
    if file is not None:
        try:
            text = file.read_text()
        except (OSError, ValueError) as error:
            reason = getattr(error, "strerror", None) or "it is not text"
            raise UsageError(f"{file} cannot be read: {reason}", hint="check --token-file") from None
        check_private(file)
    return read_join_token(text) if text else None


def check_reachable(raft_address: str, members: Iterable[str]) -> None:
    """Raises Refused if only its own machine can reach this peer, but others can reach the members (Raft addresses):
    it would join, and be cut off from all but the one that it has called."""
    host, _ = parse_address(raft_address, what="the Raft address")
    others = [member for member in members if not is_loopback(parse_address(member, what="the address of a member")[0])]
    if is_loopback(host) and others:
        raise Refused(
            f"found the Raft address {raft_address}, which {', '.join(others[:3])} cannot reach",
            hint="start it with --listen HOST:7480 --raft-listen HOST:7481 (HOST: its machine's name or address)",
        )


async def ask_with_token(
    address: str, token: JoinToken, body: JoinBody, *, now: float, trusted: bytes = b""
) -> JoinAnswer:
    """The answer to a join. Nothing is sent to a server outside the token's cluster. `trusted` are the CAs (PEM) of a
    joiner that has its own; else the CA comes from the server.

    A peer without the CA key names others that have it; they are asked in turn. Raises what the cluster answered,
    Refused, Unreachable.
    """
    host, port = parse_address(address, what="--join")
    if trusted:
        authority = _of_token(trusted, token)
    else:
        authority = await authority_of(host, port, token.fingerprint, now=now)
    context = peer_context(authority)  # the fingerprint identifies the cluster, and any of its peers will do
    try:
        return await _ask(format_address(host, port), context, token, body, now)
    except Refused as error:
        for other in error.details.get("ask", ()):
            try:
                return await _ask(str(other), context, token, body, now)
            except (Unreachable, NotFound):
                continue
        raise


def _of_token(trusted: bytes, token: JoinToken) -> bytes:
    """The CA with the token's fingerprint. Raises Refused if it is not among these."""
    for certificate in split(trusted, "--tls-ca"):
        if fingerprint_of(certificate) == token.fingerprint:
            return pem_of(certificate)
    raise Refused(
        f"--tls-ca has no CA with the join token's fingerprint {token.fingerprint[:16]}…",
        hint="use the CA file of the cluster's other peers",
    )


async def _ask(where: str, context: ssl.SSLContext, token: JoinToken, body: JoinBody, now: float) -> JoinAnswer:
    try:
        connection = await Connection.open(HttpEndpoint(where, context), HANDSHAKE)
    except ConnectError as error:
        why = explain(error.__cause__, now) or getattr(error.__cause__, "strerror", None) or "no answer in time"
        raise Unreachable(f"{where}: {why}", hint="--join takes the API address of a live peer") from error
    try:
        proof = base64.b64encode(token.prove(connection.certificate, body.asked())).decode()
        data = msgspec.json.encode(msgspec.structs.replace(body, token=token.id, proof=proof))
        async with asyncio.timeout(limits.MEMBERSHIP_TIMEOUT + HANDSHAKE):
            status = await connection.ask("POST", "/api/v1/join", {"Content-Type": "application/json"}, data)
            answer = await connection.read(_ANSWER)
    except (NoAnswer, TimeoutError) as error:
        raise Unreachable(f"{where} did not answer the join: {explain(error.__cause__, now) or error}") from error
    finally:
        connection.close()
    try:
        if status < 400:
            return msgspec.json.decode(answer, type=JoinAnswer)
        problem = error_of_problem(answer)
    except ValueError:
        raise Unreachable(f"{where} gave an invalid answer to the join") from None
    raise problem
