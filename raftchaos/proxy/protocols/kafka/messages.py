"""The schemas of the Kafka messages that the proxy reads or changes, in all versions up to Kafka 4.2.

The fields follow https://kafka.apache.org/protocol#protocol_messages, but some have shorter names here. In the schemas
below, `F(name, kind, since, until)` defines a field that exists from version `since` to version `until`. If `kind` is a
number, the field is an integer of that many bytes. An `until` of 99 means that all later versions have the field.
"""

import re
import struct
from functools import cache
from typing import Final, NamedTuple

from raftchaos.measurements.operations import OTHER_OPERATIONS
from raftchaos.proxy.protocols.kafka.codec import (
    ARRAY_LENGTH,
    BYTES,
    INT32_ARRAY,
    STRING,
    TAGGED_FIELDS,
    FieldDecoder,
    FieldValues,
    MessageSchema,
    encode_fields,
    splice_frame,
)
from raftchaos.proxy.protocols.kafka.codec import SchemaField as F
from raftchaos.proxy.protocols.request_response import ProtocolError

INSPECTED_BYTES: Final = 1024
"""The number of leading bytes that suffice to identify a request and to tell whether it gets a response."""
_REQUEST_HEADER: Final = struct.Struct(">hhih")  # API key, API version, correlation ID, length of the client ID
_CLIENT_ID_OFFSET: Final = 14  # The size prefix and the fields above precede the client ID.
_RESPONSE_HEADER_BYTES: Final = 8  # The size prefix and the correlation ID
_FETCH_ERROR_OFFSET: Final = 12  # The response header and the throttle time precede the error code.
# A key or version at or above its limit means that the bytes are not a request header.
_API_KEY_LIMIT: Final = 256
_API_VERSION_LIMIT: Final = 64


class Api(NamedTuple):
    """A Kafka API: one type of request and its response."""

    name: str
    key: int
    first_flexible_version: int
    """The first version with compact lengths and tagged fields."""
    max_version: int
    """The newest version that the proxy can decode."""
    request_schema: MessageSchema
    """The leading fields of the request, up to the last one that the proxy needs."""
    response_schema: MessageSchema
    response_prefix_schema: MessageSchema = ()
    """The leading fields of the response, for APIs whose response may be too large to decode."""


def _topics_field(named_until: int, *partition_fields: F) -> F:
    """Return the array of topics and their partitions. After version `named_until`, topics have IDs, not names."""
    identifier = F("name", STRING, until=named_until), F("id", 16, named_until + 1)
    return F("topics", (*identifier, F("partitions", (F("index", 4), *partition_fields))))


def _throttle_field(since: int) -> F:
    return F("throttle", 4, since)


def _optional_int(name: str, size: int, since: int = 0, until: int = 99) -> F:
    """Return an integer field that defaults to -1, which Kafka uses for an unknown value."""
    return F(name, size, since, until, -1)


def _nullable_string(name: str, since: int = 0, until: int = 99) -> F:
    return F(name, STRING, since, until, None)


_ERROR: Final = F("error", 2)
_GROUP: Final = F("group", STRING)
_BROKER: Final = F("node", 4), F("host", STRING), F("port", 4)
ENDPOINTS: Final = (F("brokers", (*_BROKER, _nullable_string("rack"))),)
"""The tagged field at the end of Produce and Fetch responses that lists the addresses of new leaders (KIP-951)."""
ACKS: Final = _nullable_string("transaction", 3), F("acks", 2)
"""The leading fields of a Produce request, up to `acks`. The broker responds unless `acks` is 0."""

