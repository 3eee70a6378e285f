"""What faults on HTTP requests and responses have in common."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, ClassVar, Final, Generic, NamedTuple, TypeVar

from raftchaos.model.parameters.proxied import ProxyParameters
from raftchaos.proxy.chance import Damage
from raftchaos.proxy.commands import DOWNSTREAM, Ending
from raftchaos.proxy.editing import NAME_HEADER, Edit, Head
from raftchaos.proxy.events import Events
from raftchaos.proxy.heads import RequestHead, ResponseHead
from raftchaos.proxy.http1 import request_body, response_body
from raftchaos.proxy.http1_messages import Exchange
from raftchaos.proxy.toxic import Client, Fault, Toxic

_REASONS = {status.value: status.phrase for status in HTTPStatus}
TEXT: Final = "text/plain; charset=utf-8"
_OF_ONE_BODY: Final = (b"Content-Encoding", b"Content-MD5", b"Digest", b"Content-Digest", b"ETag", b"Content-Range")
F = TypeVar("F", bound="HttpFault")


class HttpFault(Fault):
    """A fault that decides about each request; `probability` is the part of the requests that are touched."""

    def __init__(self, parameters: ProxyParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.names_itself = getattr(parameters, "name_fault", False)

    def mark(self, head: Head) -> None:
        """Name the fault in a response, if that is wanted."""
        if self.names_itself:
            head.add(NAME_HEADER, self.type.encode())

    def answer(self, status: int, body: bytes, request: RequestHead, *lines: str, kind: str = TEXT) -> bytes:
        """A whole response with this status; its `Connection` header follows the request's wish."""
        named = [f"{NAME_HEADER.decode()}: {self.type}"] if self.names_itself else []
        head = [
            f"HTTP/1.1 {status} {reason_of(status)}",
            f"Content-Type: {kind}",
            f"Content-Length: {len(body)}",
            f"Connection: {'keep-alive' if request.keep_alive else 'close'}",
            *lines,
            *named,
            "\r\n",
        ]
        text = "\r\n".join(head).encode("ascii")
        return text if request.method == "HEAD" else text + body


def reason_of(status: int) -> str:
    """The phrase that goes with a status."""
    return _REASONS.get(status, "Error")


class HttpToxic(Toxic, Generic[F]):
    """A fault on the requests of one connection."""

    __slots__ = ("_count", "_position", "client", "fault")

    http: ClassVar[bool] = True

    def __init__(self, fault: F, position: int, client: Client) -> None:
        super().__init__()
        self.fault = fault
        self.client = client
        self._position = position
        self._count = -1

    def not_http(self, kind: str, count: int = 1) -> None:
        self.fault.effect.add(kind, count)

    @property
    def place(self) -> tuple[int, int]:
        """Number of the connection since the fault began, and of the last request on it that was decided about."""
        return self._position, self._count

    def picks(self, exchange: Exchange) -> bool:
        """Whether the fault touches this request; called once for each."""
        self._count += 1
        return self.fault.picks_request(self._position, self._count, self.client, exchange)


class Changes(NamedTuple):
    """What a fault changes of a message."""

    status: int | None = None
    set: Sequence[tuple[bytes, bytes]] = ()
    """Headers with their values; they replace those of the same name."""
    remove: Sequence[bytes] = ()
    body: bytes | None = None
    keep: int | None = None
    """How many bytes of the body arrive."""
    events: int | None = None
    """How many events of a stream arrive before those bytes."""
    ending: Ending | None = None
    """How the connection ends after those; None: the message looks complete."""
    rate: float | None = None
    """Part of the body's bytes that are damaged, its first byte in any case."""


