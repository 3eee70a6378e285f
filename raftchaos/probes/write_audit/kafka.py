"""The write audit's minimal Kafka client.

A *write audit* writes numbered records and reads them back after the faults, to detect lost or duplicated writes. Its
*load* is the stream of writes.

Each record is one Kafka message with the value `<audit ID>-<number>`. All audits write to partition 0 of the topic in
the URL. The client does not use Kafka's idempotent producer mode. It uses the oldest API versions that Kafka 4 still
supports: https://kafka.apache.org/protocol
"""

from __future__ import annotations

import contextlib
import struct
import time
from collections.abc import Iterator
from typing import Any, Final

from raftchaos import limits
from raftchaos.probes.write_audit.store import PooledStore, StoreConnection, StoreResponseError, parse_record_number

_DEFAULT_PORT: Final = 9092
# The key and the version of each API.
_PRODUCE_API: Final = (0, 3)
_FETCH_API: Final = (1, 4)
_LIST_OFFSETS_API: Final = (2, 1)
_METADATA_API: Final = (3, 4)

# In a ListOffsets request, this special timestamp asks for the earliest offset.
_EARLIEST_TIMESTAMP: Final = -2
_MAX_FETCH_BYTES: Final = 4 * 1024 * 1024
_FETCH_WAIT_MS: Final = 100
# The size of one entry in a Fetch response's list of aborted transactions.
_ABORTED_TRANSACTION_BYTES: Final = 16
_BATCH_FRAME_BYTES: Final = 12
"""The size of the base offset and the length that precede each record batch."""
_BATCH_PREFIX_BYTES: Final = 9
"""The size of the three fields that follow a batch's length: leader epoch, magic byte and checksum."""
_BATCH_HEADER_FORMAT: Final = ">hiqqqhii"
"""The fields between a batch's checksum and its records.

They are the attributes, last offset delta, first and last timestamps, producer ID and epoch, base sequence, and count.
"""
_COMPRESSION_MASK: Final = 0b111
_CRC32C_POLYNOMIAL: Final = 0x82F63B78
_LEADER_NOT_AVAILABLE: Final = 5
_ERROR_NAMES: Final = {
    3: "UNKNOWN_TOPIC_OR_PARTITION",
    _LEADER_NOT_AVAILABLE: "LEADER_NOT_AVAILABLE",
    6: "NOT_LEADER_OR_FOLLOWER",
    7: "REQUEST_TIMED_OUT",
    19: "NOT_ENOUGH_REPLICAS",
    20: "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
    29: "TOPIC_AUTHORIZATION_FAILED",
}