PRODUCE: Final = Api(
    name="Produce",
    key=0,
    first_flexible_version=9,
    max_version=13,
    request_schema=(*ACKS, F("timeout", 4), _topics_field(12, F("records", BYTES))),
    response_schema=(
        _topics_field(
            12,
            _ERROR,
            _optional_int("offset", 8),
            _optional_int("time", 8, 2),
            _optional_int("log_start_offset", 8, 5),
            F("record_errors", (F("index", 4), _nullable_string("message")), 8),
            _nullable_string("message", 8),
        ),
        _throttle_field(1),
    ),
)
FETCH: Final = Api(
    name="Fetch",
    key=1,
    first_flexible_version=12,
    max_version=18,
    request_schema=(
        F("replica", 4, until=14),
        F("wait", 4),
        F("min_bytes", 4),
        F("max_bytes", 4, 3),
        F("isolation", 1, 4),
        F("session", 4, 7),
        F("epoch", 4, 7),
        _topics_field(
            12,
            F("leader_epoch", 4, 9),
            F("offset", 8),
            F("last_epoch", 4, 12),
            F("log_start_offset", 8, 5),
            F("max_bytes", 4),
        ),
    ),
    response_schema=(
        _throttle_field(1),
        F("error", 2, 7),
        F("session", 4, 7),
        _topics_field(
            12,
            _ERROR,
            _optional_int("high_watermark", 8),
            _optional_int("last_stable_offset", 8, 4),
            _optional_int("log_start_offset", 8, 5),
            F("aborted_transactions", (F("producer", 8), F("offset", 8)), 4),
            _optional_int("preferred_replica", 4, 11),
            F("records", BYTES),
        ),
    ),
    response_prefix_schema=(_throttle_field(1), F("error", 2, 7), F("session", 4, 7), F("count", ARRAY_LENGTH)),
)
LIST_OFFSETS: Final = Api(
    name="ListOffsets",
    key=2,
    first_flexible_version=6,
    max_version=11,
    request_schema=(
        F("replica", 4),
        F("isolation", 1, 2),
        _topics_field(99, F("leader_epoch", 4, 4), F("time", 8), F("max_offsets", 4, until=0)),
    ),
    response_schema=(
        _throttle_field(2),
        _topics_field(
            99,
            _ERROR,
            F("offsets", (F("offset", 8),), until=0),
            _optional_int("time", 8, 1),
            _optional_int("offset", 8, 1),
            _optional_int("leader_epoch", 4, 4),
        ),
    ),
)
_BROKERS: Final = _throttle_field(3), F("brokers", (*_BROKER, _nullable_string("rack", 1)))
METADATA: Final = Api(
    name="Metadata",
    key=3,
    first_flexible_version=9,
    max_version=13,
    request_schema=(),
    response_schema=(
        *_BROKERS,
        _nullable_string("cluster", 2),
        F("controller", 4, 1),
        F(
            "topics",
            (
                _ERROR,
                F("name", STRING),
                F("id", 16, 10),
                F("internal", 1, 1),
                F(
                    "partitions",
                    (
                        _ERROR,
                        F("index", 4),
                        F("leader", 4),
                        F("leader_epoch", 4, 7),
                        F("replicas", INT32_ARRAY),
                        F("in_sync", INT32_ARRAY),
                        F("offline", INT32_ARRAY, 5),
                    ),
                ),
                F("authorized_operations", 4, 8),
            ),
        ),
    ),
    response_prefix_schema=_BROKERS,
)
OFFSET_COMMIT: Final = Api(
    name="OffsetCommit",
    key=8,
    first_flexible_version=8,
    max_version=10,
    request_schema=(
        _GROUP,
        F("generation", 4, 1),
        F("member", STRING, 1),
        _nullable_string("instance", 7),
        F("retention", 8, 2, 4),
        _topics_field(9, F("offset", 8), F("leader_epoch", 4, 6), F("time", 8, 1, 1), _nullable_string("metadata")),
    ),
    response_schema=(_throttle_field(3), _topics_field(9, _ERROR)),
)
_COMMITTED_OFFSETS: Final = _topics_field(
    9, _optional_int("offset", 8), _optional_int("leader_epoch", 4, 5), F("metadata", STRING), _ERROR
)
_REQUESTED_TOPICS: Final = F("topics", (F("name", STRING, until=9), F("id", 16, 10), F("indexes", INT32_ARRAY)))
OFFSET_FETCH: Final = Api(
    name="OffsetFetch",
    key=9,
    first_flexible_version=6,
    max_version=10,
    request_schema=(
        F("group", STRING, until=7),
        _REQUESTED_TOPICS._replace(until=7),
        F("groups", (_GROUP, _nullable_string("member", 9), F("epoch", 4, 9), _REQUESTED_TOPICS), 8),
    ),
    response_schema=(
        _throttle_field(3),
        _COMMITTED_OFFSETS._replace(until=7),
        F("error", 2, 2, 7),
        F("groups", (_GROUP, _COMMITTED_OFFSETS, _ERROR), 8),
    ),
)
FIND_COORDINATOR: Final = Api(
    name="FindCoordinator",
    key=10,
    first_flexible_version=3,
    max_version=6,
    # From version 4, a request holds an array of group names. A consumer sends only its own group, so the schema reads
    # the array's length and its first element.
    request_schema=(F("group", STRING, until=3), F("type", 1, 1), F("count", ARRAY_LENGTH, 4), F("group", STRING, 4)),
    response_schema=(
        _throttle_field(1),
        F("error", 2, until=3),
        _nullable_string("message", 1, 3),
        _optional_int("node", 4, until=3),
        F("host", STRING, until=3),
        _optional_int("port", 4, until=3),
        F(
            "groups",
            (
                _GROUP,
                _optional_int("node", 4),
                F("host", STRING),
                _optional_int("port", 4),
                _ERROR,
                _nullable_string("message"),
            ),
            4,
        ),
    ),
)
JOIN_GROUP: Final = Api(
    name="JoinGroup",
    key=11,
    first_flexible_version=6,
    max_version=9,
    request_schema=(_GROUP, F("session", 4), F("rebalance", 4, 1), F("member", STRING)),
    response_schema=(
        _throttle_field(2),
        _ERROR,
        _optional_int("generation", 4),
        _nullable_string("type", 7),
        F("protocol", STRING),
        F("leader", STRING),
        F("skip_assignment", 1, 9),
        F("member", STRING),
        F("members", (F("member", STRING), _nullable_string("instance", 5), F("metadata", BYTES))),
    ),
)
HEARTBEAT: Final = Api(
    name="Heartbeat",
    key=12,
    first_flexible_version=4,
    max_version=4,
    request_schema=(_GROUP,),
    response_schema=(_throttle_field(1), _ERROR),
)
SYNC_GROUP: Final = Api(
    name="SyncGroup",
    key=14,
    first_flexible_version=4,
    max_version=5,
    request_schema=(_GROUP,),
    response_schema=(
        _throttle_field(1),
        _ERROR,
        _nullable_string("type", 5),
        _nullable_string("protocol", 5),
        F("assignment", BYTES),
    ),
)
API_VERSIONS: Final = Api(
    name="ApiVersions",
    key=18,
    first_flexible_version=3,
    max_version=9,
    request_schema=(),
    # "oldest" and "newest" are the range of versions that the broker supports for an API.
    response_schema=(_ERROR, F("apis", (F("key", 2), F("oldest", 2), F("newest", 2)))),
)
DESCRIBE_CLUSTER: Final = Api(
    name="DescribeCluster",
    key=60,
    first_flexible_version=0,
    max_version=2,
    request_schema=(),
    response_schema=(
        _throttle_field(0),
        _ERROR,
        _nullable_string("message"),
        F("type", 1, 1),
        F("cluster", STRING),
        F("controller", 4),
        F("brokers", (*_BROKER, _nullable_string("rack"), F("fenced", 1, 2))),
    ),
)
GROUP_HEARTBEAT: Final = Api(
    name="ConsumerGroupHeartbeat",
    key=68,
    first_flexible_version=0,
    max_version=1,
    request_schema=(_GROUP,),
    response_schema=(
        _throttle_field(0),
        _ERROR,
        _nullable_string("message"),
        _nullable_string("member"),
        F("epoch", 4),
        F("interval", 4),
        _optional_int("assignment", 1),
    ),
)
APIS: Final = {
    api.key: api
    for api in (
        PRODUCE,
        FETCH,
        LIST_OFFSETS,
        METADATA,
        OFFSET_COMMIT,
        OFFSET_FETCH,
        FIND_COORDINATOR,
        JOIN_GROUP,
        HEARTBEAT,
        SYNC_GROUP,
        API_VERSIONS,
        DESCRIBE_CLUSTER,
        GROUP_HEARTBEAT,
    )
}
_API_NAMES: Final = {
    13: "LeaveGroup",
    17: "SaslHandshake",
    22: "InitProducerId",
    23: "OffsetForLeaderEpoch",
    24: "AddPartitionsToTxn",
    25: "AddOffsetsToTxn",
    26: "EndTxn",
    28: "TxnOffsetCommit",
    36: "SaslAuthenticate",
    **{key: api.name for key, api in APIS.items()},
}
_FAILED_PARTITION_OFFSETS: Final = b"\xff" * 16
"""The two offsets of -1 that follow the error code of a failed partition in a Fetch response."""
_BENIGN_ERROR_CODES: Final = (0, 35, 79)
"""The error codes that do not count as failures.

They are NONE (0), UNSUPPORTED_VERSION (35) and MEMBER_ID_REQUIRED (79). The last two are normal steps of a handshake.
"""

