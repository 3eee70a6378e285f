"""Failover and retries: the client sends a request to one peer after another, until one gives a definite response.

The transport distinguishes a request that certainly had no effect (`NotSentError`) from one whose response was lost
(`ResponseLostError`), so that it can tell the caller whether a failed write may have happened.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import AsyncGenerator, Iterable, Iterator, Mapping
from contextlib import AsyncExitStack, contextmanager
from typing import Any
from urllib.parse import urlencode

import msgspec
from msgspec import Struct, field

from raftchaos import limits
from raftchaos.address import DEFAULT_API, INSECURE, parse_peers
from raftchaos.blocking_http import EmptyResponseError
from raftchaos.client.http import NO_PEER, ConnectError, NoAnswer, Pool
from raftchaos.client.ways import Credentials, NotSent, Ways
from raftchaos.errors import (
    Busy,
    NoQuorum,
    NotFound,
    OutcomeUnknown,
    RaftchaosError,
    Unreachable,
    error_of_problem,
)
from raftchaos.model.api.parts import Answer
from raftchaos.model.event_stream import Decoder, Message

PREFIX = "/api/v1"
ATTEMPT = 5.0  # Longer than a peer needs to report a missing quorum.
CONNECT = 2.0
PAUSE = 0.2  # Between two rounds over all peers.
STREAM_SILENCE = limits.EVENT_HEARTBEAT * 2.5  # A stream that misses two heartbeats is broken.
ANSWER = 16 * 1024 * 1024
_MIN_ATTEMPT_SECONDS = 0.1  # Each peer of a round gets this much time, even after the deadline.


class Broken(RaftchaosError):
    """The request may have reached the peer, but no usable response came back."""

    spec = OutcomeUnknown.spec


class Request(Struct, frozen=True):
    """A request that can be sent to any peer, with instructions for decoding its response."""

    method: str
    path: str
    """The absolute path, including the API's prefix."""
    params: Mapping[str, str] = field(default_factory=dict)
    body: bytes | None = None
    answer: Any = dict[str, Any]
    """The type of the response body, if that is JSON."""
    text: bool = False
    """Whether to return the response body as text instead of decoding it as JSON."""
    raw: bool = False
    """Whether to return the response body as bytes."""
    relayed: bool = False
    """Whether the request is forwarded for a browser, in which case its response is returned as a `RelayedResponse`.

    Such a request may not be idempotent, so it is not retried once it may have had an effect.
    """
    most: int = ANSWER
    """The size limit of the response body."""


class Reply(Struct, frozen=True):
    """The undecoded response to a relayed request."""

    status: int
    headers: Mapping[str, str]
    """The header names are in lower case."""
    body: bytes