class _WireReader:
    """A cursor over data in Kafka's wire format. Reading past the end raises StoreResponseError."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._position = 0

    @property
    def remaining_bytes(self) -> int:
        return len(self._data) - self._position

    def read_bytes(self, count: int) -> bytes:
        if count > self.remaining_bytes:
            raise StoreResponseError("the server does not speak the Kafka protocol")
        start = self._position
        self._position = self._position + max(0, count)
        return self._data[start : self._position]

    def unpack(self, struct_format: str) -> tuple[Any, ...]:
        return struct.unpack(struct_format, self.read_bytes(struct.calcsize(struct_format)))

    def read_string(self) -> str:
        return self.read_bytes(*self.unpack(">h")).decode()

    def read_array_range(self) -> range:
        """Read the length of an array, and return a range with one step for each element."""
        return range(*self.unpack(">i"))

    def read_varint(self) -> int:
        """Read a zigzag-encoded variable-length integer."""
        zigzag = 0
        for shift in range(0, 70, 7):
            (byte,) = self.read_bytes(1)
            zigzag |= (byte & 0x7F) << shift
            if byte < 0x80:
                break
        return (zigzag >> 1) ^ -(zigzag & 1)

    def read_partition_header(self) -> None:
        """Read up to and including the error code of the response's only partition.

        Raises:
            StoreResponseError: The error code is not 0.
        """
        # Skip the number of topics and the topic's name.
        self.read_bytes(4)
        self.read_string()
        _partition_count, _partition_index, error_code = self.unpack(">iih")
        _raise_for_error_code(error_code)


class KafkaStore(PooledStore):
    """A Kafka topic. The client asks the broker in the URL for the partition's leader, and connects to that leader."""

    async def write(self, number: int) -> int:
        """Produce one record and wait for the acknowledgment. Return 0, because there is no HTTP status."""
        batch = _encode_batch(f"{self.audit_id}-{number}".encode())
        acks = 1 if self.url_parts.query == "acks=1" else -1
        # The fields are the transactional ID (none), the required acknowledgments (-1 for all) and the timeout.
        header = struct.pack(">hhi", -1, acks, int(1000 * self.load.timeout_seconds))
        async with self.pooled_connection() as connection:
            request = header + self._encode_partition(len(batch).to_bytes(4) + batch)
            response = await _send_request(connection, _PRODUCE_API, request)
            response.read_partition_header()
        return 0

    async def read(self, last_number: int) -> list[int]:
        """Return the numbers of this audit's records in the partition, in order. `last_number` is not used."""
        numbers: list[int] = []
        prefix = f"{self.audit_id}-".encode()
        end_offset = None
        async with self.pooled_connection() as connection:
            request = struct.pack(">i", -1) + self._encode_partition(struct.pack(">q", _EARLIEST_TIMESTAMP))
            response = await _send_request(connection, _LIST_OFFSETS_API, request)
            response.read_partition_header()
            _timestamp, offset = response.unpack(">qq")
            while (end_offset is None or offset < end_offset) and len(numbers) <= 2 * limits.MAX_AUDITED_WRITES:
                # The fields are the replica ID, maximum wait, minimum bytes, maximum bytes and isolation level.
                header = struct.pack(">iiiib", -1, _FETCH_WAIT_MS, 1, _MAX_FETCH_BYTES, 0)
                response = await _send_request(
                    connection,
                    _FETCH_API,
                    header + self._encode_partition(struct.pack(">qi", offset, _MAX_FETCH_BYTES)),
                )
                _throttle_time = response.read_bytes(4)
                response.read_partition_header()
                high_watermark, _last_stable_offset, aborted_count = response.unpack(">qqi")
                response.read_bytes(_ABORTED_TRANSACTION_BYTES * aborted_count)
                # New writes keep arriving, so stop at the first response's high watermark.
                if end_offset is None:
                    end_offset = high_watermark
                records = _WireReader(response.read_bytes(*response.unpack(">i")))
                for next_offset, values in _decode_batches(records):
                    numbers += (
                        parse_record_number(value[len(prefix) :]) for value in values if value.startswith(prefix)
                    )
                    offset = next_offset
        return numbers

    def _encode_partition(self, partition_fields: bytes) -> bytes:
        """Encode the topics array of a request, with one topic and its partition 0.

        Args:
            partition_fields: The encoded fields that follow the partition index.
        """
        return (1).to_bytes(4) + _encode_string(self.url_parts.name) + struct.pack(">ii", 1, 0) + partition_fields

    async def open_ready_connection(self, cleanup: contextlib.ExitStack) -> StoreConnection:
        with contextlib.ExitStack() as bootstrap_cleanup:
            bootstrap = await self.connect(self.url_parts.host, self.url_parts.port or _DEFAULT_PORT, bootstrap_cleanup)
            # The last byte is the flag `allow_auto_topic_creation`.
            response = await _send_request(
                bootstrap, _METADATA_API, (1).to_bytes(4) + _encode_string(self.url_parts.name) + b"\1"
            )
        _throttle_time = response.read_bytes(4)
        brokers = {}
        for _ in response.read_array_range():
            (broker_id,) = response.unpack(">i")
            host = response.read_string()
            (port,) = response.unpack(">i")
            _rack = response.read_string()
            brokers[broker_id] = host, port
        _cluster_id = response.read_string()
        _controller_id, _topic_count, error_code = response.unpack(">iih")
        _raise_for_error_code(error_code)
        _topic_name = response.read_string()
        _is_internal = response.read_bytes(1)
        for _ in response.read_array_range():
            _partition_error, partition, leader = response.unpack(">hii")
            if partition == 0 and leader in brokers:
                return await self.connect(*brokers[leader], cleanup)
            _replicas = response.read_bytes(4 * len(response.read_array_range()))
            _in_sync_replicas = response.read_bytes(4 * len(response.read_array_range()))
        raise StoreResponseError(_ERROR_NAMES[_LEADER_NOT_AVAILABLE])