_ACKED_PRODUCE_PREFIXES: Final = [(prefix + b"\xff\xff", prefix + b"\0\1") for prefix in (b"", b"\xff\xff", b"\0\0")]
"""The bytes that follow the client ID in a Produce request that has no transaction and expects a response.

Each pair holds the bytes for acks=-1 and for acks=1. There is one pair for each of three encodings:

1. Versions before 3 have no transactional ID, so `acks` comes first.
2. From version 3, a null transactional ID precedes `acks`.
3. In flexible versions, empty tagged fields and a null transactional ID precede `acks`, one zero byte each.
"""


class DecodedMessage(NamedTuple):
    """The fields decoded from a frame or from its first part. The caller can change them and call `encode`."""

    fields: FieldValues
    schema: MessageSchema
    body_offset: int
    decoder: FieldDecoder

    def encode(self, suffix: bytes = b"") -> bytes:
        """Return the frame with the current field values, and with `suffix` inserted directly after those fields."""
        decoder = self.decoder
        body = encode_fields(self.schema, self.fields, decoder.version, decoder.flexible)
        return splice_frame(decoder.data, self.body_offset, decoder.offset, body + suffix)


class RequestHeader(NamedTuple):
    """The header of a request. Its `read` methods raise `ProtocolError` for malformed data."""

    key: int
    version: int
    correlation_id: int
    """The ID that the broker repeats in its response."""
    api: Api | None
    """The API, or None if this key or version is unknown."""
    expects_response: bool
    """Whether the broker responds. This is false only for a Produce request with acks=0."""

    def read(self, frame: bytes, schema: MessageSchema) -> DecodedMessage:
        """Decode the fields of `schema` from the start of the request's body."""
        *_, client_id_length = _REQUEST_HEADER.unpack_from(frame, 4)
        return self._read(frame, _CLIENT_ID_OFFSET + max(0, client_id_length), schema, has_header_tags=True)

    def read_response(self, frame: bytes, schema: MessageSchema) -> DecodedMessage:
        """Decode the fields of `schema` from the start of the response's body."""
        # The header of an ApiVersions response has no tagged fields, even in flexible versions.
        return self._read(frame, _RESPONSE_HEADER_BYTES, schema, has_header_tags=self.api is not API_VERSIONS)

    def _read(self, frame: bytes, offset: int, schema: MessageSchema, *, has_header_tags: bool) -> DecodedMessage:
        assert self.api is not None
        decoder = FieldDecoder(frame, offset, self.version, self.version >= self.api.first_flexible_version)
        if has_header_tags:
            decoder.read_tagged_fields()
        body_offset = decoder.offset
        return DecodedMessage(decoder.read(schema), schema, body_offset, decoder)

    def is_error_response(self, response: bytes) -> bool:
        """Return whether a complete response has an error for the request or for any partition.

        A response longer than `INSPECTED_BYTES` is not decoded. It is assumed to carry records, and counts as a
        success.
        """
        api = self.api
        if api is None or len(response) > INSPECTED_BYTES:
            return False
        if api is PRODUCE and _successful_produce_pattern(self.version).fullmatch(response):
            return False
        if api is FETCH and _FAILED_PARTITION_OFFSETS not in response:
            # No partition has failed, but from version 7 there is also a top-level error code.
            header_tag_bytes = 1 if self.version >= FETCH.first_flexible_version else 0
            return self.version >= 7 and not response.startswith(b"\0\0", _FETCH_ERROR_OFFSET + header_tag_bytes)
        try:
            return _has_error(self.read_response(response, api.response_schema).fields)
        except ProtocolError:
            return False

    def encode_response(self, fields: FieldValues) -> bytes:
        """Return a complete response frame for this request."""
        assert self.api is not None
        schema = (
            F("correlation_id", 4),
            F("header_tags", TAGGED_FIELDS),
            *self.api.response_schema,
            F("body_tags", TAGGED_FIELDS),
        )
        body = encode_fields(
            schema,
            {**fields, "correlation_id": self.correlation_id},
            self.version,
            self.version >= self.api.first_flexible_version,
        )
        return len(body).to_bytes(4) + body


