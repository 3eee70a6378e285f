"""How the client sends requests: to the peers in turn, until one gives a definite answer."""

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
ATTEMPT = 5.0  # seconds for one request to one peer: longer than a peer needs to report a missing quorum
CONNECT = 2.0
PAUSE = 0.2  # between two rounds over all peers
STREAM_SILENCE = limits.EVENT_HEARTBEAT * 2.5  # a stream without a heartbeat this long is broken
ANSWER = 16 * 1024 * 1024  # the largest answer that is read


class Broken(RaftchaosError):
    """The request may have reached the peer, its answer did not come back."""

    spec = OutcomeUnknown.spec


class Request(Struct, frozen=True):
    """One request, as it is sent to every peer that is tried."""

    method: str
    path: str
    """Below the host, prefix included."""
    params: Mapping[str, str] = field(default_factory=dict)
    body: bytes | None = None
    answer: Any = dict[str, Any]
    """Type of the answer, if it is JSON."""
    text: bool = False
    """Whether the answer is text, not JSON."""
    raw: bool = False
    """Whether the answer is bytes."""
    relayed: bool = False
    """Whether it is somebody else's: its answer is a `Reply`, and it is not sent again where it may have had an
    effect, since nobody knows whether it may be repeated."""
    most: int = ANSWER
    """Bytes of the largest answer that is read."""


class Reply(Struct, frozen=True):
    """The answer to a request that was relayed."""

    status: int
    headers: Mapping[str, str]
    """Their names are in lower case."""
    body: bytes


