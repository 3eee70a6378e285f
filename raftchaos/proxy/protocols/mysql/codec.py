"""Incremental parsers and encoders for the client/server protocol of MySQL and MariaDB.

The format of a packet depends on the *capabilities* that both sides announce in the handshake. See
https://dev.mysql.com/doc/dev/mysql-server/latest/PAGE_PROTOCOL.html and
https://mariadb.com/kb/en/clientserver-protocol/.
"""

from collections.abc import Iterator
from enum import Enum, auto
from typing import Final, NamedTuple

from raftchaos.proxy.protocols.request_response import ProtocolError, RequestFragment
from raftchaos.proxy.results.calls import DatabaseLogin
from raftchaos.proxy.results.coverage import MissCause

MAX_PARSED_BYTES: Final = 4 * 1024  # Only the start of a packet is read.
HEADER_BYTES: Final = 4  # Three bytes of length, and the sequence ID.
_SEQUENCE_IDS: Final = 256  # After this many packets of one command or response, the sequence ID starts at 0 again.
_MAX_PAYLOAD_BYTES: Final = 0xFFFFFF  # The next packet continues a packet of this size.
_USER_OFFSET: Final = 32  # The fields of fixed size come first in the handshake response.
_MAX_NAME_BYTES: Final = 512

# Capabilities. Those of MariaDB alone are the bits from 32.
_CLIENT_MYSQL: Final = 1
_CLIENT_CONNECT_WITH_DB: Final = 1 << 3
_CLIENT_COMPRESSION: Final = 1 << 5 | 1 << 26  # zlib and Zstandard
_CLIENT_PROTOCOL_41: Final = 1 << 9
_CLIENT_SSL: Final = 1 << 11
_CLIENT_DEPRECATE_EOF: Final = 1 << 24
CLIENT_QUERY_ATTRIBUTES: Final = 1 << 27
_UNKNOWN_CAPABILITIES: Final = 1 << 29 | -1 << 38
"""CLIENT_CAPABILITY_EXTENSION, and all that MariaDB adds after MARIADB_CLIENT_BULK_UNIT_RESULTS."""

COM_QUERY: Final = b"\x03"
COM_STMT_PREPARE: Final = b"\x16"
COM_STMT_CLOSE: Final = b"\x19"
EXECUTE_COMMANDS: Final = (b"\x17", b"\xfa")  # COM_STMT_EXECUTE, and MariaDB's COM_STMT_BULK_EXECUTE

# The first byte of a response's payload
OK: Final = b"\0"
ERR: Final = b"\xff"
EOF: Final = b"\xfe"
_LOCAL_INFILE: Final = b"\xfb"
_PROGRESS_REPORT: Final = b"\xff\xff\xff"  # MariaDB sends it as an ERR packet, which does not end the response.
DEADLOCK: Final = ERR + (1213).to_bytes(2, "little")
"""The start of the error with which the server rolls back a whole transaction."""

STATUS_IN_TRANSACTION: Final = 0x1
STATUS_AUTOCOMMIT: Final = 0x2
STATUS_MORE_RESULTS: Final = 0x8
_STATUS_CURSOR_EXISTS: Final = 0x40
STATUS_READ_ONLY_TRANSACTION: Final = 0x2000

_INTEGER_BYTES_BY_PREFIX: Final = {0xFC: 2, 0xFD: 3, 0xFE: 8}
VALUE_BYTES_BY_TYPE: Final = {1: 1, 2: 2, 3: 4, 4: 4, 5: 8, 6: 0, 8: 8, 9: 4, 13: 2}
"""The sizes of numbers and NULL in the binary protocol. Values of all other types begin with their length."""


class Packet(NamedTuple):
    """The start of a packet."""

    sequence_id: int
    """The sequence ID, which is 0 only for the first packet of a command. If it has wrapped around, it is 256."""
    payload: bytes


class PacketReader:
    """Splits a byte stream into packet fragments. A packet that continues a longer one has no `Packet` of its own."""

    __slots__ = ("_is_continued", "buffer", "is_wrapping_around", "max_parsed_bytes", "remaining_bytes")

    def __init__(self) -> None:
        self._is_continued = False
        self.buffer = b""
        self.max_parsed_bytes = MAX_PARSED_BYTES
        """How much of a payload `feed` waits for and returns."""
        self.is_wrapping_around = False
        """Whether a next packet with the sequence ID 0 continues an upload, and is not a command."""
        self.remaining_bytes = 0
        """The number of bytes of the current packet that have not been yielded yet."""

    def feed(self, data: bytes) -> Iterator[RequestFragment]:
        """Yield the fragments that `data` completes."""
        data = self.buffer + data
        self.buffer = b""
        offset = 0
        while offset < len(data):
            start = offset
            packet = None
            if not self.remaining_bytes:
                payload_size = int.from_bytes(data[offset : offset + 3], "little")
                parsed_end = offset + HEADER_BYTES + min(payload_size, self.max_parsed_bytes)
                if len(data) < parsed_end:
                    break
                sequence_id = data[offset + 3] or (_SEQUENCE_IDS if self.is_wrapping_around else 0)
                if not self._is_continued:
                    packet = Packet(sequence_id, data[offset + HEADER_BYTES : parsed_end])
                # An empty packet ends the file of LOAD DATA LOCAL.
                self.is_wrapping_around = sequence_id == _SEQUENCE_IDS - 1 and payload_size > 0
                self._is_continued = payload_size == _MAX_PAYLOAD_BYTES
                self.remaining_bytes = HEADER_BYTES + payload_size
            consumed_bytes = min(self.remaining_bytes, len(data) - offset)
            self.remaining_bytes -= consumed_bytes
            offset += consumed_bytes
            yield RequestFragment(data[start:offset], packet)
        self.buffer = data[offset:]


