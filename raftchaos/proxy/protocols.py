"""Recognises the protocol of a connection that does not speak HTTP/1.1, by its first bytes.

Each protocol that faults understand is a layer (`Followed`), which takes over the connection at that moment.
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

_TLS = b"\x16\x03"  # a handshake record of any version
_HTTP2 = b"PRI * HTTP/2"
_REDIS = re.compile(rb"\*\d{0,7}(\r\n\$|\r?\n?\Z)")  # a command begins with how many words it has
_POSTGRESQL = re.compile(rb"\x00\x00[\x00-\x27].(\x00\x03\x00[\x00-\x02]|\x04\xd2\x16[\x2f\x30])", re.DOTALL)
"""A session begins with its length and version, or asks for encryption before."""
_KAFKA = re.compile(rb"\0...\0(\x12\0[\0-\x0f]|[\0-\x5f]\0[\0-\x1f]\0...\0[^\0][ -~])", re.DOTALL)
"""Its length, and a question for versions, as nearly all clients begin; or another head with the client's name."""
_MYSQL = re.compile(rb"..\x00\x00\x0a[\x20-\x7e]{3,60}\x00", re.DOTALL)  # the server greets, with its version

_SPOKEN: Final[tuple[tuple[str, int, re.Pattern[bytes], Callable[[Pipes], Followed]], ...]] = (
    ("skipped_redis", UPSTREAM, _REDIS, Redis),
    ("skipped_kafka", UPSTREAM, _KAFKA, Kafka),
    ("skipped_postgresql", UPSTREAM, _POSTGRESQL, PostgreSql),
    ("skipped_mysql", DOWNSTREAM, _MYSQL, MySql),
)
"""Databases and brokers: the name of the count, which direction begins and with what, and the layer."""


def recognise(direction: int, data: bytes, held: bytes, pipes: Pipes, stats: Stats) -> tuple[str, Followed | None]:
    """The name of the count that says what a new connection speaks, and the layer for it; None: plain bytes.

    `data` is the first that is not HTTP/1.1, `held` what the client has sent before it.
    """
    if direction == UPSTREAM and data.startswith(_TLS):
        stats.tls += 1
        return TLS, None
    # the SETTINGS of a service may arrive before the client's preface
    if data.startswith(_HTTP2) if direction == UPSTREAM else speaks_http2(data) and PREFACE.startswith(held):
        stats.counts.upgrade("http2")
        return "skipped_http2", Http2(pipes, stats)
    if direction == UPSTREAM or not held:
        for kind, begins, greeting, layer in _SPOKEN:
            if begins == direction and greeting.match(data):
                return kind, layer(pipes)
    return UNKNOWN, None