class Transport:
    """Requests to the peers of one cluster, with repeats where a repeat is harmless."""

    def __init__(self, peers: Iterable[str], timeout: float, credentials: Credentials | None = None) -> None:
        texts = [peers] if isinstance(peers, str) else peers  # a str is an Iterable[str] of its letters
        if credentials is None and any(text.startswith(INSECURE) for text in texts):
            credentials = Credentials(insecure=True)
        self.peers = [peer for text in texts for peer in parse_peers(text)] or [DEFAULT_API]
        self.timeout = timeout
        self.index = 0
        """The newest Raft index that an answer showed."""
        self.stale = ""
        """Why the latest answer may be old; empty if it is not."""
        self._ways = Ways(credentials)
        self._pool = Pool()
        self._first = 0

    async def close(self) -> None:
        """Closes the connections; the next call opens new ones."""
        self._pool.close()

    @property
    def first(self) -> str:
        """The peer to ask first."""
        return self.peers[self._first % len(self.peers)]

    def turn(self, tried: str) -> None:
        """Asks the peer after `tried` first from now on, unless another than `tried` is first already."""
        if self.first == tried:
            self._first = (self._first + 1) % len(self.peers)

    def saw(self, event_id: str | None) -> None:
        """Remembers the index of an event that was seen."""
        if event_id:
            self.index = max(self.index, int(event_id.partition("-")[0]))

    async def call(
        self, request: Request, *, peer: str | None = None, attempt: float = ATTEMPT, timeout: float | None = None
    ) -> Any:
        """Asks the peers in turn (or only `peer`) until one gives a definite answer.

        After a failed connection, or a peer without a quorum, it asks the next peer; a broken connection, a busy peer
        and an unknown outcome are also tried again until `timeout` seconds have passed. A single peer is given
        `attempt` seconds. Raises what the cluster answered, Unreachable, NoQuorum, Busy, or OutcomeUnknown if one of
        the attempts may have been carried out.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + (self.timeout if timeout is None else timeout)
        unsure = False
        while True:
            failures: dict[str, RaftchaosError] = {}
            for place, address in self._in_turn(peer):
                wait = min(attempt, max(deadline - loop.time(), 0.1))
                try:
                    answer = await self._once(address, request, wait)
                except (NotSent, Broken, NoQuorum, Busy, OutcomeUnknown) as error:
                    failures[address] = error
                    unsure = unsure or isinstance(error, Broken | OutcomeUnknown)
                    if unsure and request.relayed and request.method != "GET":
                        raise _verdict(failures, unsure=True) from error
                    continue
                except NotFound:
                    if request.method == "DELETE" and unsure:
                        return None  # an earlier attempt did it
                    raise
                self._first = place
                return answer
            again = any(isinstance(error, Broken | Busy | OutcomeUnknown) for error in failures.values())
            if not again or loop.time() + PAUSE >= deadline:
                raise _verdict(failures, unsure=unsure and request.method != "GET")
            await asyncio.sleep(PAUSE)

    async def once(self, request: Request, peer: str, timeout: float) -> Any:
        """Asks this peer, one time, and gives it `timeout` seconds. Raises RaftchaosError if it gives no answer."""
        return await self._once(parse_peers(peer)[0], request, timeout)

    def _in_turn(self, peer: str | None) -> list[tuple[int, str]]:
        if peer is not None:
            return [(self._first, parse_peers(peer)[0])]
        places = [(self._first + step) % len(self.peers) for step in range(len(self.peers))]
        return [(place, self.peers[place]) for place in places]

    async def _once(self, address: str, request: Request, wait: float) -> Any:
        target = request.path + (f"?{urlencode(request.params)}" if request.params else "")
        deadline = asyncio.get_running_loop().time() + wait
        with _told(address):
            place, headers = await self._ways.to(address)
            if request.body is not None:
                headers["Content-Type"] = "application/json"
            async with (
                self._pool.connection(place, min(CONNECT, wait)) as connection,
                asyncio.timeout_at(deadline),
            ):
                status = await connection.ask(request.method, target, headers, request.body or b"")
                headers, data = connection.headers, await connection.read(request.most)
        if status >= 300:  # a peer never redirects
            raise _problem(address, status, data)
        if request.relayed:
            return Reply(status, headers, data)
        if request.raw:
            return data
        if request.text:
            return data.decode("utf-8", "replace")
        return self._remember(_json(address, data, request))

    def learn(self, peers: Iterable[str]) -> None:
        """Also asks these peers from now on."""
        self.peers = list(dict.fromkeys([*self.peers, *peers]))

    async def stream(self, task: str | None, after: str | None) -> AsyncGenerator[Message, None]:
        """The messages of one connection to one peer, which must begin within `ATTEMPT`: a frozen one takes no more.

        Each piece that came ends in a message without an event: it shows that the peer is there, and its id is the
        place after which to continue.
        """
        address = self.first
        headers = {"Accept": "text/event-stream"} | ({} if after is None else {"Last-Event-ID": after})
        target = f"{PREFIX}/events" + ("" if task is None else f"?{urlencode({'task': task})}")
        decoder = Decoder()
        with _told(address):
            async with AsyncExitStack() as stack:
                async with asyncio.timeout(ATTEMPT):
                    place, caller = await self._ways.to(address)
                    connection = await stack.enter_async_context(self._pool.connection(place, CONNECT))
                    status = await connection.ask("GET", target, headers | caller)
                    if status >= 400:
                        raise _problem(address, status, await connection.read(ANSWER))
                body = connection.body()
                while True:
                    async with asyncio.timeout(STREAM_SILENCE):
                        piece = await anext(body, None)
                    if piece is None:
                        return
                    for message in decoder.feed(piece):
                        yield message
                    yield Message("", "", decoder.place)

    def _remember(self, answer: Any) -> Any:
        if isinstance(answer, Answer) and answer.index:
            self.index = max(self.index, answer.index)
            self.stale = answer.stale_reason
        return answer


@contextmanager
def _told(address: str) -> Iterator[None]:
    """Raises NotSent for a request that certainly did not leave this machine, and Broken for one that may have."""
    try:
        yield
    except ConnectError as error:
        raise NotSent(f"{address}: {_words(error.__cause__ or error)}") from error
    except (NoAnswer, TimeoutError) as error:
        raise Broken(f"{address}: {_words(error.__cause__ or error)}") from error


def _words(error: BaseException) -> str:
    from raftchaos.identity.tls import explain

    if isinstance(error, TimeoutError):
        return "no answer in time"
    if isinstance(error, EmptyResponseError):
        return (
            "it closed the connection without an answer: this may be its Raft port (the API is at 7480 by default), "
            "or it wants TLS: log in with `raftchaos login`"
        )
    if told := explain(error, time.time()):
        return told
    number = getattr(error, "errno", None)
    if isinstance(number, int) and number > 0:
        return os.strerror(number)  # asyncio's own words are a program's: "Connect call failed ('127.0.0.1', 1)"
    return getattr(error, "strerror", None) or str(error) or type(error).__name__


def _json(address: str, data: bytes, request: Request) -> Any:
    try:
        return msgspec.json.decode(data, type=request.answer)
    except msgspec.DecodeError as error:
        kind = NotSent if request.method == "GET" else Broken
        known = isinstance(error, msgspec.ValidationError)
        told = f"with what this release does not know ({error})" if known else "not with JSON"
        raise kind(f"{address}: it answers, but {told}; {NO_PEER}") from None


def _problem(address: str, status: int, data: bytes) -> RaftchaosError:
    """The error that a problem+json answer names. Any other answer does not come from a peer."""
    try:
        return error_of_problem(data)
    except ValueError:
        if status == 400 and b"TLS" in data:  # a peer's TLS port answers plain HTTP so
            return NotSent(f"{address}: it wants TLS; log in with `raftchaos login`")
        message = f"{address}: it answers with the HTTP status {status} and no explanation; {NO_PEER}"
        return Broken(message) if status >= 500 else NotSent(message)


def _verdict(failures: Mapping[str, RaftchaosError], *, unsure: bool) -> RaftchaosError:
    """What a call raises after every peer failed."""
    told = "; ".join(str(error) for error in failures.values())
    if unsure:
        return OutcomeUnknown(f"the request may have been carried out: {told}")
    for kind in (OutcomeUnknown, NoQuorum, Busy):
        for error in failures.values():
            if isinstance(error, kind):
                return error
    unsent = next((error for error in failures.values() if isinstance(error, NotSent)), None)
    hint, details = (unsent.hint, unsent.details) if unsent else (None, {})
    return Unreachable(f"no peer answered: {told}", hint=hint, details={**details, "peers": list(failures)})