def _has_error(fields: FieldValues) -> bool:
    arrays = (value for value in fields.values() if isinstance(value, list))
    return fields.get("error", 0) not in _BENIGN_ERROR_CODES or any(
        _has_error(element) for array in arrays for element in array
    )


@cache
def _successful_produce_pattern(version: int) -> re.Pattern[bytes]:
    """Return a pattern for the common Produce response: one topic, and no error in any partition.

    Matching it is ten times as fast as decoding the response.
    """
    if version < PRODUCE.first_flexible_version:
        partition_bytes = 8  # base_offset
        if version >= 2:
            partition_bytes += 8  # log_append_time_ms
        if version >= 5:
            partition_bytes += 8  # log_start_offset
        if version >= 8:
            partition_bytes += 6  # Empty record_errors and a null error_message
        return re.compile(rb".{8}\0\0\0\x01\0.[\w.-]+\0\0\0.(?:....\0\0.{%d})+(?:....)?" % partition_bytes, re.DOTALL)
    topic = rb".{16}" if version >= 13 else rb".[\w.-]+"
    return re.compile(rb".{8}\0\x02%s[\x02-\x1f](?:....\0\0.{24}\x01\0\0)+\0....\0" % topic, re.DOTALL)


def api_name(key: int) -> str:
    """Return Kafka's name for an API key, such as Produce, or `OTHER_OPERATIONS` if it is unknown."""
    return _API_NAMES.get(key, OTHER_OPERATIONS)


