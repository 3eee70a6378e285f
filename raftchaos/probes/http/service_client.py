"""The TCP and HTTP client that probes and loads use to reach a service.

Each client has its own worker for DNS lookups, so a lookup that hangs delays no other probe. All sockets come from a
`ProbeAccess`, which enforces the *address policy*: the rules about which addresses raftchaos may connect to. Errors are
divided into failures of the service (`ServiceUnreachableError`) and problems of this machine (`ProbeUnavailableError`).
"""

import asyncio
import contextlib
import errno
import functools
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple

import aiohttp
from aiohappyeyeballs import AddrInfoType, start_connection
from aiohttp.abc import AbstractResolver, ResolveResult
from multidict import CIMultiDict
from yarl import URL

from raftchaos.common import limits
from raftchaos.common.network.client_tls import unverified_context, verifying_context
from raftchaos.common.network.http_client import NoResponseError, describe_connect_error, http_session
from raftchaos.common.system.threads import DedicatedThread
from raftchaos.measurements.probe_failures import (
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
from raftchaos.probes.access.interface import ProbeAccess, ProbeUnavailableError
from raftchaos.probes.access.unprivileged_ops import AddressBlockedError, read_ca_certificates, resolve_host
from raftchaos.probes.catalog.base import WebParameters
from raftchaos.probes.catalog.http_requests import RequestPlan
from raftchaos.probes.http.redaction import redact_response
from raftchaos.probes.http.response import HttpResponse, read_response
from raftchaos.probes.http.send_gate import gate_hooks
from raftchaos.probes.spec.load_parameters import LoadParameters

_LOCAL_RESOURCE_ERRNOS: Final = frozenset(
    {errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS, errno.EADDRNOTAVAIL}
)
"""The errors that mean that this machine has run out of a resource. The service is not to blame for them."""
_HOST_NOT_FOUND_ERRNOS: Final = frozenset({socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME)})
"""The errors with which a name server states that a name does not exist or has no address.

Any other error means that the lookup itself failed.
"""
_KEEP_ALIVE_SECONDS: Final = 86_400.0
"""The time for which an idle keep-alive connection stays open."""
_EARLY_CLOSE_SECONDS: Final = 0.05
"""How long to wait for the server to close a new connection.

If the server is a proxy, it needs this time to discover that its backend is down.
"""
_HAPPY_EYEBALLS_DELAY_SECONDS: Final = 0.25
"""The delay before the next address is tried in parallel, as RFC 8305 recommends."""
DNS_CACHE_SECONDS: Final = 1
"""The time for which a load reuses the result of a DNS lookup."""
PROBE_HEADERS: Final[Mapping[str, str]] = {
    # Ask for an uncompressed response, because a compressed body can expand to a thousand times its size.
    "Accept-Encoding": "identity",
    "User-Agent": "raftchaos",
}
"""The default headers of a probe's requests."""

ConnectionReuse = Literal["never", "keepAlive", "pool"]
"""Whether each request opens a connection, all use a single one, or concurrent requests share a pool."""
ResponseReader = Callable[[aiohttp.ClientResponse], Awaitable[HttpResponse]]


class HttpRequest(NamedTuple):
    """A request that is ready to be sent. Any part of it may contain secrets."""

    method: str
    url: str
    headers: CIMultiDict[str]
    body: str | None


class ServiceUnreachableError(Exception):
    """The service could not be reached, or did not respond with HTTP."""

    def __init__(self, failure: NetworkFailure) -> None:
        super().__init__(failure)
        self.failure = failure


class _ClosedAfterAcceptError(ConnectionError):
    """The server closed a new connection before anything was sent."""


async def fetch_secrets(access: ProbeAccess, key: str) -> dict[str, str]:
    """Return the secrets of the probe or load with this key, by name. Raises ProbeUnavailableError."""
    try:
        secrets: dict[str, str] = await access.run_privileged(key)
    except OSError as error:
        raise ProbeUnavailableError(HelperFailed(str(error))) from None
    return secrets


def connect_failure(error: OSError) -> NetworkFailure:
    """Classify the error of an attempt to open a TCP connection."""
    if isinstance(error, _ClosedAfterAcceptError):
        return ClosedAfterAccept()
    if isinstance(error, socket.gaierror):
        return HostNotFound()
    if error.errno == errno.ECONNREFUSED:
        return ConnectRefused()
    return ConnectFailed(describe_connect_error(error))


