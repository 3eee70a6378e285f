"""The way to a service: its name is looked up where nothing else waits, and what the peer does not allow is not
connected to."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import functools
import socket
import ssl
from collections.abc import AsyncIterator, Sequence
from typing import Any, Final

import aiohttp
from aiohappyeyeballs import AddrInfoType, start_connection
from aiohttp.abc import AbstractResolver, ResolveResult

from raftchaos.http_client import NoAnswer, http_session, reason_of
from raftchaos.model.load import LoadParameters
from raftchaos.model.probe_failures import (
    AddressForbidden,
    CertificatesUnreadable,
    ClosedAfterAccept,
    ClosedWithoutResponse,
    ConnectFailed,
    ConnectionBroken,
    ConnectRefused,
    HelperFailed,
    HostNotFound,
    InvalidHttpResponse,
    LocalNetworkError,
    NetworkFailure,
    PendingOperation,
    ResolverFailed,
    TlsHandshakeFailed,
    TunnelRejected,
)
from raftchaos.model.probes.base import WebParameters
from raftchaos.model.weak_spots import PROBE_HEADER
from raftchaos.probes.answers import Answer, read
from raftchaos.probes.asking import CannotAsk, Means
from raftchaos.probes.opening import Closed, certificates, look_up
from raftchaos.subprocesses.apart import Apart

_OWN_NEED: Final = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS, errno.EADDRNOTAVAIL})
"""This machine lacks something, not the service."""
_UNKNOWN_NAME: Final = frozenset({socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME)})
"""A name server has answered: there is no such name, or it has no address. Anything else is a problem of asking."""
_KEPT: Final = 86_400.0  # seconds for which a connection without a request is kept
_CLOSED_WITHIN: Final = 0.05  # seconds, the way of a proxy to the service behind it


class Unreached(Exception):
    """The service could not be reached, or did not respond with HTTP."""

    def __init__(self, failure: NetworkFailure) -> None:
        super().__init__(failure)
        self.failure = failure


class _ClosedAfterAcceptError(ConnectionError):
    """The server closed a new connection before anything was sent."""


def connect_failure(error: OSError) -> NetworkFailure:
    """Classify the error of an attempt to open a TCP connection."""
    if isinstance(error, _ClosedAfterAcceptError):
        return ClosedAfterAccept()
    if isinstance(error, socket.gaierror):
        return HostNotFound()
    if error.errno == errno.ECONNREFUSED:
        return ConnectRefused()
    return ConnectFailed(reason_of(error))


def request_failure(error: Exception) -> NetworkFailure:
    """Classify the error of an HTTP request, without its message: that may contain the URL, which may be a secret."""
    if isinstance(error, aiohttp.ClientConnectorCertificateError | aiohttp.ClientConnectorSSLError):
        tls_error = getattr(error, "certificate_error", None) or error.os_error
        return TlsHandshakeFailed(getattr(tls_error, "verify_message", None))
    if isinstance(error, aiohttp.ClientConnectorError):
        return connect_failure(error.os_error)
    if isinstance(error, aiohttp.ClientHttpProxyError):
        return TunnelRejected(error.status)
    if isinstance(error, aiohttp.ClientResponseError):
        return InvalidHttpResponse()
    if isinstance(error, NoAnswer):
        return ClosedWithoutResponse()
    return ConnectionBroken(type(error).__name__)


class _Lookup(AbstractResolver):
    """Looks up names for aiohttp, one at a time: a lookup that hangs holds nothing else up."""

    def __init__(self, apart: Apart) -> None:
        self.apart = apart

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_UNSPEC
    ) -> list[ResolveResult]:
        """The addresses of a name. Raises OSError, also while an earlier lookup hangs."""
        return [
            ResolveResult(hostname=host, host=address, port=port, family=kind, proto=0, flags=socket.AI_NUMERICHOST)
            for kind, address in await self.apart.run(look_up, host, port, int(family))
        ]

    async def close(self) -> None:
        """Nothing is held."""


class Way:
    """How one probe or load gets to its service."""

    def __init__(self, means: Means) -> None:
        self._means = means
        self._lookup = _Lookup(means.apart("the lookup of its name"))
        self._reading = means.apart("the reading of its certificates")
        self._looking = asyncio.Lock()
        self._secrets = False  # they are waited for
        self._tls: ssl.SSLContext | None = None
        self._kept: aiohttp.ClientSession | None = None

    @property
    def pending_operation(self) -> PendingOperation | None:
        """The local preparation of a request that is still under way, if any."""
        if self._secrets:
            return "secret"
        if self._reading.busy:
            return "certificates"
        if self._lookup.apart.busy:
            return "dns"
        return None

    async def look_up(self, host: str, port: int) -> list[AddrInfoType]:
        """The addresses of a service. Raises OSError."""
        found = await self._lookup.resolve(host, port)
        return [(one["family"], socket.SOCK_STREAM, 0, "", (one["host"], port)) for one in found]

    async def open(self, addresses: Sequence[AddrInfoType], patience: asyncio.Timeout | None = None) -> float:
        """Connect to one of these addresses, and close the connection. Raises OSError.

        A proxy or balancer accepts also when the service behind it is down, and then closes at once. Returns for how
        many seconds that was waited for: they are not the service's, and `patience`, which is, ends before them.
        """
        loop = asyncio.get_running_loop()
        with await start_connection(addresses, happy_eyeballs_delay=0.25, socket_factory=self._socket) as made:
            connected = loop.time()
            if patience is not None:
                patience.reschedule(None)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_CLOSED_WITHIN):
                    if not await loop.sock_recv(made, 1):
                        raise _ClosedAfterAcceptError
            return loop.time() - connected

    async def stream(self, host: str, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """A connection; several may be made at a time. Raises OSError."""
        async with self._looking:
            addresses = await self.look_up(host, port)
        made = await start_connection(addresses, happy_eyeballs_delay=0.25, socket_factory=self._socket)
        return await asyncio.open_connection(sock=made)

    async def connect(self, host: str, port: int, patience: asyncio.Timeout | None = None) -> float:
        """Connect, and close the connection. Raises Unreached and CannotAsk. Returns what `open` does."""
        try:
            return await self.open(await self.look_up(host, port), patience)
        except OSError as error:
            self._explain(error)
            raise Unreached(connect_failure(error)) from None

    def session(self, tls: ssl.SSLContext | bool = True, **connector: Any) -> aiohttp.ClientSession:
        """For requests, whose time whoever sends them limits; `connector` as `aiohttp.TCPConnector` has it."""
        return http_session(
            connector=aiohttp.TCPConnector(ssl=tls, resolver=self._lookup, socket_factory=self._socket, **connector),
            timeout=aiohttp.ClientTimeout(total=None),
            auto_decompress=False,
            cookie_jar=aiohttp.DummyCookieJar(),
        )

    @contextlib.asynccontextmanager
    async def _sender(self, tls: ssl.SSLContext | bool, keep: bool) -> AsyncIterator[aiohttp.ClientSession]:
        if not keep:
            async with self.session(tls, force_close=True, use_dns_cache=False) as session:
                yield session
            return
        if self._kept is None:
            self._kept = self.session(tls, limit=1, keepalive_timeout=_KEPT)
        yield self._kept

    async def close(self) -> None:
        """No connection is kept."""
        if self._kept is not None:
            await self._kept.close()

    async def fetch(
        self,
        parameters: WebParameters,
        url: str,
        method: str = "GET",
        body: str | None = None,
        *,
        key: str = "",
        keep: bool = False,
    ) -> Answer:
        """Send one request, and read the beginning of the answer; `key` is that of its question, and `keep` says
        whether its connection is kept for the next one. Raises Unreached and CannotAsk."""
        # a compressed body may be a thousand times larger than it looks
        headers = {"Accept-Encoding": "identity", "User-Agent": "raftchaos", PROBE_HEADER: "1"}
        headers |= {name: value for name, value in (parameters.headers or {}).items() if isinstance(value, str)}
        secrets = await self._secrets_of(parameters, key)
        tls = await self.trust(parameters) if url.startswith("https:") else True
        way: dict[str, Any] = {"allow_redirects": False, "proxy": parameters.proxy_url}
        try:
            async with (
                self._sender(tls, keep) as session,
                session.request(method, url, headers=headers | secrets, data=body, **way) as answer,
            ):
                without_scheme = [secret.split(maxsplit=1)[-1] for secret in secrets.values()]  # such as Bearer
                found = await read(answer, without_scheme)
                answer.close()  # whatever is left of it
                return found
        except (aiohttp.ClientError, OSError, ValueError) as error:
            self._explain(getattr(error, "os_error", error))
            raise Unreached(request_failure(error)) from None

    async def _secrets_of(self, parameters: WebParameters, key: str) -> dict[str, str]:
        """The headers that are secrets of this peer."""
        self._secrets = parameters.secret
        if not self._secrets:
            return {}
        try:
            found: dict[str, str] = await self._means.power(key)
        except OSError as error:
            raise CannotAsk(HelperFailed(str(error))) from None
        self._secrets = False
        return found

    async def trust(self, parameters: WebParameters | LoadParameters) -> ssl.SSLContext:
        """Which certificates are trusted. Raises CannotAsk."""
        if self._tls is None:
            known, secret = "", isinstance(parameters, WebParameters) and parameters.secret
            try:
                if parameters.verify:
                    known = await self._reading.run(certificates, parameters.ca_file or "", secret)
                self._tls = _context(known, parameters.verify)
            except OSError as error:
                raise CannotAsk(CertificatesUnreadable(parameters.ca_file, error.strerror or str(error))) from None
        return self._tls

    def _socket(self, info: AddrInfoType) -> socket.socket:
        """For the address that is really connected to, however its name was resolved."""
        return self._means.connecting(str(info[4][0]), int(info[4][1]))

    def local_failure(self, error: object) -> AddressForbidden | LocalNetworkError | None:
        """Return why this machine did not attempt a connection, or None if it did."""
        if isinstance(error, Closed):  # A name whose other addresses failed too raises another error.
            return AddressForbidden(str(error.strerror))
        if isinstance(error, OSError) and error.errno in _OWN_NEED:
            return LocalNetworkError(error.strerror or str(error))
        return None

    def _explain(self, error: object) -> None:
        """Raise CannotAsk unless the service is to blame for the error."""
        if failure := self.local_failure(error):
            raise CannotAsk(failure) from None
        if isinstance(error, socket.gaierror) and error.errno not in _UNKNOWN_NAME:
            raise CannotAsk(ResolverFailed(str(error.strerror))) from None
        if isinstance(error, OSError) and self._lookup.apart.busy:
            raise CannotAsk(LocalNetworkError(error.strerror or str(error))) from None


@functools.lru_cache(8)
def _context(known: str, verify: bool) -> ssl.SSLContext:
    """To read what a machine trusts takes some milliseconds. Raises ssl.SSLError if that is no certificate."""
    if verify:
        return ssl.create_default_context(cadata=known or None)  # a machine that trusts nobody has none
    found = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    found.check_hostname, found.verify_mode = False, ssl.CERT_NONE
    return found
