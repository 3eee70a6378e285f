"""The TCP and HTTP client that probes and loads use to reach a service.

Each client has its own worker for DNS lookups, so a lookup that hangs delays no other probe. All sockets come from a
`ProbeAccess`, which enforces the peer's address policy. Errors are divided into failures of the service
(`ServiceUnreachableError`) and problems of this machine (`ProbeUnavailableError`).
"""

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
"""The errors that mean that this machine has run out of a resource. The service is not to blame for them."""
_UNKNOWN_NAME: Final = frozenset({socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME)})
"""The errors with which a name server states that a name does not exist or has no address.

Any other error means that the lookup itself failed.
"""
_KEPT: Final = 86_400.0
"""The time for which an idle keep-alive connection stays open."""
_CLOSED_WITHIN: Final = 0.05
"""The time to wait for a new connection to be closed. It allows a proxy to try the service behind it."""
_HAPPY_EYEBALLS_DELAY_SECONDS: Final = 0.25
"""The delay before the next address is tried in parallel, as RFC 8305 recommends."""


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
    """An aiohttp resolver that runs one lookup at a time in its own worker, where a hang blocks nothing else."""

    def __init__(self, worker: Apart) -> None:
        self.apart = worker

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_UNSPEC
    ) -> list[ResolveResult]:
        """Return the addresses of a host. Raises OSError if the lookup fails or an earlier one still hangs."""
        return [
            ResolveResult(
                hostname=host, host=address, port=port, family=address_family, proto=0, flags=socket.AI_NUMERICHOST
            )
            for address_family, address in await self.apart.run(look_up, host, port, int(family))
        ]

    async def close(self) -> None:
        """Do nothing, because the resolver holds no resources."""


