"""Failover and retries: the client sends a request to one peer after another, until one gives a definite response.

A response is *definite* if it is a result, or an error that another peer or a retry would not change.

The transport distinguishes a request that certainly had no effect (`NotSentError`) from one whose response was lost
(`ResponseLostError`), so that it can tell the caller whether a failed write may have happened.
"""

import asyncio
import os
import time
import zlib
from collections.abc import AsyncGenerator, Iterable, Iterator, Mapping
from contextlib import AsyncExitStack, contextmanager, suppress
from typing import Any
from urllib.parse import urlencode

import msgspec
from msgspec import Struct, field

from raftchaos.client.endpoints import Credentials, EndpointResolver, NotSentError, Passage
from raftchaos.client.http import NOT_A_PEER_HINT, ConnectError, ConnectionPool, IncompleteResponseError
from raftchaos.common import limits
from raftchaos.common.errors import (
    Busy,
    NoQuorum,
    NotFound,
    OutcomeUnknown,
    RaftchaosError,
    Unauthenticated,
    Unreachable,
    error_from_problem,
)
from raftchaos.common.identity.kubernetes_login import NAMESPACE_HEADER
from raftchaos.common.identity.unix_socket import choose_peer, local_peers
from raftchaos.common.network.address import HTTP_PREFIX, parse_peers
from raftchaos.common.network.blocking_http import EmptyResponseError, HttpEndpoint
from raftchaos.common.network.sse import Decoder, ServerSentEvent
from raftchaos.common.schema.api_body import ApiResponse
lazy from raftchaos.common.identity.tls import explain_tls_error

PREFIX = "/api/v1"
ATTEMPT_TIMEOUT_SECONDS = 5.0  # This is longer than a peer needs to report that it has no quorum.
CONNECT_TIMEOUT_SECONDS = 2.0
RETRY_DELAY_SECONDS = 0.2  # The pause after all peers have failed, before they are tried again.
STREAM_IDLE_TIMEOUT_SECONDS = limits.SSE_HEARTBEAT_INTERVAL * 2.5  # A stream that misses two heartbeats is broken.
MAX_RESPONSE_BYTES = 16 * 1024 * 1024
_MIN_ATTEMPT_SECONDS = 0.1  # Every attempt gets at least this long, even after the deadline.


class ResponseLostError(RaftchaosError):
    """The request may have reached the peer, but no usable response came back."""

    # The error is reported with the same code as `OutcomeUnknown`.
    spec = OutcomeUnknown.spec


class ApiRequest(Struct, frozen=True):
    """A request that can be sent to any peer, with instructions for decoding its response."""

    method: str
    path: str
    """The absolute path, including the API's prefix."""
    params: Mapping[str, str] = field(default_factory=dict)
    body: bytes | None = None
    response_type: Any = dict[str, Any]
    """The type into which a JSON response body is decoded."""
    text: bool = False
    """Whether to return the response body as text instead of decoding it as JSON."""
    raw: bool = False
    """Whether to return the response body as bytes."""
    relayed: bool = False
    """Whether the request is forwarded for a browser, in which case its response is returned as a `RelayedResponse`.

    Such a request may not be idempotent, so it is not retried once it may have had an effect.
    """
    max_bytes: int = MAX_RESPONSE_BYTES
    """The size limit of the response body."""
    accepts_gzip: bool = False
    """Whether the peer may compress the response, which is worth its time only for a large one."""


class RelayedResponse(Struct, frozen=True):
    """The undecoded response to a relayed request."""

    status: int
    headers: Mapping[str, str]
    """The header names are in lower case."""
    body: bytes