class Transport:
    """A sender of requests to the peers of one cluster, which fails over and retries where that is safe."""

    def __init__(self, peers: Iterable[str], timeout: float, credentials: Credentials | None = None) -> None:
        address_lists = [peers] if isinstance(peers, str) else peers  # Iterating over a str would yield its letters.
        if credentials is None and any(address_list.startswith(INSECURE) for address_list in address_lists):
            credentials = Credentials(insecure=True)
        self.peers = [peer for address_list in address_lists for peer in parse_peers(address_list)] or [DEFAULT_API]
        self.timeout = timeout
        self.index = 0
        """The highest Raft index in any response or event so far."""
        self.stale = ""
        """The reason why the latest response may be out of date, or "" if it is current."""
        self._ways = Ways(credentials)
        self._pool = Pool()
        self._first = 0

    async def close(self) -> None:
        """Close all connections. The next call opens new ones."""
        self._pool.close()

    @property
    def first(self) -> str:
        """The peer that is tried first."""
        return self.peers[self._first % len(self.peers)]

    def turn(self, failed_peer: str) -> None:
        """Prefer the next peer from now on, unless another call has already moved on from `failed_peer`."""
        if self.first == failed_peer:
            self._first = (self._first + 1) % len(self.peers)

    def saw(self, event_id: str | None) -> None:
        """Advance `index` to the Raft index of a received event."""
        if event_id:
            self.index = max(self.index, int(event_id.partition("-")[0]))

    async def call(
        self, request: Request, *, peer: str | None = None, attempt: float = ATTEMPT, timeout: float | None = None
    ) -> Any:
        """Send a request to each peer in turn until one gives a definite response, and return that response.

        After a failed connection or a missing quorum, the call moves on to the next peer. After a lost response, a busy
        peer or an unknown outcome, it also starts further rounds until the timeout.

        Args:
            peer: The only peer to try.
            attempt: The timeout of one attempt at one peer, in seconds.
            timeout: The timeout of the whole call, in seconds. The default is that of the transport.

        Raises:
            OutcomeUnknown: An attempt to write may have taken effect.
            Unreachable: No peer responded.
            RaftchaosError: The cluster returned an error, such as NoQuorum or Busy.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + (self.timeout if timeout is None else timeout)
        may_have_applied = False
        while True:
            failures: dict[str, RaftchaosError] = {}
            for peer_index, address in self._in_turn(peer):
                attempt_timeout = min(attempt, max(deadline - loop.time(), _MIN_ATTEMPT_SECONDS))
                try:
                    response = await self._once(address, request, attempt_timeout)
                except (NotSent, Broken, NoQuorum, Busy, OutcomeUnknown) as error:
                    failures[address] = error
                    may_have_applied = may_have_applied or isinstance(error, Broken | OutcomeUnknown)
                    if may_have_applied and request.relayed and request.method != "GET":
                        raise _verdict(failures, may_have_applied=True) from error
                    continue
                except NotFound:
                    if request.method == "DELETE" and may_have_applied:
                        return None  # An earlier attempt has deleted it.
                    raise
                self._first = peer_index
                return response
            should_retry = any(isinstance(error, Broken | Busy | OutcomeUnknown) for error in failures.values())
            if not should_retry or loop.time() + PAUSE >= deadline:
                raise _verdict(failures, may_have_applied=may_have_applied and request.method != "GET")
            await asyncio.sleep(PAUSE)

    async def once(self, request: Request, peer: str, timeout: float) -> Any:
        """Send a request to one peer without retries. Raise RaftchaosError if it fails within `timeout` seconds."""
        return await self._once(parse_peers(peer)[0], request, timeout)

    def _in_turn(self, peer: str | None) -> list[tuple[int, str]]:
        """Return the addresses to try in order, each with the index of the peer to prefer if it responds."""
        if peer is not None:
            return [(self._first, parse_peers(peer)[0])]
        indexes = [(self._first + step) % len(self.peers) for step in range(len(self.peers))]
        return [(index, self.peers[index]) for index in indexes]

    async def _once(self, address: str, request: Request, timeout: float) -> Any:
        target = request.path + (f"?{urlencode(request.params)}" if request.params else "")
        deadline = asyncio.get_running_loop().time() + timeout
        with _told(address):
            endpoint, headers = await self._ways.to(address)
            if request.body is not None:
                headers["Content-Type"] = "application/json"
            async with (
                self._pool.connection(endpoint, min(CONNECT, timeout)) as connection,
                asyncio.timeout_at(deadline),
            ):
                status = await connection.ask(request.method, target, headers, request.body or b"")
                headers = connection.headers
                data = await connection.read(request.most)
        if status >= 300:  # A peer never redirects.
            raise _problem(address, status, data)
        if request.relayed:
            return Reply(status, headers, data)
        if request.raw:
            return data
        if request.text:
            return data.decode("utf-8", "replace")
        return self._remember(_json(address, data, request))

    def learn(self, peers: Iterable[str]) -> None:
        """Add peers to fail over to."""
        self.peers = list(dict.fromkeys([*self.peers, *peers]))

    async def stream(self, task: str | None, after: str | None) -> AsyncGenerator[Message, None]:
        """Yield the server-sent events of one connection to the preferred peer.

        The response must start within `ATTEMPT_TIMEOUT_SECONDS`, which limits the time lost to a frozen peer. Each
        received chunk is followed by a message without an event type. That message shows that the peer is alive, and
        its id is the position from which to resume.
        """
        address = self.first
        headers = {"Accept": "text/event-stream"} | ({} if after is None else {"Last-Event-ID": after})
        target = f"{PREFIX}/events" + ("" if task is None else f"?{urlencode({'task': task})}")
        decoder = Decoder()
        with _told(address):
            async with AsyncExitStack() as stack:
                async with asyncio.timeout(ATTEMPT):
                    endpoint, auth_headers = await self._ways.to(address)
                    connection = await stack.enter_async_context(self._pool.connection(endpoint, CONNECT))
                    status = await connection.ask("GET", target, headers | auth_headers)
                    if status >= 400:
                        raise _problem(address, status, await connection.read(ANSWER))
                body = connection.body()
                while True:
                    async with asyncio.timeout(STREAM_SILENCE):
                        chunk = await anext(body, None)
                    if chunk is None:
                        return
                    for message in decoder.feed(chunk):
                        yield message
                    yield Message("", "", decoder.place)

    def _remember(self, response: Any) -> Any:
        if isinstance(response, Answer) and response.index:
            self.index = max(self.index, response.index)
            self.stale = response.stale_reason
        return response


@contextmanager
def _told(address: str) -> Iterator[None]:
    """Raise NotSentError if the request certainly was not sent, and ResponseLostError if it may have been."""
    try:
        yield
    except ConnectError as error:
        raise NotSent(f"{address}: {_words(error.__cause__ or error)}") from error
    except (NoAnswer, TimeoutError) as error:
        raise Broken(f"{address}: {_words(error.__cause__ or error)}") from error


def _words(error: BaseException) -> str:
    from raftchaos.identity.tls import explain

    if isinstance(error, TimeoutError):
        return "no response in time"
    if isinstance(error, EmptyResponseError):
        return (
            "it closed the connection without a response: this may be its Raft port (the API is at 7480 by default), "
            "or it requires TLS: log in with `raftchaos login`"
        )
    if tls_explanation := explain(error, time.time()):
        return tls_explanation
    error_number = getattr(error, "errno", None)
    if isinstance(error_number, int) and error_number > 0:
        # asyncio's own message is obscure: "Connect call failed ('127.0.0.1', 1)".
        return os.strerror(error_number)
    return getattr(error, "strerror", None) or str(error) or type(error).__name__


def _json(address: str, data: bytes, request: Request) -> Any:
    try:
        return msgspec.json.decode(data, type=request.answer)
    except msgspec.DecodeError as error:
        error_type = NotSent if request.method == "GET" else Broken
        is_valid_json = isinstance(error, msgspec.ValidationError)
        problem = f"with data that this release does not understand ({error})" if is_valid_json else "not with JSON"
        raise error_type(f"{address}: it responds, but {problem}; {NO_PEER}") from None


def _problem(address: str, status: int, data: bytes) -> RaftchaosError:
    """Return the error that a problem+json response describes. Any other response does not come from a peer's API."""
    try:
        return error_of_problem(data)
    except ValueError:
        if status == 400 and b"TLS" in data:  # This is how a peer's TLS port responds to plain HTTP.
            return NotSent(f"{address}: it requires TLS; log in with `raftchaos login`")
        message = f"{address}: it responds with the HTTP status {status} and no explanation; {NO_PEER}"
        return Broken(message) if status >= 500 else NotSent(message)


def _verdict(failures: Mapping[str, RaftchaosError], *, may_have_applied: bool) -> RaftchaosError:
    """Return the error to raise after every peer has failed."""
    reasons = "; ".join(str(error) for error in failures.values())
    if may_have_applied:
        return OutcomeUnknown(f"the request may have been carried out: {reasons}")
    for error_type in (OutcomeUnknown, NoQuorum, Busy):
        for error in failures.values():
            if isinstance(error, error_type):
                return error
    unsent = next((error for error in failures.values() if isinstance(error, NotSent)), None)
    hint = unsent.hint if unsent else None
    details = unsent.details if unsent else {}
    return Unreachable(f"no peer responded: {reasons}", hint=hint, details={**details, "peers": list(failures)})
