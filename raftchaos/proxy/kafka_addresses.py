"""Rewriting of the broker addresses in Kafka responses.

Metadata, FindCoordinator and DescribeCluster responses list brokers near their start. Produce and Fetch responses may
list new leaders in a tagged field at their very end (KIP-951). A large response therefore never has to be buffered
completely. ApiVersions responses are limited to the versions that the proxy can decode.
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

_BEGINNING: Final = 64 * 1024  # Enough for the addresses of 500 brokers.
_END: Final = 4 * 1024  # Enough for 30 new leaders in one response.
_AT_BEGINNING: Final = (kafka.METADATA, kafka.FIND_COORDINATOR, kafka.DESCRIBE_CLUSTER, kafka.API_VERSIONS)
_AT_END: Final = {kafka.PRODUCE.key: 10, kafka.FETCH.key: 16}
_SINCE: Final = {**{api.key: 0 for api in _AT_BEGINNING}, **_AT_END}
_LEADERS: Final = re.compile(rb"\x01\x00(?=([\x0d-\x7f]|[\x80-\xff].)[\x02-\x7f][\x00-\x7f]...[\x02-\xff])", re.DOTALL)
"""The start of the NodeEndpoints tagged field.

It consists of the field count 1, the tag 0, the field's size (captured), the number of brokers, and the first broker's
ID and host length.
"""
_HIDDEN: Final = b"\x7f"  # Clients ignore a field with this tag.
_MAX_PENDING_RESPONSES_FACTOR: Final = 16  # Parsing stops beyond this multiple of `limits.PROXY_PIPELINE`.
_NO_VERSION: Final = 99  # Higher than any real version.


class KafkaRewriter(Rewriter):
    """Rewrites the addresses on one connection to a broker."""

    def __init__(self, map_address: Move, report_problem: Callable[[str], None]) -> None:
        super().__init__(map_address, report_problem)
        self._requests: Frames | None = Frames(lambda prefix, size: kafka.HEAD)
        self._answers: Frames | None = Frames(lambda prefix, size: _BEGINNING if prefix[4:] in self._due else 0)
        # The requests whose responses may contain addresses, by encoded correlation ID.
        self._due: dict[bytes, Request] = {}
        self._ending = False  # Whether the end of the current response may contain addresses.

    def asked(self, data: bytes) -> None:
        if self._requests is None:
            return
        try:
            for fragment, is_first in self._requests.feed(data):
                request = kafka.request_of(fragment) if is_first else None
                if request is not None and request.answered and request.version >= _SINCE.get(request.key, _NO_VERSION):
                    self._due[fragment[8:12]] = request
            if len(self._due) > _MAX_PENDING_RESPONSES_FACTOR * limits.PROXY_PIPELINE:
                raise Unreadable
        except Unreadable:
            self._requests = None
            self.complain("a client sent data that is not a Kafka request: it may learn the real addresses")

    def said(self, data: bytes) -> bytes:
        splitter = self._answers
        if splitter is None:
            return data
        output = []
        received = splitter.part + data
        consumed = 0
        try:
            for fragment, is_first in splitter.feed(data):
                consumed += len(fragment)
                request = self._due.pop(fragment[4:8], None) if is_first else None
                if request is not None and request.key not in _AT_END:
                    output.append(self._beginning(request, fragment))
                elif request is not None and not splitter.left:
                    output.append(self._whole(fragment))
                else:
                    self._ending = request is not None or (self._ending and not is_first)
                    output.append(self._end(fragment, splitter.left) if self._ending else fragment)
        except Unreadable:
            self._answers = None
            self.complain("a broker sent data that is not a Kafka response: its client may learn the real addresses")
            output.append(received[consumed:])
        return b"".join(output)

    def release(self) -> bytes:
        return super().release() + (self._answers.part if self._answers is not None else b"")

    def _beginning(self, request: Request, fragment: bytes) -> bytes:
        """Rewrite the addresses, or limit the API versions, in the first fragment of a response."""
        api = request.api
        if api is kafka.API_VERSIONS and fragment[8:10] != b"\0\0":
            # An error is encoded in a different version, and the client will retry.
            return fragment
        try:
            if api is None:
                raise Unreadable
            message = request.read_answer(fragment, api.beginning or api.answer)
        except Unreadable:
            name = kafka.APIS[request.key].name
            self.complain(
                f"a response to {name}, version {request.version}, cannot be read: clients may bypass the proxy"
            )
            return fragment
        fields = message.fields
        # Clients must not pick a version that the proxy cannot decode.
        for offered in fields.get("apis") or ():
            if (known_api := kafka.APIS.get(offered["key"])) is not None and known_api.newest >= offered["oldest"]:
                offered["newest"] = min(offered["newest"], known_api.newest)
        self._move(fields.get("brokers") or fields.get("groups") or ([fields] if "host" in fields else []))
        return message.frame()

    def _move(self, brokers: list[Fields]) -> None:
        """Replace the brokers' addresses in the order of their IDs, so that the second broker gets the proxy NAME-2."""
        for broker in sorted(brokers, key=lambda entry: entry["node"]):
            if broker["host"] and broker["port"] > 0:
                host, broker["port"] = self.move((broker["host"].decode("latin-1"), broker["port"]))
                broker["host"] = host.encode("latin-1")

    def _whole(self, frame: bytes) -> bytes:
        """Rewrite the addresses of new leaders in a complete Produce or Fetch response."""
        if (endpoints := _leaders(frame)) is None:
            return frame
        tag_offset, fields = endpoints
        self._move(fields["brokers"])
        encoded = written(kafka.ENDPOINTS, fields, 0, True)
        return spliced(frame, tag_offset + 1, len(frame), varint(len(encoded)) + encoded)

    def _end(self, fragment: bytes, remaining_bytes: int) -> bytes:
        """Hold back the tail of a large response, and hide any new leaders in it behind an unknown tag.

        The client has already received the size of the response, so the addresses cannot be replaced. Without them, it
        sends a Metadata request.
        """
        tail_start = max(0, len(fragment) + remaining_bytes - _END)
        self.held += fragment[tail_start:]
        if remaining_bytes:
            return fragment[:tail_start]
        tail = super().release()
        if (endpoints := _leaders(tail)) is not None:
            tag_offset = endpoints[0]
            tail = tail[:tag_offset] + _HIDDEN + tail[tag_offset + 1 :]
        return fragment[:tail_start] + tail


def _leaders(response: bytes) -> tuple[int, Fields] | None:
    """Return the tag's offset and the value of the NodeEndpoints field that ends a response, or None."""
    if response.endswith(b"\0\0\0") and (response[-4:-3] == b"\0" or response[-6:-4] != b"\0\0"):
        return None  # This is the common ending, whose bytes cannot be a broker's port.
    for match in _LEADERS.finditer(response, max(0, len(response) - _END)):
        value_start = match.end(1)
        if match[1] == varint(len(response) - value_start):
            decoder = Cursor(response, value_start, 0, True)
            try:
                fields = decoder.read(kafka.ENDPOINTS)
            except Unreadable:
                continue
            if decoder.at == len(response):
                return match.start() + 1, fields
    return None
