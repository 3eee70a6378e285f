"""The bytes by which a TCP segment from a server shows its protocol, and the filter that looks for them.

A pool's connections are older than any watch, so most signatures describe an ordinary reply and not a handshake. A
wrong name is worse than none, so what several protocols send has no signature. POP3 and NATS also reply "+OK", and a
reply of Kafka begins with nothing but a length and a counter.
"""

from collections.abc import Iterator, Set
from enum import Enum, IntEnum, auto
from functools import cache
from itertools import batched
from typing import Final, NamedTuple

from raftchaos.faults.discovery.socket_filter import DROP, WORD_BYTES, Instruction, Opcode, block, require
from raftchaos.faults.results.inventory import WireProtocol


class Hint(Enum):
    """A segment that shows a protocol only together with another one."""

    TLS_ACCEPTED = auto()
    """The single letter with which PostgreSQL agrees to TLS."""


Sign = WireProtocol | Hint
SIGNS: Final[tuple[Sign, ...]] = (*WireProtocol, *Hint)
"""What a segment can show. The filter gives the index."""


class _Signature(NamedTuple):
    """The first and the last bytes of a payload.

    A pattern has words with spaces between them. Each is 'text', or else a byte as two hexadecimal or eight binary
    digits, of which ? matches any.
    """

    sign: Sign
    head: str = ""
    """At most 16 bytes. They are read in whole words, which the payload must fill."""
    tail: str = ""
    """At most 8 bytes."""
    is_whole: bool = False
    """Whether `tail` is all of the payload."""
    has_length_byte: bool = False
    """Whether the first byte gives the length of what follows the first word."""


_CRLF: Final = "0d 0a"
_DIGIT: Final = "3?"
_RESP_INTEGER_OR_ARRAY: Final = "001?1010"
_RESP_STRING_OR_MAP: Final = "0010010?"
_HTTP2_STREAM_0: Final = "00 00 00 00"
_SIGNATURES: Final = (
    _Signature(WireProtocol.HTTP, "'HTTP/1.'"),
    # RFC 8446, 5.1: application data, and the ServerHello.
    _Signature(WireProtocol.TLS, "17 03 03 0???????"),
    _Signature(WireProtocol.TLS, "16 03 0? ?? ?? 02 00"),
    # ReadyForQuery ends every reply. Its states are I, T and E.
    _Signature(WireProtocol.POSTGRESQL, tail="'Z' 00 00 00 05 010?????"),
    _Signature(Hint.TLS_ACCEPTED, tail="'S'", is_whole=True),
    # The greeting with its version, OK, and a result set. MariaDB adds a byte after the number of columns.
    _Signature(WireProtocol.MYSQL, f"?? 00 00 00 0a {_DIGIT}", has_length_byte=True),
    _Signature(WireProtocol.MYSQL, "?? 00 00 01 00", has_length_byte=True),
    _Signature(WireProtocol.MYSQL, "01 00 00 01 ?? ?? ?? 00 02 03 'def'"),
    _Signature(WireProtocol.MYSQL, "02 00 00 01 ?? 01 ?? ?? 00 02 03 'def'"),
    # A type, followed by a number on a line of its own.
    _Signature(WireProtocol.REDIS, f"{_RESP_INTEGER_OR_ARRAY} {_DIGIT} {_CRLF}", _CRLF),
    _Signature(WireProtocol.REDIS, f"{_RESP_INTEGER_OR_ARRAY} {_DIGIT} {_DIGIT} 0d", _CRLF),
    _Signature(WireProtocol.REDIS, f"{_RESP_STRING_OR_MAP} {_DIGIT} {_CRLF}", _CRLF),
    _Signature(WireProtocol.REDIS, f"{_RESP_STRING_OR_MAP} {_DIGIT} {_DIGIT} 0d", _CRLF),
    _Signature(WireProtocol.REDIS, f"':' {_DIGIT} {_DIGIT} {_DIGIT}", f"{_DIGIT} {_DIGIT} {_DIGIT} {_CRLF}"),
    *(_Signature(WireProtocol.REDIS, f"'$' {f'{_DIGIT} ' * count} {_CRLF}") for count in (3, 4, 5)),
    *(_Signature(WireProtocol.REDIS, tail=f"{reply} {_CRLF}", is_whole=True) for reply in ("'$-1'", "'*-1'", "'_'")),
    _Signature(WireProtocol.REDIS, tail=f"'+PONG' {_CRLF}", is_whole=True),
    # The header of OP_MSG or OP_COMPRESSED.
    _Signature(WireProtocol.MONGODB, "?? ?? ?? 00 ?? ?? ?? ?? ?? ?? ?? ?? 1101110? 07 00 00"),
    # A method with the end of a frame, and a heartbeat.
    _Signature(WireProtocol.AMQP, "01 ?? ?? 00 00 ?? ?? 00 0??????0 00", "ce"),
    _Signature(WireProtocol.AMQP, tail="08 00 00 00 00 00 00 ce", is_whole=True),
    # A frame with the short or the long descriptor of a performative, and the empty frame that is a heartbeat.
    _Signature(WireProtocol.AMQP_1_0, "00 ?? ?? ?? 02 00 ?? ?? 00 53 1?"),
    _Signature(WireProtocol.AMQP_1_0, "00 ?? ?? ?? 02 00 ?? ?? 00 80 00 00 00 00 00 00"),
    _Signature(WireProtocol.AMQP_1_0, tail="00 00 00 08 02 00 00 00", is_whole=True),
    # RFC 9113, 6: HEADERS with a common status on a client's stream, PING, and SETTINGS that begin with 1, 2 or 3.
    _Signature(WireProtocol.HTTP2, "00 0? ?? 01 0000010? 0??????? ?? ?? ???????1 10001???"),
    _Signature(WireProtocol.HTTP2, f"00 00 08 06 0000000? {_HTTP2_STREAM_0}"),
    _Signature(WireProtocol.HTTP2, f"00 00 00?????0 04 00 {_HTTP2_STREAM_0} 00 01"),
    _Signature(WireProtocol.HTTP2, f"00 00 00?????0 04 00 {_HTTP2_STREAM_0} 00 0000001?"),
)

