"""Protocol detection: use the first bytes of a connection to identify a protocol other than HTTP/1.1.

If the protocol has a `ProtocolFilter`, that filter parses the connection from then on. Any other connection is opaque.
In both cases, HTTP faults cannot affect the connection. Each HTTP fault reports this by incrementing a *skip counter*,
whose name gives the reason, such as `skipped_redis`.
"""

import re
from collections.abc import Callable
from typing import Final

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.measurement.counters import ProxyCounters
from raftchaos.proxy.protocols.amqp.codec import PROTOCOL_HEADER as AMQP_HEADER
from raftchaos.proxy.protocols.amqp.filter import AmqpFilter
from raftchaos.proxy.protocols.base import ProtocolFilter
from raftchaos.proxy.protocols.http2.filter import Http2Filter
from raftchaos.proxy.protocols.kafka.filter import KafkaFilter
from raftchaos.proxy.protocols.mongodb import codec as mongodb_codec
from raftchaos.proxy.protocols.mongodb.filter import MongoDbFilter
from raftchaos.proxy.protocols.mysql.filter import MySqlFilter
from raftchaos.proxy.protocols.postgres.filter import PostgresFilter
from raftchaos.proxy.protocols.redis.codec import starts_with_inline_command
from raftchaos.proxy.protocols.redis.filter import RedisFilter
from raftchaos.proxy.protocols.smtp import GREETING as SMTP_GREETING
from raftchaos.proxy.protocols.smtp import SmtpFilter
from raftchaos.proxy.results.coverage import NOT_HTTP_COUNTER, OTHER_PROTOCOL_COUNTERS, MissCause
from raftchaos.proxy.toxics.pipeline import Pipeline
from raftchaos.proxy.wire.http2 import PREFACE, may_be_server_preface

_TLS_HANDSHAKE_PREFIX = b"\x16\x03"  # The start of a handshake record in any TLS version.
_HTTP2_PREFACE_PREFIX = b"PRI * HTTP/2"
_REDIS_COMMAND = re.compile(rb"\*\d{0,7}(\r\n\$|\r?\n?\Z)")
"""The start of a RESP array of bulk strings, which is how clients send commands."""
_POSTGRESQL_STARTUP = re.compile(rb"\x00\x00[\x00-\x27].(\x00\x03\x00[\x00-\x02]|\x04\xd2\x16[\x2e-\x30])", re.DOTALL)
"""A StartupMessage of protocol 3.0 to 3.2, a CancelRequest, an SSLRequest or a GSSENCRequest."""
_KAFKA_REQUEST = re.compile(rb"\0...\0(\x12\0[\0-\x0f]|[\0-\x5f]\0[\0-\x1f]\0...\0[^\0][ -~])", re.DOTALL)
"""An ApiVersions request, which nearly all clients send first, or another request header with a client ID."""
_MYSQL_HANDSHAKE = re.compile(rb"..\x00\x00\x0a[\x20-\x7e]{3,60}\x00", re.DOTALL)
"""The server's initial handshake packet: protocol version 10, followed by the server's version string."""

_SIGNATURES: Final[tuple[tuple[str, int, re.Pattern[bytes], Callable[[Pipeline], ProtocolFilter]], ...]] = (
    ("amqp", UPSTREAM, re.compile(re.escape(AMQP_HEADER)), AmqpFilter),
    ("redis", UPSTREAM, _REDIS_COMMAND, RedisFilter),
    ("kafka", UPSTREAM, _KAFKA_REQUEST, KafkaFilter),
    ("postgresql", UPSTREAM, _POSTGRESQL_STARTUP, PostgresFilter),
    ("mysql", DOWNSTREAM, _MYSQL_HANDSHAKE, MySqlFilter),
    ("smtp", DOWNSTREAM, SMTP_GREETING, SmtpFilter),
)
"""The signatures of databases, brokers and mail servers.

Each consists of the name of the protocol, the direction of the first message, a pattern for that message, and the
filter class.
"""


def detect_protocol(
    direction: int, data: bytes, client_prefix: bytes, pipeline: Pipeline, stats: ProxyCounters
) -> tuple[str, ProtocolFilter | None]:
    """Identify the protocol of a new connection, and create its filter.

    Args:
        data: The first bytes that are not HTTP/1.1.
        client_prefix: The bytes that the client sent before `data`.

    Returns:
        The name of the skip counter, and the protocol's filter. The filter is None if the connection is opaque.
    """
    # MongoDB comes first, because its messages begin with their size, which may look like the start of anything else.
    if direction == UPSTREAM and mongodb_codec.FIRST_REQUEST.match(data):
        stats.protocol = "mongodb"
        return OTHER_PROTOCOL_COUNTERS["mongodb"], MongoDbFilter(pipeline, stats.on_servers_announced)
    if direction == UPSTREAM and data.startswith(_TLS_HANDSHAKE_PREFIX):
        stats.end_to_end_tls += 1
        stats.protocol = "tls"
        return MissCause.TLS, None
    if direction == UPSTREAM:
        is_http2 = data.startswith(_HTTP2_PREFACE_PREFIX)
    else:
        # The server's SETTINGS frame may arrive before the client's preface is complete.
        is_http2 = may_be_server_preface(data) and PREFACE.startswith(client_prefix)
    if is_http2:
        stats.current_second.record_upgrade("http2")
        stats.protocol = "http2"
        return MissCause.HTTP2, Http2Filter(pipeline, stats)
    if direction == UPSTREAM or not client_prefix:
        for protocol, first_direction, signature, make_filter in _SIGNATURES:
            if first_direction == direction and signature.match(data):
                stats.protocol = protocol
                return OTHER_PROTOCOL_COUNTERS[protocol], make_filter(pipeline)
    if direction == UPSTREAM and starts_with_inline_command(data):
        stats.protocol = "redis"
        return OTHER_PROTOCOL_COUNTERS["redis"], RedisFilter(pipeline)
    return NOT_HTTP_COUNTER, None