def parse_request_header(frame: bytes) -> RequestHeader | None:
    """Parse the request header at the start of a frame.

    Return None if the frame has no header. For example, a raw SASL authentication token has none.
    """
    if len(frame) < _CLIENT_ID_OFFSET:
        return None
    key, version, correlation_id, client_id_length = _REQUEST_HEADER.unpack_from(frame, 4)
    if not (0 <= key < _API_KEY_LIMIT and 0 <= version < _API_VERSION_LIMIT):
        return None
    api = APIS.get(key)
    supported_api = api if api is not None and version <= api.max_version else None
    header = RequestHeader(key, version, correlation_id, supported_api, True)
    if api is not PRODUCE or frame.startswith(
        _acked_produce_prefixes(version), _CLIENT_ID_OFFSET + max(0, client_id_length)
    ):
        return header
    # Read `acks` with the known schema, even if the request's version is newer than `max_version`.
    try:
        acks = header._replace(api=api).read(frame, ACKS).fields["acks"]
    except ProtocolError:
        return header
    return RequestHeader(key, version, correlation_id, supported_api, acks != 0)


def _acked_produce_prefixes(version: int) -> tuple[bytes, bytes]:
    """Return the two byte strings that can follow the client ID in a typical Produce request of this version.

    A typical request has no transaction, and its `acks` is -1 or 1. Checking for these bytes is eight times as fast as
    decoding the request.
    """
    without_transaction_id, with_null_id, flexible_version_prefixes = _ACKED_PRODUCE_PREFIXES
    if version >= PRODUCE.first_flexible_version:
        return flexible_version_prefixes
    return with_null_id if version >= 3 else without_transaction_id