class Way:
    """The client through which one probe or load reaches its service."""

    def __init__(self, access: Means) -> None:
        self._means = access
        self._lookup = _Lookup(access.apart("the lookup of its name"))
        self._reading = access.apart("the reading of its certificates")
        self._looking = asyncio.Lock()
        self._secrets = False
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
        """Return the addresses of a service. Raises OSError."""
        entries = await self._lookup.resolve(host, port)
        return [(entry["family"], socket.SOCK_STREAM, 0, "", (entry["host"], port)) for entry in entries]

    async def open(self, addresses: Sequence[AddrInfoType], deadline: asyncio.Timeout | None = None) -> float:
        """Connect to one of the addresses, check that the connection stays open, and close it. Raises OSError.

        A proxy or load balancer accepts a connection even if the service behind it is down, and then closes it
        immediately. This method waits briefly to detect that.

        Args:
            deadline: The caller's timeout for the service. It is disabled as soon as the connection is established.

        Returns:
            The seconds spent waiting after the connection was established, which are not the service's latency.
        """
        loop = asyncio.get_running_loop()
        with await self._connect_socket(addresses) as connection:
            connected_at = loop.time()
            if deadline is not None:
                deadline.reschedule(None)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_CLOSED_WITHIN):
                    if not await loop.sock_recv(connection, 1):
                        raise _ClosedAfterAcceptError
            return loop.time() - connected_at

    async def stream(self, host: str, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Open a TCP stream. Concurrent calls are allowed. Raises OSError."""
        async with self._looking:
            addresses = await self.look_up(host, port)
        return await asyncio.open_connection(sock=await self._connect_socket(addresses))

    async def _connect_socket(self, addresses: Sequence[AddrInfoType]) -> socket.socket:
        return await start_connection(
            addresses, happy_eyeballs_delay=_HAPPY_EYEBALLS_DELAY_SECONDS, socket_factory=self._socket
        )

    async def connect(self, host: str, port: int, deadline: asyncio.Timeout | None = None) -> float:
        """Resolve a host, and return the result of `check_addresses` for it.

        Raises:
            ServiceUnreachableError: The service did not accept the connection.
            ProbeUnavailableError: This machine could not make the attempt.
        """
        try:
            return await self.open(await self.look_up(host, port), deadline)
        except OSError as error:
            self._explain(error)
            raise Unreached(connect_failure(error)) from None

    def session(self, tls: ssl.SSLContext | bool = True, **connector_options: Any) -> aiohttp.ClientSession:
        """Create an HTTP session without a timeout. `connector_options` are passed to `aiohttp.TCPConnector`."""
        return http_session(
            connector=aiohttp.TCPConnector(
                ssl=tls, resolver=self._lookup, socket_factory=self._socket, **connector_options
            ),
            timeout=aiohttp.ClientTimeout(total=None),
            auto_decompress=False,
            cookie_jar=aiohttp.DummyCookieJar(),
        )

    @contextlib.asynccontextmanager
    async def _sender(self, tls: ssl.SSLContext | bool, keep_alive: bool) -> AsyncIterator[aiohttp.ClientSession]:
        if not keep_alive:
            async with self.session(tls, force_close=True, use_dns_cache=False) as session:
                yield session
            return
        if self._kept is None:
            self._kept = self.session(tls, limit=1, keepalive_timeout=_KEPT)
        yield self._kept

    async def close(self) -> None:
        """Close the keep-alive connection, if there is one."""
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
        keep_alive: bool = False,
    ) -> Answer:
        """Send one HTTP request, and read the beginning of the response.

        Args:
            key: The probe's key, which is needed to obtain its secrets.
            keep_alive: Whether to keep the connection open for the next request.

        Raises:
            ServiceUnreachableError: The service could not be reached, or did not respond with HTTP.
            ProbeUnavailableError: This machine could not send the request.
        """
        # Compression is declined because a body can expand to a thousand times its size.
        headers = {"Accept-Encoding": "identity", "User-Agent": "raftchaos", PROBE_HEADER: "1"}
        headers |= {name: value for name, value in (parameters.headers or {}).items() if isinstance(value, str)}
        secret_headers = await self._secrets_of(parameters, key)
        tls = await self.trust(parameters) if url.startswith("https:") else True
        options: dict[str, Any] = {"allow_redirects": False, "proxy": parameters.proxy_url}
        try:
            async with (
                self._sender(tls, keep_alive) as session,
                session.request(method, url, headers=headers | secret_headers, data=body, **options) as raw_response,
            ):
                # Strip a scheme such as "Bearer".
                secrets = [secret.split(maxsplit=1)[-1] for secret in secret_headers.values()]
                response = await read(raw_response, secrets)
                raw_response.close()  # Discard the rest of the body.
                return response
        except (aiohttp.ClientError, OSError, ValueError) as error:
            self._explain(getattr(error, "os_error", error))
            raise Unreached(request_failure(error)) from None

    async def _secrets_of(self, parameters: WebParameters, key: str) -> dict[str, str]:
        """Return the headers whose values come from this peer's secret files."""
        self._secrets = parameters.secret
        if not self._secrets:
            return {}
        try:
            headers: dict[str, str] = await self._means.power(key)
        except OSError as error:
            raise CannotAsk(HelperFailed(str(error))) from None
        self._secrets = False
        return headers

    async def trust(self, parameters: WebParameters | LoadParameters) -> ssl.SSLContext:
        """Return the TLS context, and load its CA certificates on first use. Raises ProbeUnavailableError."""
        if self._tls is None:
            ca_certificates = ""
            protects_secret = isinstance(parameters, WebParameters) and parameters.secret
            try:
                if parameters.verify:
                    ca_certificates = await self._reading.run(certificates, parameters.ca_file or "", protects_secret)
                self._tls = _context(ca_certificates, parameters.verify)
            except OSError as error:
                raise CannotAsk(CertificatesUnreadable(parameters.ca_file, error.strerror or str(error))) from None
        return self._tls

    def _socket(self, address_info: AddrInfoType) -> socket.socket:
        """Create the socket for a resolved address. The policy thus applies regardless of the name that led there."""
        return self._means.connecting(str(address_info[4][0]), int(address_info[4][1]))

    def local_failure(self, error: object) -> AddressForbidden | LocalNetworkError | None:
        """Return why this machine did not attempt a connection, or None if it did."""
        if isinstance(error, Closed):  # A name whose other addresses failed too raises another error.
            return AddressForbidden(str(error.strerror))
        if isinstance(error, OSError) and error.errno in _OWN_NEED:
            return LocalNetworkError(error.strerror or str(error))
        return None

    def _explain(self, error: object) -> None:
        """Raise ProbeUnavailableError unless the service is to blame for the error."""
        if failure := self.local_failure(error):
            raise CannotAsk(failure) from None
        if isinstance(error, socket.gaierror) and error.errno not in _UNKNOWN_NAME:
            raise CannotAsk(ResolverFailed(str(error.strerror))) from None
        if isinstance(error, OSError) and self._lookup.apart.busy:
            raise CannotAsk(LocalNetworkError(error.strerror or str(error))) from None


@functools.lru_cache(8)
def _context(ca_certificates: str, verify: bool) -> ssl.SSLContext:
    """Create a client's TLS context. The result is cached because parsing certificates takes milliseconds.

    Raises:
        ssl.SSLError: `ca_certificates` is not valid.
    """
    if verify:
        return ssl.create_default_context(cadata=ca_certificates or None)  # A machine may have no trusted certificates.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
