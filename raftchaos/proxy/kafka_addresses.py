"""The addresses that brokers of Kafka announce, and which answers have them. Pure.

They are at the beginning of an answer, or at its very end, so that a large one is never held as a whole.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from raftchaos import limits
from raftchaos.proxy import kafka_messages as kafka
from raftchaos.proxy.kafka_messages import Request
from raftchaos.proxy.kafka_wire import Cursor, Fields, Frames, spliced, varint, written
from raftchaos.proxy.rewriter import Move, Rewriter
from raftchaos.proxy.spoken import Unreadable

_BEGINNING: Final = 64 * 1024  # bytes of an answer that are held: the addresses of 500 brokers
_END: Final = 4 * 1024  # of the end of a larger one: 30 new leaders at a time
_AT_BEGINNING: Final = (kafka.METADATA, kafka.FIND_COORDINATOR, kafka.DESCRIBE_CLUSTER, kafka.API_VERSIONS)
_AT_END: Final = {kafka.PRODUCE.key: 10, kafka.FETCH.key: 16}  # from these versions on
_SINCE: Final = {**{api.key: 0 for api in _AT_BEGINNING}, **_AT_END}
_LEADERS: Final = re.compile(rb"\x01\x00(?=([\x0d-\x7f]|[\x80-\xff].)[\x02-\x7f][\x00-\x7f]...[\x02-\xff])", re.DOTALL)
"""One tagged field, number 0, its length; how many brokers, the id of the first, the length of its host."""
_HIDDEN: Final = b"\x7f"  # the number of a tagged field that no client knows


class KafkaRewriter(Rewriter):
    """One connection to a broker."""

    def __init__(self, move: Move, complain: Callable[[str], None]) -> None:
        super().__init__(move, complain)
        self._requests: Frames | None = Frames(lambda head, size: kafka.HEAD)
        self._answers: Frames | None = Frames(lambda head, size: _BEGINNING * (head[4:] in self._due))
        self._due: dict[bytes, Request] = {}  # whose answers may have addresses, by their numbers
        self._ending = False  # the end of the present answer may have some

    def asked(self, data: bytes) -> None:
        if self._requests is None:
            return
        try:
            for piece, first in self._requests.feed(data):
                request = kafka.request_of(piece) if first else None
                if request is not None and request.answered and request.version >= _SINCE.get(request.key, 99):
                    self._due[piece[8:12]] = request
            if len(self._due) > 16 * limits.PROXY_PIPELINE:
                raise Unreadable
        except Unreadable:
            self._requests = None
            self.complain("a client sent what cannot be followed as requests of Kafka: it may learn true addresses")

    def said(self, data: bytes) -> bytes:
        answers = self._answers
        if answers is None:
            return data
        out = []
        unread = answers.part + data
        seen = 0
        try:
            for piece, first in answers.feed(data):
                seen += len(piece)
                request = self._due.pop(piece[4:8], None) if first else None
                if request is not None and request.key not in _AT_END:
                    out.append(self._beginning(request, piece))
                elif request is not None and not answers.left:
                    out.append(self._whole(piece))
                else:
                    self._ending = request is not None or (self._ending and not first)
                    out.append(self._end(piece, answers.left) if self._ending else piece)
        except Unreadable:
            self._answers = None
            self.complain("a broker sent what cannot be read as answers of Kafka: its client may learn true addresses")
            out.append(unread[seen:])
        return b"".join(out)

    def release(self) -> bytes:
        return super().release() + (self._answers.part if self._answers is not None else b"")

    def _beginning(self, request: Request, piece: bytes) -> bytes:
        api = request.api
        if api is kafka.API_VERSIONS and piece[8:10] != b"\0\0":  # in another version: the client asks again
            return piece
        try:
            if api is None:
                raise Unreadable
            message = request.read_answer(piece, api.beginning or api.answer)
        except Unreadable:
            name = kafka.APIS[request.key].name
            self.complain(f"an answer to {name}, version {request.version}, cannot be read: clients may get past")
            return piece
        fields = message.fields
        for offered in fields.get("apis") or ():  # a client must not choose a version that cannot be read here
            if (known := kafka.APIS.get(offered["key"])) is not None and known.newest >= offered["oldest"]:
                offered["newest"] = min(offered["newest"], known.newest)
        self._move(fields.get("brokers") or fields.get("groups") or ([fields] if "host" in fields else []))
        return message.frame()

    def _move(self, brokers: list[Fields]) -> None:
        """By their ids, so that the broker 2 of 1, 2 and 3 gets the proxy NAME-2."""
        for broker in sorted(brokers, key=lambda one: one["node"]):
            if broker["host"] and broker["port"] > 0:
                host, broker["port"] = self.move((broker["host"].decode("latin-1"), broker["port"]))
                broker["host"] = host.encode("latin-1")

    def _whole(self, frame: bytes) -> bytes:
        if (found := _leaders(frame)) is None:
            return frame
        at, fields = found
        self._move(fields["brokers"])
        new = written(kafka.ENDPOINTS, fields, 0, True)
        return spliced(frame, at + 1, len(frame), varint(len(new)) + new)

    def _end(self, piece: bytes, left: int) -> bytes:
        """The client has the length of this answer already, so new leaders are hidden: it asks for Metadata then."""
        passes = max(0, len(piece) + left - _END)
        self.held += piece[passes:]
        if left:
            return piece[:passes]
        end = super().release()
        if (found := _leaders(end)) is not None:
            end = end[: found[0]] + _HIDDEN + end[found[0] + 1 :]
        return piece[:passes] + end


def _leaders(answer: bytes) -> tuple[int, Fields] | None:
    """The place of the tagged field with which this answer ends, and the brokers in it; None if there is none."""
    if answer.endswith(b"\0\0\0") and (answer[-4:-3] == b"\0" or answer[-6:-4] != b"\0\0"):
        return None  # the usual end, which is not that of a port
    for found in _LEADERS.finditer(answer, max(0, len(answer) - _END)):
        begin = found.end(1)
        if found[1] == varint(len(answer) - begin):
            cursor = Cursor(answer, begin, 0, True)
            try:
                fields = cursor.read(kafka.ENDPOINTS)
            except Unreadable:
                continue
            if cursor.at == len(answer):
                return found.start() + 1, fields
    return None
