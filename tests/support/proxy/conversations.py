"""A short conversation in each protocol, for tests of calls."""

from dataclasses import dataclass, replace

from pamqp.commands import Basic

from raftchaos.proxy.commands import DOWNSTREAM, UPSTREAM
from raftchaos.proxy.results.calls import CallProtocol
from raftchaos.proxy.toxics.toxic import TrafficFault
from raftchaos.proxy.wire import http2
from tests.support.protocols import amqp_wire, mongodb_wire
from tests.support.protocols.mysql_wire import CLIENT_PROTOCOL_41, MYSQL_GREETING
from tests.support.protocols.postgresql_wire import READY_FOR_QUERY, STARTUP_MESSAGE, postgresql_message
from tests.support.proxy.engine_driver import EngineDriver

HTTP_OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
INSERTED = postgresql_message(b"C", b"INSERT 0 1\0")
SYNC = postgresql_message(b"S")


def redis_command(*words: bytes) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def http_request(line: str, *headers: str, body: bytes = b"") -> bytes:
    return "\r\n".join([f"{line} HTTP/1.1", f"Content-Length: {len(body)}", *headers, "", ""]).encode() + body


def prepare(sql: bytes, name: bytes = b"") -> bytes:
    return postgresql_message(b"P", name + b"\0" + sql + b"\0\0\0")


def execute(name: bytes = b"") -> bytes:
    return postgresql_message(b"B", b"\0" + name + b"\0" + bytes(6)) + postgresql_message(b"E", bytes(5))


def mysql_packet(payload: bytes, sequence_id: int = 0) -> bytes:
    return len(payload).to_bytes(3, "little") + bytes([sequence_id]) + payload


def kafka_frame(content: bytes) -> bytes:
    return len(content).to_bytes(4) + content


def tls_record(record_type: int, content: bytes) -> bytes:
    return bytes([record_type, 3, 3]) + len(content).to_bytes(2) + content


def grpc_request(stream_id: int) -> bytes:
    fields = [(b":method", b"POST"), (b":path", b"/shop.Orders/CreateOrder"), (b"content-type", b"application/grpc")]
    return http2.encode_header_block(stream_id, fields) + http2.encode_data_frames(stream_id, bytes(5), end=True)


def grpc_reply(stream_id: int) -> bytes:
    return http2.encode_header_block(stream_id, [(b":status", b"200"), (b"grpc-status", b"0")], end=True)


@dataclass
class Conversation:
    """The opening of a connection, and then the same call three times."""

    protocol: CallProtocol
    name: str
    opening: list[tuple[int, bytes]]
    requests: list[bytes]
    replies: list[bytes]

    def connect(self, *faults: TrafficFault) -> EngineDriver:
        """Return a connection that was opened before the faults were injected."""
        driver = EngineDriver()
        for direction, data in self.opening:
            driver.data(direction, data)
        driver.set_faults(*faults)
        driver.sent = [b"", b""]
        return driver

    def call(self, driver: EngineDriver, index: int) -> None:
        """Send a request, and its reply if the request has reached the server."""
        driver.client(self.requests[index])
        if driver.over is None and driver.sent[UPSTREAM].endswith(self.requests[index]):
            driver.service(self.replies[index])


MYSQL_OK = b"\0\1\0\2\0\0\0"
CONVERSATIONS = [
    Conversation(
        CallProtocol.HTTP,
        "POST /users/*/charges",
        [(UPSTREAM, http_request("GET /")), (DOWNSTREAM, HTTP_OK)],
        [http_request("POST /users/42/charges?key=secret", body=b"secret")] * 3,
        [HTTP_OK] * 3,
    ),
    Conversation(
        CallProtocol.GRPC,
        "shop.Orders/CreateOrder",
        [(UPSTREAM, http2.PREFACE + http2.encode_frame(http2.SETTINGS, 0, 0, b""))],
        [grpc_request(stream_id) for stream_id in (1, 3, 5)],
        [grpc_reply(stream_id) for stream_id in (1, 3, 5)],
    ),
    Conversation(
        CallProtocol.AMQP,
        "basic.publish",
        amqp_wire.opening(),
        [amqp_wire.publish()] * 3,
        [amqp_wire.encode(Basic.Ack(tag)) for tag in (1, 2, 3)],
    ),
    Conversation(
        CallProtocol.REDIS,
        "INCR",
        [(UPSTREAM, redis_command(b"PING")), (DOWNSTREAM, b"+PONG\r\n")],
        [redis_command(b"incr", b"secret")] * 3,
        [b":1\r\n"] * 3,
    ),
    Conversation(
        CallProtocol.POSTGRESQL,
        "INSERT orders",
        [
            (UPSTREAM, STARTUP_MESSAGE),
            (DOWNSTREAM, postgresql_message(b"R", bytes(4)) + READY_FOR_QUERY),
            (UPSTREAM, prepare(b"insert into orders values ('secret')", b"s1") + SYNC),
            (DOWNSTREAM, postgresql_message(b"1") + READY_FOR_QUERY),
        ],
        [execute(b"s1") + SYNC] * 3,
        [postgresql_message(b"2") + INSERTED + READY_FOR_QUERY] * 3,
    ),
    Conversation(
        CallProtocol.MYSQL,
        "INSERT orders",
        [
            (DOWNSTREAM, mysql_packet(MYSQL_GREETING)),
            (UPSTREAM, mysql_packet(CLIENT_PROTOCOL_41.to_bytes(40, "little"), 1)),
            (DOWNSTREAM, mysql_packet(MYSQL_OK, 2)),
        ],
        [mysql_packet(b"\3insert into orders values ('secret')")] * 3,
        [mysql_packet(MYSQL_OK, 1)] * 3,
    ),
    Conversation(
        CallProtocol.KAFKA,
        "EndTxn",
        [(UPSTREAM, kafka_frame(b"\0\x12\0\0\0\0\0\0\0\1c")), (DOWNSTREAM, kafka_frame(bytes(10)))],
        [kafka_frame(b"\0\x1a\0\0" + number.to_bytes(4) + b"\0\1csecret") for number in (1, 2, 3)],
        [kafka_frame(number.to_bytes(4) + bytes(6)) for number in (1, 2, 3)],
    ),
    Conversation(
        CallProtocol.TCP,
        "exchange",
        [(UPSTREAM, b"\x80hello"), (DOWNSTREAM, b"\x81hello")],
        [b"\x80secret"] * 3,
        [b"\x81done"] * 3,
    ),
    Conversation(
        CallProtocol.TLS,
        "exchange",
        [(UPSTREAM, tls_record(22, b"\1" + bytes(50))), (DOWNSTREAM, tls_record(22, b"\2" + bytes(50)))],
        [tls_record(23, b"secret" * 9)] * 3,
        [tls_record(23, bytes(30))] * 3,
    ),
]
HTTP, GRPC, AMQP, REDIS, POSTGRESQL, MYSQL, KAFKA, TCP, TLS = CONVERSATIONS
SIMPLE_QUERY = replace(
    POSTGRESQL,
    requests=[postgresql_message(b"Q", b"insert into orders values (1)\0")] * 3,
    replies=[INSERTED + READY_FOR_QUERY] * 3,
)
MONGODB = Conversation(
    CallProtocol.MONGODB,
    "insert orders",
    [(UPSTREAM, mongodb_wire.message({"hello": 1})), (DOWNSTREAM, mongodb_wire.reply({"ok": 1}))],
    [mongodb_wire.message({"insert": "orders", "documents": [{}]})] * 3,
    [mongodb_wire.reply({"ok": 1, "n": 1})] * 3,
)
