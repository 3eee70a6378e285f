"""The memory of each protocol parser does not grow with the size of a message, whether it is valid or not.

Each stream is fed to an engine in two equal halves. Buffers and caches may fill during the first half, so the test
compares the peaks of both halves.
"""

import random
import tracemalloc
from collections.abc import Callable, Sequence
from typing import NamedTuple

import pytest
from pamqp.body import ContentBody
from pamqp.commands import Basic
from pamqp.header import ContentHeader

from raftchaos.common import limits
from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM, Pause, Resume
from raftchaos.proxy.engine.engine import Engine
from raftchaos.proxy.measurement.counters import ProxyCounters
from raftchaos.proxy.toxics.delay_queue import BufferBudget
from raftchaos.proxy.wire import http2
from tests.support.protocols import amqp_wire, kafka_wire, mongodb_wire
from tests.support.protocols.mysql_wire import MYSQL_GREETING, mysql_packet
from tests.support.protocols.postgresql_wire import READY_FOR_QUERY, STARTUP_MESSAGE, postgresql_message
from tests.support.protocols.redis_wire import redis_command
from tests.support.proxy.engine_driver import fault

KIB = 1024
READ_BYTES = 32 * KIB
READS_PER_HALF = 160  # 5 MiB, which is more than the largest message that a parser may buffer.
HUGE = 2 * READS_PER_HALF * READ_BYTES
MAX_GROWTH_BYTES = 256 * KIB
MAX_PEAK_BYTES = 10 * 1024 * KIB
FILLER = b"x" * READ_BYTES
# Redis takes each line for a command, so few line breaks keep the test fast.
NOISE = random.Random(1).randbytes(READ_BYTES).replace(b"\n", b"") + b"\n"
EXCHANGES_PER_READ = 4  # With this many, the first half fills the caches of statement names.
LONG_NAME = FILLER[: READ_BYTES // EXCHANGES_PER_READ]

Reads = Sequence[tuple[int, bytes]]


class Stream(NamedTuple):
    """The reads with which a stream starts, and a function that returns the further reads by their number."""

    start: Reads
    reads: Callable[[int], Reads]


class Protocol(NamedTuple):
    """A protocol's fault, the reads that open a connection, and the streams that may follow."""

    fault: str
    opening: Reads
    streams: dict[str, Stream]
    max_peak_bytes: int = MAX_PEAK_BYTES


def repeated(direction: int, start: bytes, data: bytes = FILLER, *, after: bytes = b"") -> Stream:
    """Return a stream of `start` and then `data` again and again. `after` is a request that the client sends first."""
    return Stream([(UPSTREAM, after), (direction, start)], lambda number: [(direction, data)])


def exchanges(request: Callable[[bytes], bytes], response: bytes) -> Stream:
    """Return a stream of requests, each with another long name, and their responses."""

    def reads(number: int) -> Reads:
        names = [b"n%d_%d" % (number, index) + LONG_NAME for index in range(EXCHANGES_PER_READ)]
        return [read for name in names for read in ((UPSTREAM, request(name)), (DOWNSTREAM, response))]

    return Stream([], reads)


GET = b"GET / HTTP/1.1\r\n\r\n"
NO_CONTENT = b"HTTP/1.1 204 No Content\r\n\r\n"
CHUNKED = b"Transfer-Encoding: chunked\r\n\r\n"
CHUNK = b"%x\r\n%s\r\n" % (READ_BYTES, FILLER)
UPGRADE = b"Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
SETTINGS = http2.encode_frame(http2.SETTINGS, 0, 0, b"")
END_HEADERS = 0x4
# The fields are entries of HPACK's static table, and a literal path.
HTTP2_REQUEST = http2.encode_frame(http2.HEADERS, END_HEADERS, 1, b"\x83\x86\x04\x04/a/b")
HTTP2_RESPONSE = http2.encode_frame(http2.HEADERS, END_HEADERS, 1, b"\x88")
HTTP2_DATA = http2.encode_frame(http2.DATA, 0, 1, FILLER[: READ_BYTES // 2]) * 2
POSTGRESQL_SELECT = postgresql_message(b"Q", b"select 1\0")
MYSQL_OK = b"\0\0\0\2\0\0\0"
MYSQL_SELECT = mysql_packet(0, b"\3select 1")
KAFKA_FETCH = kafka_wire.request("Fetch", 12, 2)
MONGODB_INSERT = mongodb_wire.message({"insert": "carts", "$db": "shop"})
MONGODB_FIND = mongodb_wire.message({"find": "carts", "$db": "shop"})
AMQP_BODY = amqp_wire.encode(ContentBody(FILLER))

PROTOCOLS = {
    "http1": Protocol(
        "http_error",
        [],
        {
            "request body": repeated(UPSTREAM, b"PUT / HTTP/1.1\r\nContent-Length: %d\r\n\r\n" % HUGE),
            "chunked request": repeated(UPSTREAM, b"PUT / HTTP/1.1\r\n" + CHUNKED, CHUNK),
            "request head": repeated(UPSTREAM, b"GET / HTTP/1.1\r\nCookie: "),
            "unanswered long paths": exchanges(lambda name: b"GET /%s HTTP/1.1\r\n\r\n" % name, b""),
        },
    ),
    "http1 responses": Protocol(
        "http_modify",
        [],
        {
            "body": repeated(DOWNSTREAM, b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % HUGE, after=GET),
            "chunked body": repeated(DOWNSTREAM, b"HTTP/1.1 200 OK\r\n" + CHUNKED, CHUNK, after=GET),
            "head": repeated(DOWNSTREAM, b"HTTP/1.1 200 OK\r\nSet-Cookie: ", after=GET),
            "answered long paths": exchanges(lambda name: b"GET /%s HTTP/1.1\r\n\r\n" % name, NO_CONTENT),
        },
    ),
    "http2": Protocol(
        "grpc",
        [(UPSTREAM, http2.PREFACE + SETTINGS), (DOWNSTREAM, SETTINGS)],
        {
            "request": repeated(UPSTREAM, HTTP2_REQUEST, HTTP2_DATA),
            "response": repeated(DOWNSTREAM, HTTP2_RESPONSE, HTTP2_DATA, after=HTTP2_REQUEST),
            "frame": repeated(UPSTREAM, HTTP2_REQUEST + HUGE.to_bytes(3) + b"\0\0\0\0\0\1"),
        },
    ),
    "websocket": Protocol(
        "websocket",
        [(UPSTREAM, GET[:-2] + UPGRADE), (DOWNSTREAM, b"HTTP/1.1 101 Switching Protocols\r\n" + UPGRADE)],
        {
            "client frame": repeated(UPSTREAM, b"\x82\xff" + HUGE.to_bytes(8) + bytes(4)),
            "server frame": repeated(DOWNSTREAM, b"\x82\x7f" + HUGE.to_bytes(8)),
            "fragments": repeated(DOWNSTREAM, b"\2\0", b"\0\x7e" + READ_BYTES.to_bytes(2) + FILLER),
        },
    ),
    "redis": Protocol(
        "redis_error",
        [(UPSTREAM, redis_command("PING")), (DOWNSTREAM, b"+PONG\r\n")],
        {
            "value": repeated(UPSTREAM, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n" % HUGE),
            "key": repeated(UPSTREAM, b"*2\r\n$3\r\nGET\r\n$%d\r\n" % HUGE),
            "line": repeated(UPSTREAM, b"GET "),
            "reply": repeated(DOWNSTREAM, b"$%d\r\n" % HUGE, after=redis_command("GET", "k")),
            "state reply": repeated(DOWNSTREAM, b"$%d\r\n" % HUGE, after=redis_command("INFO")),
            "reply line": repeated(DOWNSTREAM, b"+", after=redis_command("GET", "k")),
            "long keys": exchanges(lambda name: redis_command("GET", name.decode()), b"$-1\r\n"),
        },
    ),
    "postgresql": Protocol(
        "postgresql_error",
        [(UPSTREAM, STARTUP_MESSAGE), (DOWNSTREAM, postgresql_message(b"R", bytes(4)) + READY_FOR_QUERY)],
        {
            "query": repeated(UPSTREAM, b"Q" + HUGE.to_bytes(4) + b"insert into t values ('"),
            "row": repeated(DOWNSTREAM, b"D" + HUGE.to_bytes(4), after=POSTGRESQL_SELECT),
            "error": repeated(DOWNSTREAM, b"E" + HUGE.to_bytes(4), after=POSTGRESQL_SELECT),
            "long queries": exchanges(lambda name: postgresql_message(b"Q", b"select %s\0" % name), READY_FOR_QUERY),
        },
    ),
    "mysql": Protocol(
        "mysql_error",
        [
            (DOWNSTREAM, mysql_packet(0, MYSQL_GREETING)),
            (UPSTREAM, mysql_packet(1, (0x200).to_bytes(4, "little") + bytes(28) + b"shop\0\0")),
            (DOWNSTREAM, mysql_packet(2, MYSQL_OK)),
        ],
        {
            "query": repeated(UPSTREAM, HUGE.to_bytes(3, "little") + b"\0\3insert into t values ('"),
            "reply": repeated(DOWNSTREAM, HUGE.to_bytes(3, "little") + b"\1", after=MYSQL_SELECT),
            # The server also answers the statements, three at most, that the read-only fault adds before a query.
            "long queries": exchanges(lambda name: mysql_packet(0, b"\3select " + name), 4 * mysql_packet(1, MYSQL_OK)),
        },
    ),
    "kafka": Protocol(
        "kafka_error",
        [(UPSTREAM, kafka_wire.request("Metadata", 9)), (DOWNSTREAM, kafka_wire.answer("Metadata", 9))],
        {
            "request": repeated(UPSTREAM, HUGE.to_bytes(4) + kafka_wire.request("Produce", 9, 2)[4:]),
            "response": repeated(DOWNSTREAM, HUGE.to_bytes(4) + (2).to_bytes(4), after=KAFKA_FETCH),
        },
    ),
    "mongodb": Protocol(
        "mongodb_error",
        [(UPSTREAM, mongodb_wire.message({"ping": 1, "$db": "admin"})), (DOWNSTREAM, mongodb_wire.reply({"ok": 1.0}))],
        {
            "command": repeated(UPSTREAM, HUGE.to_bytes(4, "little") + MONGODB_INSERT[4:]),
            "reply": repeated(DOWNSTREAM, HUGE.to_bytes(4, "little") + mongodb_wire.reply({})[4:], after=MONGODB_FIND),
        },
        # Under a fault, the start of a message is buffered, and parsing it briefly takes four more copies.
        max_peak_bytes=6 * limits.MAX_REWRITE_BYTES,
    ),
    "amqp": Protocol(
        "amqp_error",
        amqp_wire.opening(),
        {
            "publish": repeated(UPSTREAM, amqp_wire.encode(Basic.Publish(), ContentHeader(body_size=HUGE)), AMQP_BODY),
            "delivery": repeated(
                DOWNSTREAM,
                amqp_wire.encode(
                    Basic.Deliver("worker", 1, exchange="", routing_key=""), ContentHeader(body_size=HUGE)
                ),
                AMQP_BODY,
            ),
            "frame": repeated(UPSTREAM, b"\1\0\1" + HUGE.to_bytes(4)),
        },
    ),
    "smtp": Protocol(
        "lose_reply",
        [(DOWNSTREAM, b"220 mail\r\n"), (UPSTREAM, b"EHLO shop\r\n"), (DOWNSTREAM, b"250 mail\r\n")],
        {
            "message": repeated(DOWNSTREAM, b"354 go on\r\n", after=b"DATA\r\n")._replace(
                reads=lambda number: [(UPSTREAM, FILLER)]
            ),
            "chunk": repeated(UPSTREAM, b"BDAT %d\r\n" % HUGE),
            "line": repeated(UPSTREAM, b"MAIL FROM:"),
            "unanswered": repeated(UPSTREAM, b"", b"RCPT TO:<a@example.org>\r\n" * 100),
        },
    ),
}
MALFORMED = {"client noise": repeated(UPSTREAM, b"", NOISE), "server noise": repeated(DOWNSTREAM, b"", NOISE)}
SLOW_CASES = {("mysql", "long queries"), ("http1", "unanswered long paths"), ("http1 responses", "answered long paths")}
"""These take half of this module's time. `make test` keeps the long names of PostgreSQL and Redis."""
CASES = [
    pytest.param(name, stream, marks=[pytest.mark.simulation] if (name, stream) in SLOW_CASES else [])
    for name, protocol in PROTOCOLS.items()
    for stream in (*protocol.streams, *MALFORMED)
]


class Connection:
    """An engine whose output is discarded. Unlike `EngineDriver`, it keeps nothing, and it respects backpressure."""

    def __init__(self, fault_type: str | None) -> None:
        self.stats = ProxyCounters()
        self._engine = Engine(self.stats, BufferBudget())
        self._engine.on_open([fault(fault_type)] if fault_type else [], 1.0)
        self._is_paused = [False, False]

    def receive(self, reads: Reads) -> None:
        for direction, data in reads:
            if not data or self._is_paused[direction] or self._engine.is_ended:
                continue
            # A parser that keeps a reference to the data must be charged for it, so each read is a new object.
            own_data = bytes(memoryview(data))
            if self._engine.is_passive:
                self._engine.track(direction, own_data, 1.0)
                continue
            for command in self._engine.on_data(direction, own_data, 1.0):
                if isinstance(command, Pause | Resume):
                    self._is_paused[command.direction] = isinstance(command, Pause)


@pytest.mark.parametrize("has_fault", [False, True], ids=["no fault", "fault"])
@pytest.mark.parametrize(("name", "stream_name"), CASES)
def test_memory_does_not_grow_with_the_input(name: str, stream_name: str, has_fault: bool) -> None:
    protocol = PROTOCOLS[name]
    stream = (protocol.streams | MALFORMED)[stream_name]
    connection = Connection(protocol.fault if has_fault else None)
    connection.receive(protocol.opening)
    if not name.startswith("http1"):
        assert name == connection.stats.protocol or name in connection.stats.current_second.upgrades
    peaks = []
    tracemalloc.start()
    try:
        connection.receive(stream.start)
        for half in range(2):
            for number in range(READS_PER_HALF):
                connection.receive(stream.reads(half * READS_PER_HALF + number))
            _, peak = tracemalloc.get_traced_memory()
            peaks.append(peak)
    finally:
        tracemalloc.stop()
    assert peaks[1] - peaks[0] < MAX_GROWTH_BYTES
    assert peaks[1] < protocol.max_peak_bytes
