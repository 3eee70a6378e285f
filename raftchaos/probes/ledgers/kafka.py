"""Kafka: the records of all books are messages in the first partition of a topic. The producer is not idempotent.

It speaks the oldest versions that Kafka 4 still has: https://kafka.apache.org/protocol
"""

from __future__ import annotations

import contextlib
import struct
import time
from collections.abc import Iterator
from typing import Any, Final

from raftchaos import limits
from raftchaos.probes.ledgers.store import Line, Refusal, Spoken, number_in

_PORT: Final = 9092
_PRODUCE, _FETCH, _OFFSETS, _METADATA = (0, 3), (1, 4), (2, 1), (3, 4)  # each with its version
_EARLIEST: Final = -2
_PAGE: Final = 4 * 1024 * 1024  # bytes that are fetched at once
_BATCH: Final = ">hiqqqhii"  # of a batch, what its checksum covers before the records
_ERRORS: Final = {
    3: "UNKNOWN_TOPIC_OR_PARTITION",
    5: "LEADER_NOT_AVAILABLE",
    6: "NOT_LEADER_OR_FOLLOWER",
    7: "REQUEST_TIMED_OUT",
    19: "NOT_ENOUGH_REPLICAS",
    20: "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
    29: "TOPIC_AUTHORIZATION_FAILED",
}


class _Answer:
    """Is read from its beginning. Raises Refusal at its end."""

    def __init__(self, data: bytes) -> None:
        self._data, self._at = data, 0

    @property
    def left(self) -> int:
        return len(self._data) - self._at

    def take(self, count: int) -> bytes:
        if count > self.left:
            raise Refusal("it does not answer as Kafka does")
        begin, self._at = self._at, self._at + max(0, count)
        return self._data[begin : self._at]

    def numbers(self, kinds: str) -> tuple[Any, ...]:
        return struct.unpack(kinds, self.take(struct.calcsize(kinds)))

    def text(self) -> str:
        return self.take(*self.numbers(">h")).decode()

    def each(self) -> range:
        """Of an array."""
        return range(*self.numbers(">i"))

    def varint(self) -> int:
        found = 0
        for shift in range(0, 70, 7):
            (byte,) = self.take(1)
            found |= (byte & 0x7F) << shift
            if byte < 0x80:
                break
        return (found >> 1) ^ -(found & 1)

    def partition(self) -> None:
        """Go to behind the error code of its only partition. Raises Refusal if that is one."""
        self.take(4)
        self.text()
        _check(self.numbers(">iih")[2])


class Kafka(Spoken):
    """Each connection leads to the leader of the partition, which the first broker is asked for."""

    async def write(self, number: int) -> int:
        batch, acks = _batch(f"{self.book}-{number}".encode()), 1 if self.parts.query == "acks=1" else -1
        head = struct.pack(">hhi", -1, acks, int(1000 * self.load.timeout_seconds))
        async with self.kept() as line:
            (await _ask(line, _PRODUCE, head + self._partition(len(batch).to_bytes(4) + batch))).partition()
        return 0

    async def read(self, last: int) -> list[int]:
        found: list[int] = []
        mark, end = f"{self.book}-".encode(), None
        async with self.kept() as line:
            answer = await _ask(line, _OFFSETS, struct.pack(">i", -1) + self._partition(struct.pack(">q", _EARLIEST)))
            answer.partition()
            _, offset = answer.numbers(">qq")
            while (end is None or offset < end) and len(found) <= 2 * limits.LEDGER_WRITES:
                head = struct.pack(">iiiib", -1, 100, 1, _PAGE, 0)
                answer = await _ask(line, _FETCH, head + self._partition(struct.pack(">qi", offset, _PAGE)))
                answer.take(4)
                answer.partition()
                watermark, _, aborted = answer.numbers(">qqi")
                answer.take(16 * aborted)
                end = watermark if end is None else end  # the load goes on writing
                for following, values in _batches(_Answer(answer.take(*answer.numbers(">i")))):
                    found += (number_in(value[len(mark) :]) for value in values if value.startswith(mark))
                    offset = following
        return found

    def _partition(self, rest: bytes) -> bytes:
        """An array of one topic with one partition."""
        return (1).to_bytes(4) + _text(self.path) + struct.pack(">ii", 1, 0) + rest

    async def begin(self, lines: contextlib.ExitStack) -> Line:
        with contextlib.ExitStack() as asked:
            first = await self.connect(self.parts.hostname or "", self.parts.port or _PORT, asked)
            answer = await _ask(first, _METADATA, (1).to_bytes(4) + _text(self.path) + b"\1")
        answer.take(4)
        brokers = {}
        for _ in answer.each():
            (number,), host, (port,), _rack = answer.numbers(">i"), answer.text(), answer.numbers(">i"), answer.text()
            brokers[number] = host, port
        answer.text()
        _check(answer.numbers(">iih")[2])
        answer.text()
        answer.take(1)
        for _ in answer.each():
            _, partition, leader = answer.numbers(">hii")
            if partition == 0 and leader in brokers:
                return await self.connect(*brokers[leader], lines)
            for _replicas in range(2):
                answer.take(4 * len(answer.each()))
        raise Refusal(_ERRORS[5])


def _check(code: int) -> None:
    if code:
        raise Refusal(_ERRORS.get(code, f"Kafka's error {code}"))


def _text(text: str) -> bytes:
    return len(text).to_bytes(2) + text.encode()


async def _ask(line: Line, api: tuple[int, int], body: bytes) -> _Answer:
    request = struct.pack(">hhi", *api, 1) + _text("raftchaos") + body
    line.writer.write(len(request).to_bytes(4) + request)
    return _Answer((await line.take(int.from_bytes(await line.take(4)), _PAGE if api == _FETCH else 0))[4:])


def _batch(value: bytes) -> bytes:
    """With one message; its value is so short that each length is one byte."""
    record, now = bytes([0, 0, 0, 1, 2 * len(value)]) + value + b"\0", int(1000 * time.time())
    body = struct.pack(_BATCH, 0, 0, now, now, -1, -1, -1, 1) + bytes([2 * len(record)]) + record
    return struct.pack(">qiibI", 0, 9 + len(body), -1, 2, _crc32c(body)) + body


def _batches(records: _Answer) -> Iterator[tuple[int, list[bytes]]]:
    """Of each complete batch the offset behind it, and its values."""
    while records.left >= 12:
        base, size = records.numbers(">qi")
        if size > records.left:
            return
        batch, values = _Answer(records.take(size)), []
        batch.take(9)
        attributes, last, *_, count = batch.numbers(_BATCH)
        if attributes & 7:
            raise Refusal("the topic has compressed messages: give the ledger one of its own, without compression")
        for _ in range(count):
            record = _Answer(batch.take(batch.varint()))
            record.take(1)
            _time, _offset, key = record.varint(), record.varint(), record.varint()
            record.take(key)
            values.append(record.take(record.varint()))
        yield base + last + 1, values


def _shifted(crc: int) -> int:
    for _ in range(8):
        crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc


_CRC: Final = [*map(_shifted, range(256))]


def _crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc = crc >> 8 ^ _CRC[(crc ^ byte) & 0xFF]
    return crc ^ 0xFFFFFFFF