class ResponseFinder:
    """Finds the first packet of each response by its sequence ID. It must be created between two responses."""

    __slots__ = ("_next_sequence_id", "_reader")

    def __init__(self) -> None:
        self._reader = PacketReader()
        self._next_sequence_id: int | None = None  # The ID of a packet that would continue the current response.

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Yield the start of the payload of each packet that begins a response."""
        for fragment in self._reader.feed(data):
            if (packet := fragment.request) is None:
                continue
            sequence_id = packet.sequence_id % _SEQUENCE_IDS
            if sequence_id != self._next_sequence_id:
                yield packet.payload
            # A response that ends just after its IDs have wrapped around is followed by the ID 1 in any case.
            ends_at_zero = sequence_id == 0 and packet.payload[:1] in (EOF, ERR)
            self._next_sequence_id = None if ends_at_zero else (sequence_id + 1) % _SEQUENCE_IDS


def negotiate_capabilities(greeting: bytes, handshake_response: bytes) -> int:
    """Return the capabilities that both sides have, given the payloads of their first packets.

    Raises:
        ProtocolError: The rest of the connection is encrypted, compressed, or in an unknown format.
    """
    fields = greeting.partition(b"\0")[2]  # The fields after the server's version.
    server = int.from_bytes(fields[13:15] + fields[18:20], "little")
    client = int.from_bytes(handshake_response[:4], "little")
    if client & _CLIENT_SSL:
        raise ProtocolError(MissCause.TLS)
    if not (server | client) & _CLIENT_MYSQL:
        server |= int.from_bytes(fields[27:31], "little") << 32
        client |= int.from_bytes(handshake_response[28:32], "little") << 32
    capabilities = server & client
    if capabilities & _CLIENT_COMPRESSION:
        raise ProtocolError(MissCause.COMPRESSION)
    if capabilities & _UNKNOWN_CAPABILITIES or not capabilities & _CLIENT_PROTOCOL_41:
        raise ProtocolError
    return capabilities


def read_login(handshake_response: bytes, capabilities: int) -> DatabaseLogin | None:
    """Return the user and the database of a client's first packet, or None if that is malformed or cut off."""
    user, _, rest = handshake_response[_USER_OFFSET:].partition(b"\0")
    if not user or not rest:
        return None
    database = b""
    if capabilities & _CLIENT_CONNECT_WITH_DB:
        # The proof of the password lies in between. Without TLS it is a hash, whose length takes a single byte.
        database, terminator, _ = rest[1 + rest[0] :].partition(b"\0")
        if not terminator or rest[0] >= min(_INTEGER_BYTES_BY_PREFIX):
            return None
    user_name, database_name = (name[:_MAX_NAME_BYTES].decode(errors="replace") for name in (user, database))
    return DatabaseLogin(user_name, database_name or None)


def query_text(payload: bytes, capabilities: int) -> bytes:
    """Return the start of the SQL text of a COM_QUERY, or b"" if its attributes fill the parsed part."""
    if not capabilities & CLIENT_QUERY_ATTRIBUTES:
        return payload[1:]
    count, offset = read_integer(payload, 1)
    _, offset = read_integer(payload, offset)  # The number of parameter sets, which is always 1.
    if count > len(payload):
        return b""
    if count:
        bitmap_end = offset + (count + 7) // 8
        null_bitmap = int.from_bytes(payload[offset:bitmap_end], "little")
        offset = bitmap_end + 1  # A flag says that types follow, which they always do.
        types = []
        for _ in range(count):
            types.append(int.from_bytes(payload[offset : offset + 1]))
            name_size, offset = read_integer(payload, offset + 2)
            offset += name_size
        for index, value_type in enumerate(types):
            if not null_bitmap >> index & 1:
                size = VALUE_BYTES_BY_TYPE.get(value_type)
                if size is None:
                    size, offset = read_integer(payload, offset)
                offset += size
    return payload[offset:]


def read_integer(payload: bytes, offset: int) -> tuple[int, int]:
    """Return a length-encoded integer and the offset after it. Missing bytes count as 0."""
    prefix = payload[offset] if offset < len(payload) else 0
    size = _INTEGER_BYTES_BY_PREFIX.get(prefix, 0)
    end = offset + 1 + size
    return (int.from_bytes(payload[offset + 1 : end], "little") if size else prefix), end


