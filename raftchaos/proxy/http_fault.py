"""An `HttpFault` affects single HTTP requests. Its subclass `HttpEditFault` edits requests or responses in transit."""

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
"""The headers that describe a particular body, and become wrong when it is replaced."""
F = TypeVar("F", bound="HttpFault")


class HttpFault(Fault):
    """A fault that decides for each request. `probability` is the share of requests that it affects."""

    def __init__(self, parameters: ProxyParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self.names_itself = getattr(parameters, "name_fault", False)

    def mark(self, head: Head) -> None:
        """Add the header that names this fault to a response, if the parameter `nameFault` is set."""
        if self.names_itself:
            head.add(NAME_HEADER, self.type.encode())

    def answer(
        self, status: int, body: bytes, request: RequestHead, *header_lines: str, content_type: str = TEXT
    ) -> bytes:
        """Return a complete HTTP/1.1 response. It keeps the connection alive if the request asked for that.

        Args:
            header_lines: Additional headers, each as "Name: value".
        """
        name_header = [f"{NAME_HEADER.decode()}: {self.type}"] if self.names_itself else []
        head_lines = [
            f"HTTP/1.1 {status} {reason_of(status)}",
            f"Content-Type: {content_type}",
            f"Content-Length: {len(body)}",
            f"Connection: {'keep-alive' if request.keep_alive else 'close'}",
            *header_lines,
            *name_header,
            "\r\n",
        ]
        encoded_head = "\r\n".join(head_lines).encode("ascii")
        return encoded_head if request.method == "HEAD" else encoded_head + body


def reason_of(status: int) -> str:
    """Return the reason phrase of an HTTP status, such as "Not Found"."""
    return _REASONS.get(status, "Error")


class HttpToxic(Toxic, Generic[F]):
    """The state of an `HttpFault` on one connection."""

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
        """The position of the connection, and the number of the last request on it that `selects` has seen."""
        return self._position, self._count

    def picks(self, exchange: Exchange) -> bool:
        """Return whether the fault affects this request. Call this exactly once for each request."""
        self._count += 1
        return self.fault.picks_request(self._position, self._count, self.client, exchange)


class Changes(NamedTuple):
    """The changes that a fault makes to an HTTP message."""

    status: int | None = None
    set: Sequence[tuple[bytes, bytes]] = ()
    """The headers to set, as names and values. They replace existing headers of the same name."""
    remove: Sequence[bytes] = ()
    body: bytes | None = None
    keep: int | None = None
    """The number of body bytes to deliver, or None for all."""
    events: int | None = None
    """The number of server-sent events to deliver before `keep_bytes` starts counting."""
    ending: Ending | None = None
    """The way to close the connection after truncating the body. If None, the message appears to be complete."""
    rate: float | None = None
    """The share of body bytes to corrupt. The first byte is always corrupted."""


class Change(Edit):
    """Applies an `EditSpec` to one message, and counts the message once it differs from the original."""

    def __init__(self, toxic: HttpToxic[Any], spec: Changes, direction: int = DOWNSTREAM) -> None:
        super().__init__()
        self.reads_body = (spec.body, spec.keep, spec.rate) != (None, None, None)
        self._toxic = toxic
        self._wanted = spec
        self._what = "responses" if direction == DOWNSTREAM else "requests"
        self._touched = False
        # The start of a body that is being replaced: just enough to detect whether the new body differs.
        self._old = b""
        self._left = sys.maxsize if spec.keep is None else spec.keep
        self._events = Events(spec.events or 0)
        self._damage = Damage(spec.rate or 0, "bitFlips", toxic.fault.seed, *toxic.place)
        self._damage.first()

    def head(self, head: Head) -> None:
        spec = self._wanted
        if spec.status is not None:
            start_line = f"HTTP/1.1 {spec.status} {reason_of(spec.status)}".encode("ascii")
            status_code = slice(len("HTTP/1.1 "), len("HTTP/1.1 200"))
            self._touch(start_line[status_code] != head.start[status_code])
            head.start = start_line
        for name in spec.remove:
            self._touch(head.remove(name))
        for name, value in spec.set:
            self._touch(head.values(name) != [value])
            head.set(name, value)
        if spec.body is not None:
            for name in _OF_ONE_BODY:
                head.remove(name)
            head.set_length(len(spec.body))
        if spec.keep is not None and spec.ending is None and head.length is not None:
            head.set_length(min(spec.keep, head.length))
        if self._what == "responses" and (self.reads_body or self._touched):
            self._toxic.fault.mark(head)
        if not self.reads_body and not self._touched:
            self._toxic.fault.passed()

    def begin(self) -> bytes:
        return self._passed(self._wanted.body or b"")

    def body(self, data: bytes) -> bytes:
        replacement = self._wanted.body
        if replacement is None:
            return self._passed(data)
        self._old += data[: len(replacement) + 1 - len(self._old)]
        self._touch(not replacement.startswith(self._old))
        return b""

    def end(self) -> None:
        self._touch(self._old != (self._wanted.body or b""))
        if self.reads_body and not self._touched:
            self._toxic.fault.passed()

    def _passed(self, data: bytes) -> bytes:
        """Return the part of a piece of the body to deliver, corrupted if the spec asks for that."""
        spec = self._wanted
        is_reverted = self._toxic.gone
        event_bytes = self._events.take(data)
        if len(data) - event_bytes > self._left and not (is_reverted and spec.ending):
            data = data[: event_bytes + self._left]
            self.ending = spec.ending
            self._touch()
        self._left -= len(data) - event_bytes
        if spec.rate is None or is_reverted or not data:
            return data
        self._touch()
        return self._damage.apply(data)[0]

    def _touch(self, differs: bool = True) -> None:
        if differs and not self._touched:
            self._touched = True
            self._toxic.fault.effect.touch(self._what)


class ChangingFault(HttpFault):
    """A fault that edits either the responses or the requests that it selects."""

    changes: Changes
    direction = DOWNSTREAM

    def fits(self, response: ResponseHead) -> bool:
        """Return whether the fault can edit this kind of response."""
        return True

    def toxic(self, position: int, client: Client, now: float) -> Toxic | None:
        toxic_class = ResponseToxic if self.direction == DOWNSTREAM else ChangingToxic
        return toxic_class(self, position, client)


class ChangingToxic(HttpToxic[ChangingFault]):
    """Edits the selected HTTP messages of one connection."""

    __slots__ = ()

    def edit(self, direction: int, exchange: Exchange, now: float) -> Edit | None:
        fault = self.fault
        response = exchange.response
        if direction != fault.direction:
            return None
        if response is not None and not (fault.match.response(response.status) and fault.fits(response)):
            fault.unmatched()
            return None
        if not self.picks(exchange):
            return None
        spec = fault.changes
        body = request_body(exchange.head) if response is None else response_body(response, exchange.head.method)
        if body is None:
            # A message without a body gets one only along with a new status, as when a 204 becomes an error.
            gains_body = spec.status is not None and exchange.head.method != "HEAD"
            new_body = (spec.body or b"") if gains_body else None
            spec = spec._replace(body=new_body, keep=None, rate=None)
        return Change(self, spec, direction)


class ResponseToxic(ChangingToxic):
    """Edits only responses, so the engine need not buffer request heads for it."""

    __slots__ = ()

    http: ClassVar[bool] = False
    responds: ClassVar[bool] = True