def request_failure(error: Exception) -> NetworkFailure:
    """Classify the error of an HTTP request. The error's message is dropped because it may contain a secret URL."""
    if isinstance(error, aiohttp.ClientConnectorCertificateError | aiohttp.ClientConnectorSSLError):
        tls_error = getattr(error, "certificate_error", None) or error.os_error
        return TlsHandshakeFailed(getattr(tls_error, "verify_message", None))
    if isinstance(error, aiohttp.ClientConnectorError):
        return connect_failure(error.os_error)
    if isinstance(error, aiohttp.ClientHttpProxyError):
        return TunnelRejected(error.status)
    if isinstance(error, aiohttp.ClientResponseError):
        return InvalidHttpResponse()
    if isinstance(error, NoResponseError):
        return ClosedWithoutResponse()
    return ConnectionBroken(type(error).__name__)


class _WorkerResolver(AbstractResolver):
    """An aiohttp resolver that runs one lookup at a time in its own worker, where a hang blocks nothing else."""

    def __init__(self, worker: DedicatedThread) -> None:
        self.worker = worker

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_UNSPEC
    ) -> list[ResolveResult]:
        """Return the addresses of a host. Raises OSError if the lookup fails or an earlier one still hangs."""
        return [
            ResolveResult(
                hostname=host, host=address, port=port, family=address_family, proto=0, flags=socket.AI_NUMERICHOST
            )
            for address_family, address in await self.worker.run(resolve_host, host, port, int(family))
        ]

    async def close(self) -> None:
        """Do nothing, because the resolver holds no resources."""


