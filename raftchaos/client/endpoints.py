"""The client's credentials, and the choice of how to reach a peer.

A client with credentials uses TLS. A client without credentials uses the Unix socket of a peer that the same user runs
on this machine. Plain HTTP is only for peers that run with `--insecure`.
"""

import asyncio
import contextlib
import ssl
import time
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from msgspec import Struct

from raftchaos.common.errors import RaftchaosError, Refused, Unreachable, UsageError
from raftchaos.common.identity.unix_socket import find_socket, local_peers, usage_lock_path, was_killed
from raftchaos.common.identity.usage_lock import UsageLock
from raftchaos.common.network.address import is_loopback, parse_address
from raftchaos.common.network.blocking_http import HttpEndpoint
from raftchaos.common.system.threads import DedicatedThread
lazy from raftchaos.common.identity.joining import fetch_pinned_ca
lazy from raftchaos.common.identity.tls import client_context
lazy from raftchaos.common.identity.tokens import parse_api_token

_LOCAL_CONNECT_TIMEOUT_SECONDS: Final = 0.5  # A local port responds at once.


class NotSentError(RaftchaosError):
    """The request did not reach a peer, so it certainly had no effect."""

    # The error is reported with the same code as `Unreachable`.
    spec = Unreachable.spec


class Passage(NamedTuple):
    """The present way to a peer through a `Gateway`."""

    address: str
    """The `HOST:PORT` that leads to the peer."""
    authorities: str
    headers: Mapping[str, str]
    """The headers that authenticate the caller."""


class Gateway(Protocol):
    """An intermediary that leads to peers which the client cannot reach directly, and that has its credentials."""

    name: str
    """A noun phrase for messages."""

    def reaches(self, address: str) -> bool:
        """Return whether the gateway can lead to the peer that advertises an address."""
        ...

    def open(self, address: str) -> Passage:
        """Return the way to a peer. This may block for some seconds. Raises `NotSentError`."""
        ...

    def repair(self, address: str, passage: Passage, error: RaftchaosError) -> None:
        """Take note that a request had no effect because of an error, so that `open` replaces what has failed."""
        ...


class Credentials(Struct, frozen=True):
    """The caller's proof of identity, and the cluster that it trusts. The token is sent only to that cluster."""

    token: str = ""
    fingerprint: str = ""
    """The fingerprint of the cluster's certificate authority (CA). It is not needed if `authorities` is set."""
    authorities: str = ""
    """The certificates of the trusted CAs, in PEM format."""
    certificate: Path | None = None
    """The file with the caller's certificate and key, as an alternative to a token."""
    context: ssl.SSLContext | None = None
    """A complete TLS context that replaces the settings above. Peers use it to call each other."""
    socket: Path | None = None
    """If set, connect only through this Unix socket, which is accessible only to the user who runs the peer."""
    insecure: bool = False
    """Whether to use plain HTTP and trust any server, for peers that run with `--insecure`."""
    source: Callable[[], Awaitable[Credentials]] | None = None
    """For credentials that are renewed, the function that returns the current ones before each request."""
    gateway: Gateway | None = None
    """If set, all connections go through it, and the settings above do not apply."""

    def __repr__(self) -> str:
        if self.token:
            return "Credentials(a token)"  # The token is a secret.
        if self.gateway is not None:
            return f"Credentials({self.gateway.name})"
        return f"Credentials({self.certificate or self.socket or 'a context'})"

    @classmethod
    def of(cls, text: str, authorities: str = "") -> Credentials:
        """Parse `TOKEN@FINGERPRINT`, as `raftchaos token create` prints it.

        Empty text gives credentials without a token.

        Raises:
            UsageError: The text is not a token. The message does not quote it, since it may be a secret.
        """
        token, _, fingerprint = text.strip().partition("@")
        if token and (parse_api_token(token) is None or len(fingerprint.split()) > 1):
            raise UsageError(
                "the given value is not an API token (it is not shown because it may be a secret)",
                hint="give the complete token on one line, as `raftchaos token create` printed it",
            )
        return cls(token, fingerprint, authorities)