_HTTP2_HEADER_BYTES: Final = 9
_LAST_HTTP2_FRAME_TYPE: Final = 9
_GRPC_PREFIX_BYTES: Final = 5
_MAX_HTTP2_FRAMES: Final = 5
"""In one segment, SETTINGS, WINDOW_UPDATE, PING and HEADERS may precede the first DATA."""
_HEAD_WORDS: Final = 4
_TAIL_WORDS: Final = 2
_FULL_MASK: Final = 0xFFFF_FFFF


class _Slot(IntEnum):
    """The filter's scratch memory. A load from the packet takes far more of the kernel's memory than one from here."""

    PAYLOAD_OFFSET = 0
    PAYLOAD_LENGTH = 1
    FRAME_HEADER = 2
    HEAD = 3
    TAIL = HEAD + _HEAD_WORDS


FIRST_FREE_SLOT: Final = _Slot.TAIL + _TAIL_WORDS


def protocols_shown_by(signs: Set[Sign]) -> set[WireProtocol]:
    """Return the protocols that the segments of one connection have shown."""
    protocols = {sign for sign in signs if isinstance(sign, WireProtocol)}
    if signs >= {Hint.TLS_ACCEPTED, WireProtocol.TLS}:
        protocols.add(WireProtocol.POSTGRESQL)
    return protocols


@cache
def classifier() -> tuple[Instruction, ...]:
    """Return instructions that set A to the index of a segment's sign, or drop it. X must be the payload's offset."""
    tests: list[tuple[Sign, list[Instruction]]] = [(WireProtocol.GRPC, _grpc_test())]
    tests += [(signature.sign, _signature_test(signature)) for signature in _SIGNATURES]
    alternatives = [DROP]
    for sign, test in reversed(tests):
        success = [Instruction(Opcode.LOAD_K, SIGNS.index(sign)), Instruction(Opcode.SKIP_K, len(alternatives))]
        alternatives = block([*test, *success]) + alternatives
    return (*_load_payload(), *alternatives)


def _load_payload() -> list[Instruction]:
    """Return the instructions that fill the slots, and that drop a segment without a payload."""
    program = [
        Instruction(Opcode.COPY_X_TO_A),
        Instruction(Opcode.STORE_SLOT, _Slot.PAYLOAD_OFFSET),
        Instruction(Opcode.LOAD_PACKET_LENGTH),
        Instruction(Opcode.JUMP_IF_GREATER_X, skip_if_true=1),
        DROP,
        Instruction(Opcode.SUBTRACT_X),
        Instruction(Opcode.STORE_SLOT, _Slot.PAYLOAD_LENGTH),
    ]
    for index in range(_HEAD_WORDS):
        # A word that the payload lacks gets an arbitrary value, since each test checks the length first.
        program += [
            Instruction(Opcode.LOAD_SLOT, _Slot.PAYLOAD_LENGTH),
            Instruction(Opcode.JUMP_IF_AT_LEAST_K, (index + 1) * WORD_BYTES, skip_if_false=1),
            Instruction(Opcode.LOAD_WORD_AT_X_PLUS_K, index * WORD_BYTES),
            Instruction(Opcode.STORE_SLOT, _Slot.HEAD + index),
        ]
    # The tail of a short payload begins in the TCP header.
    program += [
        Instruction(Opcode.LOAD_PACKET_LENGTH),
        Instruction(Opcode.SUBTRACT_K, _TAIL_WORDS * WORD_BYTES),
        Instruction(Opcode.COPY_A_TO_X),
    ]
    for index in range(_TAIL_WORDS):
        program += [
            Instruction(Opcode.LOAD_WORD_AT_X_PLUS_K, index * WORD_BYTES),
            Instruction(Opcode.STORE_SLOT, _Slot.TAIL + index),
        ]
    return program


