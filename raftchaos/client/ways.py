"""The ways to a peer: the local user's Unix socket, TLS with credentials, plain HTTP for a laboratory."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
import time
from pathlib import Path
from typing import Final

from msgspec import Struct

from raftchaos.address import is_loopback, parse_address
from raftchaos.blocking_http import HttpEndpoint
from raftchaos.errors import RaftchaosError, Refused, Unreachable, UsageError
from raftchaos.identity.local import peers_here, socket_of, was_killed

_LISTENS: Final = 0.5  # seconds; this machine answers at once


class NotSent(RaftchaosError):
    """The request did not reach the peer: it certainly did nothing."""

    spec = Unreachable.spec


class Credentials(Struct, frozen=True):
    """Identify the caller, and the cluster that it expects. They are sent to that cluster only."""

    token: str = ""
    fingerprint: str = ""
    """Of the cluster's CA; empty if `authorities` says it."""
    authorities: str = ""
    """The CAs to trust, PEM."""
    certificate: Path | None = None
    """File with the caller's certificate and key, instead of a token."""
    context: ssl.SSLContext | None = None
    """All of this, as a peer has it for calling another."""
    socket: Path | None = None
    """This Unix socket and no other way, for a user whose peer it is."""
    insecure: bool = False
    """Plain HTTP, and any listener there is trusted: for peers with `--insecure`."""

    def __repr__(self) -> str:
        return f"Credentials({'a token' if self.token else self.certificate or self.socket or 'a context'})"

    @classmethod
    def of(cls, text: str, authorities: str = "") -> Credentials:
        """The credentials in `TOKEN@FINGERPRINT`, as `raftchaos token create` prints it; an empty text holds no token.

        Raises UsageError, which does not repeat the text, for anything else.
        """
        from raftchaos.identity.tokens import read_api_token

        token, _, fingerprint = text.strip().partition("@")
        if token and read_api_token(token) is None:
            raise UsageError(
                "found no API token (what was given is not shown: it may be a secret)",
                hint="give the complete token on one line, as `raftchaos token create` printed it",
            )
        return cls(token, fingerprint, authorities)


class Ways:
    """Finds the way to each peer."""

    def __init__(self, credentials: Credentials | None) -> None:
        self._credentials = credentials
        self._tls: ssl.SSLContext | None = None

    async def to(self, address: str) -> tuple[HttpEndpoint, dict[str, str]]:
        """Where to reach the peer at `HOST:PORT`, and the headers that identify the caller. Raises NotSent, and Refused
        if it is of another cluster."""
        caller = self._credentials
        if caller is not None and not caller.insecure and caller.socket is None:
            headers = {"Authorization": f"Bearer {caller.token}"} if caller.token else {}
            return HttpEndpoint(address, tls=await self._context(address, caller)), headers
        socket = socket_of(address) if caller is None or caller.insecure else caller.socket
        if socket is None and caller is None:
            if was_killed(address):
                raise NotSent(f"{address}: your peer was killed; start it again: `raftchaos peer`, with its --config")
            local = is_loopback(parse_address(address)[0])
            here = peers_here() if local else []  # often the port of its Raft was typed
            near = min(here, key=lambda one: abs(parse_address(one)[1] - parse_address(address)[1]), default="")
            meant = f"your peer is at {near}" if near else None
            details = {"meant": near} if near else {}
            if local and not await _listens(address):
                raise NotSent(f"{address}: none runs there", hint=meant, details=details)
            raise NotSent(
                f"{address} is not a peer of this user, and there is no login for it",
                hint=meant or f"write http://{address} if it runs with --insecure, or use `raftchaos login {address}`",
                details=details,
            )
        return HttpEndpoint(address, unix_socket=socket), {}

    async def _context(self, address: str, credentials: Credentials) -> ssl.SSLContext:
        if credentials.context is not None:
            return credentials.context
        if self._tls is None:
            from raftchaos.identity.tls import client_context

            authorities = credentials.authorities.encode()
            if not authorities:
                authorities = await authorities_of(address, credentials.fingerprint)
            self._tls = client_context(authorities, credentials.certificate)
        return self._tls


async def _listens(address: str) -> bool:
    with contextlib.suppress(OSError):
        async with asyncio.timeout(_LISTENS):
            _, writer = await asyncio.open_connection(*parse_address(address))
        writer.close()
        return True
    return False


async def authorities_of(address: str, fingerprint: str) -> bytes:
    """The CA with this fingerprint, as the peer presents it; a peer of another cluster learns nothing."""
    from raftchaos.identity.joining import authority_of

    if not fingerprint:
        raise Refused(
            "the token does not say which cluster it is for",
            hint="give the complete token, as TOKEN@FINGERPRINT, or `raftchaos login HOST:PORT --ca FILE`",
        )
    try:
        return await authority_of(*parse_address(address), fingerprint, now=time.time())
    except Unreachable as error:
        raise NotSent(error.message) from error