class EndpointResolver:
    """Chooses how to connect to a peer's address, given the client's credentials."""

    def __init__(self, credentials: Credentials | None) -> None:
        self._credentials = credentials
        self._tls: ssl.SSLContext | None = None
        self._tls_authorities = ""  # The `Credentials.authorities` for which `_tls` was created.
        self._usage_locks: dict[Path, UsageLock] = {}
        self.gateway = None if credentials is None else credentials.gateway

    @property
    def has_renewed_credentials(self) -> bool:
        """Whether the credentials change, so that a result of `resolve` is good for only one request."""
        return self.gateway is not None or (self._credentials is not None and self._credentials.source is not None)

    async def open_passage(self, address: str) -> Passage | None:
        """Return the gateway's way to a peer, for one request, or None without a gateway. Raises `NotSentError`."""
        return None if self.gateway is None else await DedicatedThread("the gateway").run(self.gateway.open, address)

    def repair(self, address: str, passage: Passage | None, error: RaftchaosError) -> bool:
        """Report an error that has kept a request from having an effect. Return whether a new attempt may avoid it."""
        if self.gateway is None or passage is None:
            return False
        self.gateway.repair(address, passage, error)
        return True

    def close(self) -> None:
        """Let the temporary peers that this client has called stop."""
        while self._usage_locks:
            _, lock = self._usage_locks.popitem()
            lock.close()

    def _keep_running(self, socket: Path) -> None:
        """Keep a temporary peer from stopping until `close`. Raises `NotSentError` if it is too late."""
        if lock := UsageLock.open(usage_lock_path(socket)):
            if not lock.try_share():
                lock.close()
                raise NotSentError("the peer is stopping, because the command that started it has ended")
            if previous_lock := self._usage_locks.get(socket):  # It may be that of an earlier peer.
                previous_lock.close()
            self._usage_locks[socket] = lock

    async def resolve(self, address: str, passage: Passage | None = None) -> tuple[HttpEndpoint, dict[str, str]]:
        """Return the endpoint of the peer at `HOST:PORT`, and the headers that authenticate the caller.

        Args:
            passage: The result of `open_passage`.

        Raises:
            NotSentError: The peer cannot be reached with these credentials.
            Refused: The peer belongs to another cluster.
        """
        if passage is not None:
            tls = await self._tls_context(address, Credentials(authorities=passage.authorities))
            return HttpEndpoint(passage.address, tls=tls), dict(passage.headers)
        credentials = self._credentials
        if credentials is not None and credentials.source is not None:
            credentials = await credentials.source()
        if credentials is not None and not credentials.insecure and credentials.socket is None:
            headers = {"Authorization": f"Bearer {credentials.token}"} if credentials.token else {}
            return HttpEndpoint(address, tls=await self._tls_context(address, credentials)), headers
        socket = find_socket(address) if credentials is None or credentials.insecure else credentials.socket
        if socket is None and credentials is None:
            if was_killed(address):
                raise NotSentError(f"{address}: your peer was killed; start it again with the same options")
            host, port = parse_address(address)
            is_local = is_loopback(host)
            # Users often give the Raft port instead of the API port, so suggest the local peer with the nearest port.
            addresses = [peer.address for peer in local_peers()] if is_local else []
            nearest_peer = min(addresses, key=lambda peer: abs(parse_address(peer)[1] - port), default="")
            suggestion = f"your peer is at {nearest_peer}" if nearest_peer else None
            details = {"meant": nearest_peer} if nearest_peer else {}  # The address that the user probably meant.
            if is_local and not await is_listening(address):
                raise NotSentError(f"{address}: no peer is running there", hint=suggestion, details=details)
            hint = f"use `raftchaos login {address}`, or write http://{address} if that peer runs with --insecure"
            if is_local:
                hint = f"if it is this host's service, repeat the command with sudo. Otherwise {hint}"
            raise NotSentError(
                f"you do not run a peer at {address}, and you have not logged in to that address",
                hint=suggestion or hint,
                details=details,
            )
        if socket is not None:
            self._keep_running(socket)
        return HttpEndpoint(address, unix_socket=socket), {}

    async def _tls_context(self, address: str, credentials: Credentials) -> ssl.SSLContext:
        if credentials.context is not None:
            return credentials.context
        if self._tls is None or self._tls_authorities != credentials.authorities:
            authorities = credentials.authorities.encode()
            if not authorities:
                authorities = await fetch_authority(address, credentials.fingerprint)
            self._tls = client_context(authorities, credentials.certificate)
            self._tls_authorities = credentials.authorities
        return self._tls


async def is_listening(address: str) -> bool:
    """Return whether a port on this machine or in its local network accepts connections."""
    with contextlib.suppress(OSError):
        async with asyncio.timeout(_LOCAL_CONNECT_TIMEOUT_SECONDS):
            _, writer = await asyncio.open_connection(*parse_address(address))
        writer.close()
        return True
    return False


async def fetch_authority(address: str, fingerprint: str) -> bytes:
    """Fetch the certificate of the CA with this fingerprint from a peer, without revealing any credentials."""
    if not fingerprint:
        raise Refused(
            "the token does not say which cluster it is for",
            hint="give the complete token, as TOKEN@FINGERPRINT, or `raftchaos login HOST:PORT --ca-file FILE`",
        )
    try:
        return await fetch_pinned_ca(*parse_address(address), fingerprint, now=time.time())
    except Unreachable as error:
        raise NotSentError(error.message) from error