def ok_status(payload: bytes) -> int | None:
    """Return the status flags of an OK packet, or None if it is too short."""
    _, offset = read_integer(payload, 1)  # The number of affected rows.
    _, offset = read_integer(payload, offset)  # The last insert ID.
    return int.from_bytes(payload[offset : offset + 2], "little") if offset < len(payload) else None


class ResponseFormat(Enum):
    """The packets that a response consists of, unless an ERR packet ends it."""

    SINGLE_PACKET = auto()
    LOGIN = auto()
    RESULTS = auto()
    ROWS = auto()
    PREPARED_STATEMENT = auto()


_FORMAT_BY_COMMAND: Final = {
    **dict.fromkeys((b"\x01", b"\x18", COM_STMT_CLOSE)),  # COM_QUIT and COM_STMT_SEND_LONG_DATA
    **dict.fromkeys((COM_QUERY, *EXECUTE_COMMANDS, b"\x0a"), ResponseFormat.RESULTS),  # COM_PROCESS_INFO
    # COM_FIELD_LIST, COM_STMT_FETCH, COM_BINLOG_DUMP and COM_BINLOG_DUMP_GTID
    **dict.fromkeys((b"\x04", b"\x1c", b"\x12", b"\x1e"), ResponseFormat.ROWS),
    b"\x11": ResponseFormat.LOGIN,  # COM_CHANGE_USER
    COM_STMT_PREPARE: ResponseFormat.PREPARED_STATEMENT,
}


def response_format(command: bytes) -> ResponseFormat | None:
    """Return the format of the response to a command, given its first byte, or None if there is no response."""
    return _FORMAT_BY_COMMAND.get(command, ResponseFormat.SINGLE_PACKET)


class ResponseParser:
    """Finds the end of one response."""

    __slots__ = ("_remaining_eofs", "_remaining_packets", "_sends_eof", "format", "status")

    def __init__(self, expected_format: ResponseFormat, capabilities: int) -> None:
        self.format = expected_format
        self.status: int | None = None
        """The latest status flags in the response."""
        self._sends_eof = not capabilities & _CLIENT_DEPRECATE_EOF  # Whether EOF follows column definitions.
        self._remaining_eofs = 1 if expected_format is ResponseFormat.ROWS else 0
        self._remaining_packets = 0

    @property
    def is_within_rows(self) -> bool:
        """Whether a result set has begun, and has not ended."""
        return self._remaining_eofs > 0

    def is_last(self, payload: bytes) -> bool:
        """Consume the start of the next packet, and return whether it ends the response."""
        kind = payload[:1]
        if kind == ERR:
            return not payload.startswith(_PROGRESS_REPORT)
        if self.format is ResponseFormat.SINGLE_PACKET:
            return True
        if self.format is ResponseFormat.LOGIN:
            return kind == OK
        if self.format is ResponseFormat.PREPARED_STATEMENT:
            if self._remaining_packets:
                self._remaining_packets -= 1
            else:  # The first packet has the numbers of columns and parameters, whose definitions follow.
                counts = (int.from_bytes(payload[5:7], "little"), int.from_bytes(payload[7:9], "little"))
                self._remaining_packets = sum(count + self._sends_eof for count in counts if count)
            return not self._remaining_packets
        if self._remaining_eofs:
            if kind != EOF or len(payload) == MAX_PARSED_BYTES:  # A huge row begins with the same byte as EOF.
                return False
            self.status = int.from_bytes(payload[3:5], "little") if self._sends_eof else ok_status(payload)
            self._remaining_eofs -= 1
            if self._remaining_eofs and not (self.status or 0) & _STATUS_CURSOR_EXISTS:
                return False
        elif kind == OK:
            self.status = ok_status(payload)
        else:
            self._remaining_eofs = 0 if kind == _LOCAL_INFILE else 1 + self._sends_eof
            return False
        return not (self.status or 0) & STATUS_MORE_RESULTS


def encode_packet(sequence_id: int, payload: bytes) -> bytes:
    """Return a packet whose payload is shorter than 16 MiB."""
    return len(payload).to_bytes(3, "little") + bytes([sequence_id % _SEQUENCE_IDS]) + payload


def encode_query(sql: bytes, capabilities: int) -> bytes:
    """Return a COM_QUERY packet without attributes."""
    attributes = b"\0\1" if capabilities & CLIENT_QUERY_ATTRIBUTES else b""
    return encode_packet(0, COM_QUERY + attributes + sql)


def error_payload(error_code: int, sql_state: str, message: str) -> bytes:
    """Return the payload of an ERR packet."""
    return ERR + error_code.to_bytes(2, "little") + f"#{sql_state}{message}".encode()


def read_only_error(*, is_mariadb: bool) -> bytes:
    """Return the payload with which a replica refuses a write."""
    product = "MariaDB" if is_mariadb else "MySQL"
    message = f"The {product} server is running with the --read-only option so it cannot execute this statement"
    return error_payload(1290, "HY000", message)