class Transport:
    """Sends requests to the peers of one cluster. It fails over and retries only when that is safe."""

    def __init__(
        self, peers: Iterable[str], timeout: float, credentials: Credentials | None = None, namespace: str | None = None
    ) -> None:
        address_lists = [peers] if isinstance(peers, str) else peers  # Iterating over a str would yield its letters.
        if credentials is None and any(address_list.startswith(HTTP_PREFIX) for address_list in address_lists):
            credentials = Credentials(insecure=True)
        named_peers = [peer for address_list in address_lists for peer in parse_peers(address_list)]
        self.peers = named_peers or [choose_peer(local_peers())]
        self.timeout = timeout
        self.highest_seen_index = 0
        """The highest Raft index in any response or event so far."""
        self.stale_reason = ""
        """The reason why the latest response may be out of date, or "" if it is current."""
        self._endpoints = EndpointResolver(credentials)
        self._scope_headers = {} if namespace is None else {NAMESPACE_HEADER: namespace}
        self._pool = ConnectionPool()
        self._resolved: dict[str, tuple[HttpEndpoint, Mapping[str, str]]] = {}  # By address.
        self._preferred_index = 0

    async def close(self) -> None:
        """Close all connections. The next call opens new ones."""
        self._pool.close()
        self._endpoints.close()

    @property
    def preferred_peer(self) -> str:
        """The peer that is tried first."""
        return self.peers[self._preferred_index % len(self.peers)]

    def fail_over_from(self, failed_peer: str) -> None:
        """Prefer the next peer from now on, unless another call has already moved on from `failed_peer`."""
        if self.preferred_peer == failed_peer:
            self._preferred_index = (self._preferred_index + 1) % len(self.peers)

    def record_event_id(self, event_id: str | None) -> None:
        """Advance `highest_seen_index` to the Raft index of a received event."""
        if event_id:
            self.highest_seen_index = max(self.highest_seen_index, int(event_id.partition("-")[0]))

    async def call(
        self,
        request: ApiRequest,
        *,
        peer: str | None = None,
        attempt_timeout: float = ATTEMPT_TIMEOUT_SECONDS,
        timeout: float | None = None,
    ) -> Any:
        """Send a request to each peer in turn until one gives a definite response, and return that response.

        After any other outcome, the next peer is tried. If all peers fail, they are all tried again, but only if a
        response was lost, a peer was busy, or a peer reported an unknown outcome. If the only failures were connection
        errors and missing quorums, the call gives up.

        Args:
            peer: The only peer to try.
            attempt_timeout: The timeout of one attempt at one peer, in seconds.
            timeout: The timeout of the whole call, in seconds. The default is that of the transport.

        Raises:
            OutcomeUnknown: An attempt to write may have taken effect.
            Unreachable: No peer responded.
            RaftchaosError: The cluster returned an error, such as NoQuorum or Busy.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + (self.timeout if timeout is None else timeout)
        may_have_applied = False
        # Opening a passage to a dead peer can take all the time, which must not spoil the attempts at the others.
        min_timeout = _MIN_ATTEMPT_SECONDS if self._endpoints.gateway is None else ATTEMPT_TIMEOUT_SECONDS
        while True:
            failures: dict[str, RaftchaosError] = {}
            for peer_index, address in self._candidates(peer):
                timeout_for_peer = min(attempt_timeout, max(deadline - loop.time(), min_timeout))
                try:
                    response = await self._attempt(address, request, timeout_for_peer)
                except (NotSentError, ResponseLostError, NoQuorum, Busy, OutcomeUnknown) as error:
                    failures[address] = error
                    may_have_applied = may_have_applied or isinstance(error, ResponseLostError | OutcomeUnknown)
                    if may_have_applied and request.relayed and request.method != "GET":
                        raise _combine_failures(failures, may_have_applied=True) from error
                    continue
                except NotFound:
                    if request.method == "DELETE" and may_have_applied:
                        return None  # An earlier attempt has already deleted the resource.
                    raise
                self._preferred_index = peer_index
                return response
            should_retry = any(
                isinstance(error, ResponseLostError | Busy | OutcomeUnknown) for error in failures.values()
            )
            if not should_retry or loop.time() + RETRY_DELAY_SECONDS >= deadline:
                raise _combine_failures(failures, may_have_applied=may_have_applied and request.method != "GET")
            await asyncio.sleep(RETRY_DELAY_SECONDS)

    async def call_once(self, request: ApiRequest, peer: str, timeout: float) -> Any:
        """Send a request to one peer without retries. Raise RaftchaosError on failure or after `timeout` seconds."""
        return await self._attempt(parse_peers(peer)[0], request, timeout)

    def _candidates(self, peer: str | None) -> list[tuple[int, str]]:
        """Return the peers to try, in order, as (index, address) pairs.

        The index becomes `_preferred_index` if that peer responds. An explicit `peer` leaves the preference unchanged.
        """
        if peer is not None:
            return [(self._preferred_index, parse_peers(peer)[0])]
        indexes = [(self._preferred_index + step) % len(self.peers) for step in range(len(self.peers))]
        return [(index, self.peers[index]) for index in indexes]

    async def _attempt(self, address: str, request: ApiRequest, timeout: float) -> Any:
        repaired_errors: set[type[RaftchaosError]] = set()  # The way to a peer and the login can both have ended.
        while True:
            passage = await self._endpoints.open_passage(address)
            try:
                return await self._send(address, passage, request, timeout)
            except (NotSentError, Unauthenticated) as error:
                if type(error) in repaired_errors or not self._endpoints.repair(address, passage, error):
                    raise
                repaired_errors.add(type(error))

    async def _send(self, address: str, passage: Passage | None, request: ApiRequest, timeout: float) -> Any:
        target = request.path + (f"?{urlencode(request.params)}" if request.params else "")
        with _translate_errors(address):
            endpoint, headers = await self._resolve(address, passage)
            deadline = asyncio.get_running_loop().time() + timeout
            if request.body is not None:
                headers = {**headers, "Content-Type": "application/json"}
            if request.accepts_gzip:
                headers = {**headers, "Accept-Encoding": "gzip"}
            async with (
                self._pool.connection(endpoint, min(CONNECT_TIMEOUT_SECONDS, timeout)) as connection,
                asyncio.timeout_at(deadline),
            ):
                status, data = await connection.fetch(request.method, target, headers, request.body, request.max_bytes)
                headers = connection.headers
        if request.accepts_gzip and headers.get("content-encoding") == "gzip":
            data = _decompress(address, data, request.max_bytes)
        if status >= 300:  # Peers send no HTTP redirects, so a 3xx status is an error too.
            raise _error_from_response(address, status, data)
        if request.relayed:
            return RelayedResponse(status, headers, data)
        if request.raw:
            return data
        if request.text:
            return data.decode("utf-8", "replace")
        return self._record_envelope(_decode_json(address, data, request))

    async def _resolve(self, address: str, passage: Passage | None) -> tuple[HttpEndpoint, Mapping[str, str]]:
        """Return the result of `EndpointResolver.resolve`, which stays valid while a connection to the peer is open.

        Finding a local peer takes a test connection, which costs both sides about as much as a request.
        """
        if address in self._resolved and not self._endpoints.has_renewed_credentials:
            endpoint, headers = self._resolved[address]
            if self._pool.has_idle_connection(endpoint):
                return endpoint, headers
        endpoint, headers = await self._endpoints.resolve(address, passage)
        self._resolved[address] = endpoint, headers | self._scope_headers
        return self._resolved[address]

    def add_peers(self, peers: Iterable[str]) -> None:
        """Add peers to fail over to, except those that the gateway does not reach."""
        gateway = self._endpoints.gateway
        reachable_peers = peers if gateway is None else filter(gateway.reaches, peers)
        self.peers = list(dict.fromkeys([*self.peers, *reachable_peers]))

    async def stream(self, task: str | None, after: str | None) -> AsyncGenerator[ServerSentEvent]:
        """Yield the server-sent events of one connection to the preferred peer.

        The response must start within `ATTEMPT_TIMEOUT_SECONDS`, which limits the time lost to a frozen peer. Each
        received chunk is followed by a message without an event type. That message shows that the peer is alive, and
        its id is the position from which to resume.
        """
        address = self.preferred_peer
        headers = {"Accept": "text/event-stream"} | ({} if after is None else {"Last-Event-ID": after})
        target = f"{PREFIX}/events" + ("" if task is None else f"?{urlencode({'task': task})}")
        headers |= self._scope_headers
        decoder = Decoder()
        passage = await self._endpoints.open_passage(address)
        with self._repairing(address, passage), _translate_errors(address):
            async with AsyncExitStack() as stack:
                async with asyncio.timeout(ATTEMPT_TIMEOUT_SECONDS):
                    endpoint, auth_headers = await self._endpoints.resolve(address, passage)
                    connection = await stack.enter_async_context(
                        self._pool.connection(endpoint, CONNECT_TIMEOUT_SECONDS)
                    )
                    status = await connection.send_request("GET", target, headers | auth_headers)
                    if status >= 400:
                        raise _error_from_response(address, status, await connection.read(MAX_RESPONSE_BYTES))
                body = connection.body()
                while True:
                    async with asyncio.timeout(STREAM_IDLE_TIMEOUT_SECONDS):
                        chunk = await anext(body, None)
                    if chunk is None:
                        return
                    for message in decoder.feed(chunk):
                        yield message
                    yield ServerSentEvent("", "", decoder.last_event_id)

    @contextmanager
    def _repairing(self, address: str, passage: Passage | None) -> Iterator[None]:
        """Raise an error that the next attempt may avoid as NotSentError, after which a stream is resumed."""
        try:
            yield
        except (NotSentError, Unauthenticated) as error:
            if self._endpoints.repair(address, passage, error):
                raise NotSentError(error.message, hint=error.hint) from error
            raise

    def _record_envelope(self, response: Any) -> Any:
        """Remember the Raft index of a response and whether it may be stale, and return the response."""
        if isinstance(response, ApiResponse) and response.index:
            self.highest_seen_index = max(self.highest_seen_index, response.index)
            self.stale_reason = response.stale_reason
        return response


@contextmanager
def _translate_errors(address: str) -> Iterator[None]:
    """Raise NotSentError if the request certainly was not sent, and ResponseLostError if it may have been."""
    try:
        yield
    except ConnectError as error:
        raise NotSentError(f"{address}: {_describe_error(error.__cause__ or error)}") from error
    except IncompleteResponseError as error:
        raise ResponseLostError(f"{address}: {_describe_error(error.__cause__ or error)}") from error
    except TimeoutError as error:
        raise ResponseLostError(f"{address}: {_describe_error(error)}") from error


def _describe_error(error: BaseException) -> str:
    if isinstance(error, TimeoutError):
        return "no response in time"
    if isinstance(error, EmptyResponseError):
        return (
            "the server closed the connection without a response; either this is its Raft port (the API is at 7480 by "
            "default), or it requires TLS (log in with `raftchaos login`)"
        )
    if tls_explanation := explain_tls_error(error, time.time()):
        return tls_explanation
    error_number = getattr(error, "errno", None)
    if isinstance(error_number, int) and error_number > 0:
        # asyncio's own message is obscure: "Connect call failed ('127.0.0.1', 1)".
        return os.strerror(error_number)
    return getattr(error, "strerror", None) or str(error) or type(error).__name__


def _decompress(address: str, data: bytes, max_bytes: int) -> bytes:
    decompressor = zlib.decompressobj(wbits=16 + zlib.MAX_WBITS)  # The 16 stands for the header of gzip.
    with suppress(zlib.error):
        body = decompressor.decompress(data, max_bytes)
        if decompressor.eof:
            return body
    raise Unreachable(f"the response of {address} is damaged, or longer than {max_bytes} bytes")


def _decode_json(address: str, data: bytes, request: ApiRequest) -> Any:
    try:
        return msgspec.json.decode(data, type=request.response_type)
    except msgspec.DecodeError as error:
        # A GET request has no effect, so it is safe to treat it as not sent.
        error_type = NotSentError if request.method == "GET" else ResponseLostError
        is_valid_json = isinstance(error, msgspec.ValidationError)
        problem = f"with data that this release does not understand ({error})" if is_valid_json else "not with JSON"
        raise error_type(f"{address}: the server responded, but {problem}; {NOT_A_PEER_HINT}") from None


def _error_from_response(address: str, status: int, data: bytes) -> RaftchaosError:
    """Return the error that a problem+json response describes, or a generic error if the body has another form."""
    try:
        return error_from_problem(data)
    except ValueError:
        if status == 400 and b"TLS" in data:  # This is how a peer's TLS port responds to plain HTTP.
            return NotSentError(f"{address}: the peer requires TLS; log in with `raftchaos login`")
        message = f"{address}: the server responded with HTTP status {status} and no explanation; {NOT_A_PEER_HINT}"
        return ResponseLostError(message) if status >= 500 else NotSentError(message)


def _combine_failures(failures: Mapping[str, RaftchaosError], *, may_have_applied: bool) -> RaftchaosError:
    """Return the error to raise after every peer has failed."""
    reasons = "; ".join(str(error) for error in failures.values())
    if may_have_applied:
        return OutcomeUnknown(f"the request may have been carried out: {reasons}")
    for error_type in (OutcomeUnknown, NoQuorum, Busy):
        for error in failures.values():
            if isinstance(error, error_type):
                return error
    not_sent_error = next((error for error in failures.values() if isinstance(error, NotSentError)), None)
    hint = not_sent_error.hint if not_sent_error else None
    details = not_sent_error.details if not_sent_error else {}
    return Unreachable(f"no peer responded: {reasons}", hint=hint, details={**details, "peers": list(failures)})