def _signature_test(signature: _Signature) -> list[Instruction]:
    """Return the instructions that leave their block if the payload lacks a signature."""
    head = _to_bits(signature.head)
    tail = _to_bits(signature.tail)
    head += "?" * (-len(head) % 32)
    length_comparison = Opcode.JUMP_IF_EQUAL_K if signature.is_whole else Opcode.JUMP_IF_AT_LEAST_K
    test = [
        Instruction(Opcode.LOAD_SLOT, _Slot.PAYLOAD_LENGTH),
        require(length_comparison, max(len(head), len(tail)) // 8),
        *_word_tests(_Slot.HEAD, head),
        *_word_tests(_Slot.TAIL, tail.rjust(_TAIL_WORDS * 32, "?")),
    ]
    if signature.has_length_byte:
        test += [
            Instruction(Opcode.LOAD_SLOT, _Slot.HEAD),
            Instruction(Opcode.SHIFT_RIGHT_K, 24),
            Instruction(Opcode.ADD_K, WORD_BYTES),
            Instruction(Opcode.SET_X_TO_SLOT, _Slot.PAYLOAD_LENGTH),
            require(Opcode.JUMP_IF_EQUAL_X),
        ]
    return test


def _to_bits(pattern: str) -> str:
    """Return a pattern as binary digits and question marks."""
    bits = []
    for word in pattern.split():
        if word.startswith("'"):
            bits += [f"{byte:08b}" for byte in word.strip("'").encode()]
        elif len(word) == 2:
            bits += ["????" if digit == "?" else f"{int(digit, 16):04b}" for digit in word]
        else:
            bits.append(word)
    return "".join(bits)


def _word_tests(first_slot: int, bits: str) -> Iterator[Instruction]:
    for slot, word in enumerate(map("".join, batched(bits, 32, strict=True)), first_slot):
        mask = int(word.replace("0", "1").replace("?", "0"), 2)
        if mask:
            yield Instruction(Opcode.LOAD_SLOT, slot)
            if mask != _FULL_MASK:
                yield Instruction(Opcode.AND_K, mask)
            yield require(Opcode.JUMP_IF_EQUAL_K, int(word.replace("?", "0"), 2))


def _grpc_test() -> list[Instruction]:
    """Return the instructions that leave their block if the first DATA frame of HTTP/2 is not one message of gRPC.

    The content type would tell as well, but HPACK spells that out only once for a connection.
    """
    skip_frame = [
        Instruction(Opcode.JUMP_IF_GREATER_K, _LAST_HTTP2_FRAME_TYPE, skip_if_true=None),
        Instruction(Opcode.LOAD_SLOT, _Slot.FRAME_HEADER),
        Instruction(Opcode.SHIFT_RIGHT_K, 8),
        Instruction(Opcode.ADD_K, _HTTP2_HEADER_BYTES),
        Instruction(Opcode.ADD_X),
        Instruction(Opcode.COPY_A_TO_X),
    ]
    read_frame_type = [
        Instruction(Opcode.LOAD_PACKET_LENGTH),
        require(Opcode.JUMP_IF_GREATER_X),
        Instruction(Opcode.SUBTRACT_X),
        require(Opcode.JUMP_IF_AT_LEAST_K, _HTTP2_HEADER_BYTES + _GRPC_PREFIX_BYTES),
        Instruction(Opcode.LOAD_WORD_AT_X_PLUS_K, 0),  # The frame's length and type.
        Instruction(Opcode.STORE_SLOT, _Slot.FRAME_HEADER),
        Instruction(Opcode.AND_K, 0xFF),
    ]
    find_data = [*read_frame_type, require(Opcode.JUMP_IF_EQUAL_K, 0)]
    for _ in range(_MAX_HTTP2_FRAMES - 1):
        further_frames = skip_frame + find_data
        is_data = Instruction(Opcode.JUMP_IF_EQUAL_K, 0, skip_if_true=len(further_frames))
        find_data = [*read_frame_type, is_data, *further_frames]
    return [
        Instruction(Opcode.SET_X_TO_SLOT, _Slot.PAYLOAD_OFFSET),
        *find_data,
        # The frame has no flags, because trailers end a call.
        Instruction(Opcode.LOAD_BYTE_AT_X_PLUS_K, 4),
        require(Opcode.JUMP_IF_EQUAL_K, 0),
        # The number of the stream is odd, and the message's flag for compression is 0 or 1.
        Instruction(Opcode.LOAD_WORD_AT_X_PLUS_K, _HTTP2_HEADER_BYTES + 1 - WORD_BYTES),
        Instruction(Opcode.AND_K, 0x01FE),
        require(Opcode.JUMP_IF_EQUAL_K, 0x0100),
        # The message fills the frame.
        Instruction(Opcode.LOAD_WORD_AT_X_PLUS_K, _HTTP2_HEADER_BYTES + 1),
        Instruction(Opcode.ADD_K, _GRPC_PREFIX_BYTES),
        Instruction(Opcode.COPY_A_TO_X),
        Instruction(Opcode.LOAD_SLOT, _Slot.FRAME_HEADER),
        Instruction(Opcode.SHIFT_RIGHT_K, 8),
        require(Opcode.JUMP_IF_EQUAL_X),
    ]