class ServiceClient:
    """The client through which one probe or load reaches its service."""

    def __init__(self, access: ProbeAccess) -> None:
        self._access = access
        self._resolver = _WorkerResolver(access.create_worker("the DNS lookup"))
        self._certificate_worker = access.create_worker("loading the CA certificates")
        self._awaiting_secrets = False
        self._tls: ssl.SSLContext | None = None
        self._tls_lock = asyncio.Lock()
        self._lasting_session: aiohttp.ClientSession | None = None

    @property
    def pending_operation(self) -> PendingOperation | None:
        """The operation that a request is waiting for before it can be sent, such as a DNS lookup, or None."""
        if self._awaiting_secrets:
            return "secret"
        if self._certificate_worker.busy:
            return "certificates"
        if self._resolver.worker.busy:
            return "dns"
        return None

    async def resolve(self, host: str, port: int) -> list[AddrInfoType]:
        """Return the addresses of a service. Raises OSError."""
        entries = await self._resolver.resolve(host, port)
        return [(entry["family"], socket.SOCK_STREAM, 0, "", (entry["host"], port)) for entry in entries]

    async def check_addresses(
        self, addresses: Sequence[AddrInfoType], deadline: asyncio.Timeout | None = None
    ) -> float:
        """Connect to one of the addresses, check that the connection stays open, and close it. Raises OSError.

        A proxy or load balancer accepts a connection even if the service behind it is down, and then closes the
        connection immediately. This method waits briefly to detect that.

        Args:
            deadline: The caller's timeout. It is disabled once the connection is established, so that the wait cannot
                trigger it.

        Returns:
            The duration of the wait in seconds. The caller should not count it as latency of the service.
        """
        loop = asyncio.get_running_loop()
        with await self._connect_socket(addresses) as connection:
            connected_at = loop.time()
            if deadline is not None:
                deadline.reschedule(None)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_EARLY_CLOSE_SECONDS):
                    if not await loop.sock_recv(connection, 1):
                        raise _ClosedAfterAcceptError
            return loop.time() - connected_at

    async def _connect_socket(self, addresses: Sequence[AddrInfoType]) -> socket.socket:
        return await start_connection(
            addresses, happy_eyeballs_delay=_HAPPY_EYEBALLS_DELAY_SECONDS, socket_factory=self._create_socket
        )

    async def check_connection(self, host: str, port: int, deadline: asyncio.Timeout | None = None) -> float:
        """Resolve a host, and return the result of `check_addresses` for it.

        Raises:
            ServiceUnreachableError: The service did not accept the connection.
            ProbeUnavailableError: This machine could not make the attempt.
        """
        with self.attributing_errors():
            return await self.check_addresses(await self.resolve(host, port), deadline)

    async def exchange(self, host: str, port: int, request: bytes, until: bytes) -> bytes:
        """Send bytes on a new connection, and return the answer. Raises like `check_connection`.

        Reading stops once the answer contains `until`, the connection ends, or `MAX_PROBE_BODY_BYTES` have arrived.
        """
        loop = asyncio.get_running_loop()
        answer = bytearray()
        with self.attributing_errors(), await self._connect_socket(await self.resolve(host, port)) as connection:
            await loop.sock_sendall(connection, request)
            while (room := limits.MAX_PROBE_BODY_BYTES - len(answer)) and until not in answer:
                chunk = await loop.sock_recv(connection, room)
                if not chunk:
                    break
                answer += chunk
        if not answer:
            raise ServiceUnreachableError(ClosedWithoutResponse())
        return bytes(answer)

    async def open_http2_stream(self, settings: WebParameters) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connect to the server of a URL, and offer only HTTP/2 if it has TLS. Raises like `check_connection`."""
        url = URL(settings.url)
        host = url.raw_host or ""
        tls = await self.tls_context(settings, "h2") if url.scheme == "https" else None
        with self.attributing_errors():
            connection = await self._connect_socket(await self.resolve(host, url.port or 0))
            try:
                return await asyncio.open_connection(sock=connection, ssl=tls, server_hostname=host if tls else None)
            except ssl.SSLError as error:
                raise ServiceUnreachableError(TlsHandshakeFailed(getattr(error, "verify_message", None))) from None

    @contextlib.contextmanager
    def attributing_errors(self) -> Iterator[None]:
        """Turn an OSError into ServiceUnreachableError, or into ProbeUnavailableError if this machine is to blame."""
        try:
            yield
        except OSError as error:
            self._raise_if_local_problem(error)
            raise ServiceUnreachableError(connect_failure(error)) from None

    def create_session(self, tls: ssl.SSLContext | bool = True, **connector_options: Any) -> aiohttp.ClientSession:
        """Create an HTTP session without a timeout. `connector_options` are passed to `aiohttp.TCPConnector`."""
        return http_session(
            connector=aiohttp.TCPConnector(
                ssl=tls, resolver=self._resolver, socket_factory=self._create_socket, **connector_options
            ),
            timeout=aiohttp.ClientTimeout(total=None),
            auto_decompress=False,
            cookie_jar=aiohttp.DummyCookieJar(),
            trace_configs=gate_hooks(),
        )

    @contextlib.asynccontextmanager
    async def _session_for_request(
        self, tls: ssl.SSLContext | bool, reuse: ConnectionReuse
    ) -> AsyncIterator[aiohttp.ClientSession]:
        if reuse == "never":
            async with self.create_session(tls, force_close=True, use_dns_cache=False) as session:
                yield session
            return
        if self._lasting_session is None and reuse == "pool":
            self._lasting_session = self.create_session(tls, limit=0, ttl_dns_cache=DNS_CACHE_SECONDS)
        elif self._lasting_session is None:
            self._lasting_session = self.create_session(tls, limit=1, keepalive_timeout=_KEEP_ALIVE_SECONDS)
        yield self._lasting_session

    async def close(self) -> None:
        """Close the connections that were kept open. A later request opens a new one."""
        if (session := self._lasting_session) is not None:
            self._lasting_session = None
            await session.close()

    async def send(
        self,
        settings: WebParameters | RequestPlan,
        request: HttpRequest,
        reuse: ConnectionReuse = "never",
        read: ResponseReader = read_response,
    ) -> HttpResponse:
        """Send one HTTP request, and read its response with `read`.

        Args:
            settings: The TLS settings and the HTTP proxy.

        Raises:
            ServiceUnreachableError: The service could not be reached, or did not respond with HTTP.
            ProbeUnavailableError: This machine could not send the request.
        """
        tls = await self.tls_context(settings) if request.url.lower().startswith("https:") else True
        options: dict[str, Any] = {"allow_redirects": False, "proxy": settings.proxy_url}
        try:
            async with (
                self._session_for_request(tls, reuse) as session,
                session.request(
                    request.method, request.url, headers=request.headers, data=request.body, **options
                ) as raw_response,
            ):
                response = await read(raw_response)
                raw_response.close()  # Discard the rest of the body.
                return response
        except (aiohttp.ClientError, OSError, ValueError) as error:
            cause = getattr(error, "os_error", error)
            if reuse != "pool":
                self._raise_if_local_problem(cause)
            elif failure := self.local_failure(cause):
                # Requests overlap here, so a DNS lookup in progress says nothing about the cause of this error.
                raise ProbeUnavailableError(failure) from None
            raise ServiceUnreachableError(request_failure(error)) from None

    async def fetch(
        self, parameters: WebParameters, url: str, *, key: str = "", read: ResponseReader = read_response
    ) -> HttpResponse:
        """Send a GET request with the headers of a probe, and read the beginning of the response. Raises like `send`.

        Args:
            key: The probe's unique ID, which is needed to obtain the probe's secrets.
        """
        self._awaiting_secrets = bool(parameters.secret_names())
        secrets = await fetch_secrets(self._access, key) if self._awaiting_secrets else {}
        self._awaiting_secrets = False
        headers = CIMultiDict(PROBE_HEADERS)
        for name, value in (parameters.headers or {}).items():
            headers[name] = value if isinstance(value, str) else secrets[value.value_from]
        response = await self.send(parameters, HttpRequest("GET", url, headers, None), read=read)
        return redact_response(response, secrets.values())

    async def tls_context(
        self, settings: WebParameters | LoadParameters | RequestPlan, protocol: str | None = None
    ) -> ssl.SSLContext:
        """Return the TLS context, and load its CA certificates on first use. Raises ProbeUnavailableError."""
        async with self._tls_lock:
            if self._tls is None:
                self._tls = await self._load_tls_context(settings, protocol)
            return self._tls

    async def _load_tls_context(
        self, settings: WebParameters | LoadParameters | RequestPlan, protocol: str | None
    ) -> ssl.SSLContext:
        ca_certificates = ""
        protects_secret = bool(settings.secret_names())
        try:
            if settings.verify:
                ca_certificates = await self._certificate_worker.run(
                    read_ca_certificates, settings.ca_file or "", protects_secret
                )
            return _create_tls_context(ca_certificates, settings.verify, protocol)
        except OSError as error:
            raise ProbeUnavailableError(
                CertificatesUnreadable(settings.ca_file, error.strerror or str(error))
            ) from None

    def _create_socket(self, address_info: AddrInfoType) -> socket.socket:
        """Return a socket that has started to connect to a resolved address.

        The address policy is checked on the IP address, so that no host name can bypass it.
        """
        *_, socket_address = address_info
        host, port, *_ = socket_address
        return self._access.start_connect(str(host), int(port))

    def local_failure(self, error: object) -> AddressForbidden | LocalNetworkError | None:
        """Return the failure if `error` is due to the address policy or a lack of local resources, or else None."""
        # This matches only if the policy blocked all addresses of the host. If another address failed for a different
        # reason, the errors are combined into one of a different type.
        if isinstance(error, AddressBlockedError):
            return AddressForbidden(str(error.strerror))
        if isinstance(error, OSError) and error.errno in _LOCAL_RESOURCE_ERRNOS:
            return LocalNetworkError(error.strerror or str(error))
        return None

    def _raise_if_local_problem(self, error: object) -> None:
        """Raise ProbeUnavailableError unless the service is to blame for the error."""
        if failure := self.local_failure(error):
            raise ProbeUnavailableError(failure) from None
        if isinstance(error, socket.gaierror) and error.errno not in _HOST_NOT_FOUND_ERRNOS:
            raise ProbeUnavailableError(ResolverFailed(str(error.strerror))) from None
        # The resolver refuses a new lookup with an OSError while an earlier lookup still hangs.
        if isinstance(error, OSError) and self._resolver.worker.busy:
            raise ProbeUnavailableError(LocalNetworkError(error.strerror or str(error))) from None


@functools.lru_cache(8)
def _create_tls_context(ca_certificates: str, verify: bool, protocol: str | None = None) -> ssl.SSLContext:
    """Create a client's TLS context. The result is cached because parsing certificates takes milliseconds.

    Args:
        protocol: The protocol to ask for with ALPN, if any.

    Raises:
        ssl.SSLError: `ca_certificates` is not valid.
    """
    # `ca_certificates` is empty if this machine has no trusted certificates.
    context = verifying_context(ca_certificates or None) if verify else unverified_context()
    if protocol is not None:
        context.set_alpn_protocols([protocol])
    return context
