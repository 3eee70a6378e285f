"""The write audit's minimal Kafka client.

The records of all audits are messages in partition 0 of one topic. The producer is not idempotent. The client uses the
oldest API versions that Kafka 4 still supports: https://kafka.apache.org/protocol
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
# The key and the version of each API.
_PRODUCE: Final = (0, 3)
_FETCH: Final = (1, 4)
_OFFSETS: Final = (2, 1)
_METADATA: Final = (3, 4)

_EARLIEST: Final = -2
_PAGE: Final = 4 * 1024 * 1024
_FETCH_WAIT_MS: Final = 100
_ABORTED_TRANSACTION_BYTES: Final = 16
_BATCH_FRAME_BYTES: Final = 12
"""The size of the base offset and the length that precede each record batch."""
_BATCH_PREFIX_BYTES: Final = 9
"""The size of the leader epoch, the magic byte and the checksum with which a batch begins."""
_BATCH: Final = ">hiqqqhii"
"""The fields between a batch's checksum and its records.

They are the attributes, last offset delta, first and last timestamps, producer ID and epoch, base sequence, and count.
"""
_COMPRESSION_MASK: Final = 0b111
_CRC32C_POLYNOMIAL: Final = 0x82F63B78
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
    """A cursor over data in Kafka's wire format. Reading past the end raises StoreResponseError."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0

    @property
    def left(self) -> int:
        return len(self._data) - self._at

    def take(self, count: int) -> bytes:
        if count > self.left:
            raise Refusal("it does not speak the Kafka protocol")
        start = self._at
        self._at = self._at + max(0, count)
        return self._data[start : self._at]

    def numbers(self, struct_format: str) -> tuple[Any, ...]:
        return struct.unpack(struct_format, self.take(struct.calcsize(struct_format)))

    def text(self) -> str:
        return self.take(*self.numbers(">h")).decode()

    def each(self) -> range:
        """Read the length of an array, and return a range with one step for each element."""
        return range(*self.numbers(">i"))

    def varint(self) -> int:
        """Read a zigzag-encoded variable-length integer."""
        zigzag = 0
        for shift in range(0, 70, 7):
            (byte,) = self.take(1)
            zigzag |= (byte & 0x7F) << shift
            if byte < 0x80:
                break
        return (zigzag >> 1) ^ -(zigzag & 1)

    def partition(self) -> None:
        """Read past the error code of the response's only partition. Raise StoreResponseError if it is set."""
        # Skip the number of topics and the topic's name.
        self.take(4)
        self.text()
        _check(self.numbers(">iih")[2])


class Kafka(Spoken):
    """A Kafka topic. Each connection goes to the partition's leader, which the broker in the URL names."""

    async def write(self, number: int) -> int:
        batch = _batch(f"{self.book}-{number}".encode())
        acks = 1 if self.parts.query == "acks=1" else -1
        header = struct.pack(">hhi", -1, acks, int(1000 * self.load.timeout_seconds))
        async with self.kept() as connection:
            (await _ask(connection, _PRODUCE, header + self._partition(len(batch).to_bytes(4) + batch))).partition()
        return 0

    async def read(self, last_number: int) -> list[int]:
        numbers: list[int] = []
        prefix = f"{self.book}-".encode()
        end_offset = None
        async with self.kept() as connection:
            request = struct.pack(">i", -1) + self._partition(struct.pack(">q", _EARLIEST))
            response = await _ask(connection, _OFFSETS, request)
            response.partition()
            _timestamp, offset = response.numbers(">qq")
            while (end_offset is None or offset < end_offset) and len(numbers) <= 2 * limits.LEDGER_WRITES:
                # The fields are the replica ID, maximum wait, minimum bytes, maximum bytes and isolation level.
                header = struct.pack(">iiiib", -1, _FETCH_WAIT_MS, 1, _PAGE, 0)
                response = await _ask(connection, _FETCH, header + self._partition(struct.pack(">qi", offset, _PAGE)))
                _throttle_time = response.take(4)
                response.partition()
                high_watermark, _last_stable_offset, aborted_count = response.numbers(">qqi")
                response.take(_ABORTED_TRANSACTION_BYTES * aborted_count)
                if end_offset is None:  # The load keeps writing, so the first watermark defines the end.
                    end_offset = high_watermark
                records = _Answer(response.take(*response.numbers(">i")))
                for next_offset, values in _batches(records):
                    numbers += (number_in(value[len(prefix) :]) for value in values if value.startswith(prefix))
                    offset = next_offset
        return numbers

    def _partition(self, partition_fields: bytes) -> bytes:
        """Encode an array of one topic with one partition, whose fields after the index are `partition_fields`."""
        return (1).to_bytes(4) + _text(self.path) + struct.pack(">ii", 1, 0) + partition_fields

    async def begin(self, cleanup: contextlib.ExitStack) -> Line:
        with contextlib.ExitStack() as bootstrap_cleanup:
            bootstrap = await self.connect(self.parts.hostname or "", self.parts.port or _PORT, bootstrap_cleanup)
            # The last byte allows the broker to create the topic.
            response = await _ask(bootstrap, _METADATA, (1).to_bytes(4) + _text(self.path) + b"\1")
        _throttle_time = response.take(4)
        brokers = {}
        for _ in response.each():
            (broker_id,) = response.numbers(">i")
            host = response.text()
            (port,) = response.numbers(">i")
            _rack = response.text()
            brokers[broker_id] = host, port
        _cluster_id = response.text()
        _controller_id, _topic_count, error_code = response.numbers(">iih")
        _check(error_code)
        _topic_name = response.text()
        _is_internal = response.take(1)
        for _ in response.each():
            _partition_error, partition, leader = response.numbers(">hii")
            if partition == 0 and leader in brokers:
                return await self.connect(*brokers[leader], cleanup)
            _replicas = response.take(4 * len(response.each()))
            _in_sync_replicas = response.take(4 * len(response.each()))
        raise Refusal(_ERRORS[5])