class Change(Edit):
    """Changes one message, and counts it as soon as anything of it differs."""

    def __init__(self, toxic: HttpToxic[Any], wanted: Changes, direction: int = DOWNSTREAM) -> None:
        super().__init__()
        self.reads_body = (wanted.body, wanted.keep, wanted.rate) != (None, None, None)
        self._toxic = toxic
        self._wanted = wanted
        self._what = "responses" if direction == DOWNSTREAM else "requests"
        self._touched = False
        self._old = b""  # of a body that is replaced: enough to tell whether the new one differs
        self._left = sys.maxsize if wanted.keep is None else wanted.keep
        self._events = Events(wanted.events or 0)
        self._damage = Damage(wanted.rate or 0, "bitFlips", toxic.fault.seed, *toxic.place)
        self._damage.first()

    def head(self, head: Head) -> None:
        wanted = self._wanted
        if wanted.status is not None:
            start = f"HTTP/1.1 {wanted.status} {reason_of(wanted.status)}".encode("ascii")
            self._touch(start[9:12] != head.start[9:12])
            head.start = start
        for name in wanted.remove:
            self._touch(head.remove(name))
        for name, value in wanted.set:
            self._touch(head.values(name) != [value])
            head.set(name, value)
        if wanted.body is not None:
            for name in _OF_ONE_BODY:
                head.remove(name)
            head.set_length(len(wanted.body))
        if wanted.keep is not None and wanted.ending is None and head.length is not None:
            head.set_length(min(wanted.keep, head.length))
        if self._what == "responses" and (self.reads_body or self._touched):
            self._toxic.fault.mark(head)
        if not self.reads_body and not self._touched:
            self._toxic.fault.passed()

    def begin(self) -> bytes:
        return self._passed(self._wanted.body or b"")

    def body(self, data: bytes) -> bytes:
        new = self._wanted.body
        if new is None:
            return self._passed(data)
        self._old += data[: len(new) + 1 - len(self._old)]
        self._touch(not new.startswith(self._old))
        return b""

    def end(self) -> None:
        self._touch(self._old != (self._wanted.body or b""))
        if self.reads_body and not self._touched:
            self._toxic.fault.passed()

    def _passed(self, data: bytes) -> bytes:
        wanted, gone = self._wanted, self._toxic.gone
        first = self._events.take(data)
        if len(data) - first > self._left and not (gone and wanted.ending):
            data = data[: first + self._left]
            self.ending = wanted.ending
            self._touch()
        self._left -= len(data) - first
        if wanted.rate is None or gone or not data:
            return data
        self._touch()
        return self._damage.apply(data)[0]

    def _touch(self, differs: bool = True) -> None:
        if differs and not self._touched:
            self._touched = True
            self._toxic.fault.effect.touch(self._what)


class ChangingFault(HttpFault):
    """A fault that changes responses, or requests."""

    changes: Changes
    direction = DOWNSTREAM

    def fits(self, response: ResponseHead) -> bool:
        """Whether it changes such responses."""
        return True

    def toxic(self, position: int, client: Client, now: float) -> Toxic | None:
        return (ResponseToxic if self.direction == DOWNSTREAM else ChangingToxic)(self, position, client)


class ChangingToxic(HttpToxic[ChangingFault]):
    """Changes messages of one connection."""

    __slots__ = ()

    def edit(self, direction: int, exchange: Exchange, now: float) -> Edit | None:
        fault, response = self.fault, exchange.response
        if direction != fault.direction:
            return None
        if response is not None and not (fault.match.response(response.status) and fault.fits(response)):
            fault.unmatched()
            return None
        if not self.picks(exchange):
            return None
        changes = fault.changes
        if (request_body(exchange.head) if response is None else response_body(response, exchange.head.method)) is None:
            complete = changes.status is not None and exchange.head.method != "HEAD"  # a 204 may become an error
            changes = changes._replace(body=changes.body or b"" if complete else None, keep=None, rate=None)
        return Change(self, changes, direction)


class ResponseToxic(ChangingToxic):
    """Changes those of the service."""

    __slots__ = ()

    http: ClassVar[bool] = False
    responds: ClassVar[bool] = True