def _raise_for_error_code(code: int) -> None:
    if code:
        raise StoreResponseError(_ERROR_NAMES.get(code, f"Kafka error {code}"))


def _encode_string(text: str) -> bytes:
    return len(text).to_bytes(2) + text.encode()


async def _send_request(connection: StoreConnection, api: tuple[int, int], body: bytes) -> _WireReader:
    """Send a request, and return a reader for the body of its response."""
    request = struct.pack(">hhi", *api, 1) + _encode_string("raftchaos") + body
    connection.writer.write(len(request).to_bytes(4) + request)
    response_size = int.from_bytes(await connection.read_exactly(4))
    response = await connection.read_exactly(response_size, _MAX_FETCH_BYTES if api == _FETCH_API else 0)
    return _WireReader(response[4:])  # Skip the correlation ID.


def _encode_batch(value: bytes) -> bytes:
    """Encode a record batch with one message. `value` must be so short that each length fits in a one-byte varint."""
    # A record holds its attributes, timestamp delta and offset delta (all 0), no key, the value, and no headers.
    # Lengths are zigzag varints: n is encoded as 2n, and the -1 of the absent key as 1.
    record = bytes([0, 0, 0, 1, 2 * len(value)]) + value + b"\0"
    now_ms = int(1000 * time.time())
    body = struct.pack(_BATCH_HEADER_FORMAT, 0, 0, now_ms, now_ms, -1, -1, -1, 1) + bytes([2 * len(record)]) + record
    # The fields are the base offset, length, leader epoch (none), magic byte (the format version) and checksum.
    return struct.pack(">qiibI", 0, _BATCH_PREFIX_BYTES + len(body), -1, 2, _crc32c(body)) + body


def _decode_batches(records: _WireReader) -> Iterator[tuple[int, list[bytes]]]:
    """For each complete record batch, yield the offset that follows it and the values of its messages."""
    while records.remaining_bytes >= _BATCH_FRAME_BYTES:
        base_offset, size = records.unpack(">qi")
        if size > records.remaining_bytes:
            return
        batch = _WireReader(records.read_bytes(size))
        values = []
        batch.read_bytes(_BATCH_PREFIX_BYTES)
        attributes, last_offset_delta, *_, record_count = batch.unpack(_BATCH_HEADER_FORMAT)
        if attributes & _COMPRESSION_MASK:
            raise StoreResponseError(
                "the topic has compressed messages: give the ledger its own topic, without compression"
            )
        for _ in range(record_count):
            record = _WireReader(batch.read_bytes(batch.read_varint()))
            _attributes = record.read_bytes(1)
            _timestamp_delta = record.read_varint()
            _offset_delta = record.read_varint()
            _key = record.read_bytes(record.read_varint())
            values.append(record.read_bytes(record.read_varint()))
        yield base_offset + last_offset_delta + 1, values


def _crc_table_entry(crc: int) -> int:
    for _ in range(8):
        crc = (crc >> 1) ^ _CRC32C_POLYNOMIAL if crc & 1 else crc >> 1
    return crc


_CRC_TABLE: Final = [*map(_crc_table_entry, range(256))]


def _crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc = crc >> 8 ^ _CRC_TABLE[(crc ^ byte) & 0xFF]
    return crc ^ 0xFFFFFFFF