def _check(code: int) -> None:
    if code:
        raise Refusal(_ERRORS.get(code, f"Kafka's error {code}"))


def _text(text: str) -> bytes:
    return len(text).to_bytes(2) + text.encode()


async def _ask(connection: Line, api: tuple[int, int], body: bytes) -> _Answer:
    """Send a request, and return a reader for the body of its response."""
    request = struct.pack(">hhi", *api, 1) + _text("raftchaos") + body
    connection.writer.write(len(request).to_bytes(4) + request)
    response_size = int.from_bytes(await connection.take(4))
    response = await connection.take(response_size, _PAGE if api == _FETCH else 0)
    return _Answer(response[4:])  # Skip the correlation ID.


def _batch(value: bytes) -> bytes:
    """Encode a record batch with one message, whose value must be short enough for one-byte lengths."""
    # Lengths are zigzag varints: n is encoded as 2n, and the -1 of the absent key as 1.
    record = bytes([0, 0, 0, 1, 2 * len(value)]) + value + b"\0"
    now_ms = int(1000 * time.time())
    body = struct.pack(_BATCH, 0, 0, now_ms, now_ms, -1, -1, -1, 1) + bytes([2 * len(record)]) + record
    return struct.pack(">qiibI", 0, _BATCH_PREFIX_BYTES + len(body), -1, 2, _crc32c(body)) + body


def _batches(records: _Answer) -> Iterator[tuple[int, list[bytes]]]:
    """For each complete record batch, yield the offset that follows it and the values of its messages."""
    while records.left >= _BATCH_FRAME_BYTES:
        base_offset, size = records.numbers(">qi")
        if size > records.left:
            return
        batch = _Answer(records.take(size))
        values = []
        batch.take(_BATCH_PREFIX_BYTES)
        attributes, last_offset_delta, *_, record_count = batch.numbers(_BATCH)
        if attributes & _COMPRESSION_MASK:
            raise Refusal("the topic has compressed messages: give the ledger one of its own, without compression")
        for _ in range(record_count):
            record = _Answer(batch.take(batch.varint()))
            _attributes = record.take(1)
            _timestamp_delta = record.varint()
            _offset_delta = record.varint()
            _key = record.take(record.varint())
            values.append(record.take(record.varint()))
        yield base_offset + last_offset_delta + 1, values


def _shifted(crc: int) -> int:
    for _ in range(8):
        crc = (crc >> 1) ^ _CRC32C_POLYNOMIAL if crc & 1 else crc >> 1
    return crc


_CRC: Final = [*map(_shifted, range(256))]


def _crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc = crc >> 8 ^ _CRC[(crc ^ byte) & 0xFF]
    return crc ^ 0xFFFFFFFF
