"""Protocol detection: identify a connection that does not speak HTTP/1.1 by its first bytes.

If the protocol has a `ProtocolFilter`, that filter parses the connection from then on. Any other connection is relayed
as opaque bytes.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.followed import Followed
from raftchaos.proxy.http2 import PREFACE, speaks_http2
from raftchaos.proxy.kafka import Kafka
from raftchaos.proxy.multiplexed import Http2
from raftchaos.proxy.mysql import MySql
from raftchaos.proxy.pipes import Pipes
from raftchaos.proxy.postgresql import PostgreSql
from raftchaos.proxy.redis import Redis
from raftchaos.proxy.stats import Stats

TLS: Final = "skipped_tls"
UNKNOWN: Final = "skipped_not_http"

_TLS = b"\x16\x03"  # The start of a handshake record in any TLS version.
_HTTP2 = b"PRI * HTTP/2"
_REDIS = re.compile(rb"\*\d{0,7}(\r\n\$|\r?\n?\Z)")
"""The start of a RESP array of bulk strings, which is how clients send commands."""
_POSTGRESQL = re.compile(rb"\x00\x00[\x00-\x27].(\x00\x03\x00[\x00-\x02]|\x04\xd2\x16[\x2f\x30])", re.DOTALL)
"""A StartupMessage of protocol 3.0 to 3.2, an SSLRequest or a GSSENCRequest."""
_KAFKA = re.compile(rb"\0...\0(\x12\0[\0-\x0f]|[\0-\x5f]\0[\0-\x1f]\0...\0[^\0][ -~])", re.DOTALL)
"""An ApiVersions request, which nearly all clients send first, or another request header with a client ID."""
_MYSQL = re.compile(rb"..\x00\x00\x0a[\x20-\x7e]{3,60}\x00", re.DOTALL)
"""The server's initial handshake packet: protocol version 10, followed by the server's version string."""

_SPOKEN: Final[tuple[tuple[str, int, re.Pattern[bytes], Callable[[Pipes], Followed]], ...]] = (
    ("skipped_redis", UPSTREAM, _REDIS, Redis),
    ("skipped_kafka", UPSTREAM, _KAFKA, Kafka),
    ("skipped_postgresql", UPSTREAM, _POSTGRESQL, PostgreSql),
    ("skipped_mysql", DOWNSTREAM, _MYSQL, MySql),
)
"""For each database or broker: its counter, the direction of its first message, that message, and its filter."""


def recognise(
    direction: int, data: bytes, client_prefix: bytes, pipes: Pipes, stats: Stats
) -> tuple[str, Followed | None]:
    """Identify the protocol of a new connection, and create its filter.

    Args:
        data: The first bytes that are not HTTP/1.1.
        client_prefix: The bytes that the client sent before `data`.

    Returns:
        The name of the counter under which HTTP faults report the connection, and the protocol's filter. The filter is
        None if the connection is opaque.
    """
    if direction == UPSTREAM and data.startswith(_TLS):
        stats.tls += 1
        return TLS, None
    if direction == UPSTREAM:
        is_http2 = data.startswith(_HTTP2)
    else:
        # The server's SETTINGS frame may arrive before the client's preface is complete.
        is_http2 = speaks_http2(data) and PREFACE.startswith(client_prefix)
    if is_http2:
        stats.counts.upgrade("http2")
        return "skipped_http2", Http2(pipes, stats)
    if direction == UPSTREAM or not client_prefix:
        for counter, first_direction, signature, make_filter in _SPOKEN:
            if first_direction == direction and signature.match(data):
                return counter, make_filter(pipes)
    return UNKNOWN, None
