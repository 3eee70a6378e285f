"""Classic BPF, the language of the filters that decide how much of each packet a socket receives. See socket(7)."""

import ctypes
import socket
import struct
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from itertools import batched
from typing import Final, NamedTuple

WORD_BYTES: Final = 4
_MAX_SKIP: Final = 255
"""The most instructions that a conditional jump can skip."""

# From asm-generic/socket.h and linux/filter.h.
NETWORK_HEADER_OFFSET: Final = 0xFFF0_0000
"""The offset at which a load finds the IP header, even if the socket does not receive that."""
_SO_ATTACH_FILTER: Final = 26
_SOCK_FILTER: Final = struct.Struct("=HBBI")
_SOCK_FPROG: Final = struct.Struct("HP")


class Opcode(IntEnum):
    """The instructions. A is the accumulator, X the index register, and K the instruction's operand.

    The kernel drops a packet that is too short for a load.
    """

    LOAD_K = 0x00
    LOAD_WORD_AT_K = 0x20
    LOAD_WORD_AT_X_PLUS_K = 0x40
    LOAD_BYTE_AT_X_PLUS_K = 0x50
    LOAD_PACKET_LENGTH = 0x80
    LOAD_SLOT = 0x60
    STORE_SLOT = 0x02
    SET_X_TO_K = 0x01
    SET_X_TO_SLOT = 0x61
    SET_X_TO_IPV4_HEADER_LENGTH = 0xB1
    COPY_A_TO_X = 0x07
    COPY_X_TO_A = 0x87
    ADD_K = 0x04
    ADD_X = 0x0C
    SUBTRACT_K = 0x14
    SUBTRACT_X = 0x1C
    MULTIPLY_K = 0x24
    AND_K = 0x54
    SHIFT_RIGHT_K = 0x74
    SKIP_K = 0x05
    JUMP_IF_EQUAL_K = 0x15
    JUMP_IF_EQUAL_X = 0x1D
    JUMP_IF_GREATER_K = 0x25
    JUMP_IF_GREATER_X = 0x2D
    JUMP_IF_AT_LEAST_K = 0x35
    RETURN_K = 0x06
    RETURN_A = 0x16


class Instruction(NamedTuple):
    """One instruction. None as a number of instructions to skip means all the rest of its `block`."""

    opcode: Opcode
    operand: int = 0
    skip_if_true: int | None = 0
    skip_if_false: int | None = 0


DROP: Final = Instruction(Opcode.RETURN_K, 0)


def require(comparison: Opcode, operand: int = 0) -> Instruction:
    """Return a jump that leaves its `block` if the comparison is false."""
    return Instruction(comparison, operand, skip_if_false=None)


def block(instructions: Sequence[Instruction]) -> list[Instruction]:
    """Return the instructions with the distances of the jumps that lead to their end."""
    resolved = []
    for index, (opcode, operand, *skips) in enumerate(instructions, 1):
        remaining = len(instructions) - index
        resolved.append(Instruction(opcode, operand, *(remaining if skip is None else skip for skip in skips)))
    return resolved


def drop_if_among(values: Iterable[int]) -> Iterator[Instruction]:
    """Yield the instructions that drop a packet if A is one of the values."""
    for batch in batched(values, _MAX_SKIP, strict=False):
        comparisons = [Instruction(Opcode.JUMP_IF_EQUAL_K, value, skip_if_true=None) for value in batch]
        yield from block([*comparisons, Instruction(Opcode.SKIP_K, 1)])
        yield DROP


def find_transport_header(family: socket.AddressFamily) -> Instruction:
    """Return the instruction that sets X to the TCP or UDP header. A raw socket gets no header of IPv6 before it."""
    return Instruction(Opcode.SET_X_TO_IPV4_HEADER_LENGTH if family == socket.AF_INET else Opcode.SET_X_TO_K)


def without_ip_header(family: socket.AddressFamily, packet: bytes) -> bytes:
    """Return what a raw socket has received, from the TCP or UDP header on."""
    return packet[WORD_BYTES * (packet[0] & 0x0F) :] if family == socket.AF_INET else packet


def attach(raw: socket.socket, program: Sequence[Instruction]) -> None:
    """Replace the filter of a socket. Raises `OSError`."""
    code = b"".join(
        _SOCK_FILTER.pack(instruction.opcode, instruction.skip_if_true, instruction.skip_if_false, instruction.operand)
        for instruction in program
    )
    buffer = ctypes.create_string_buffer(code)
    raw.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, _SOCK_FPROG.pack(len(program), ctypes.addressof(buffer)))


def attach_source_port_filter(raw: socket.socket, port: int, max_bytes: int) -> None:
    """Make a raw socket for TCP or UDP receive only the first bytes of the packets from a port. Raises `OSError`."""
    program = [
        find_transport_header(raw.family),
        Instruction(Opcode.LOAD_WORD_AT_X_PLUS_K, 0),
        Instruction(Opcode.SHIFT_RIGHT_K, 16),
        Instruction(Opcode.JUMP_IF_EQUAL_K, port, skip_if_true=1),
        DROP,
        Instruction(Opcode.RETURN_K, max_bytes),
    ]
    attach(raw, program)
