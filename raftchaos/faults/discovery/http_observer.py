"""Observe on which TCP connections HTTP/1 responses arrive, without reading a payload or sending anything.

A raw socket, as in raw(7), gets a copy of each TCP segment that is delivered in its network namespace. A classic BPF
filter keeps only the segments that begin with the version of a status line, and cuts them off after the ports. It also
drops what has been seen often enough, so that a busy server costs little, and does not crowd out a quiet one.

Unlike a packet socket, a raw socket comes after NAT and the firewall. It therefore sees the address that the client has
dialed, and no forwarded traffic. Closing it does not wait for an RCU grace period either.

This needs CAP_NET_RAW, and CAP_SYS_ADMIN for other namespaces. Without them, nothing is observed.
"""

import contextlib
import ctypes
import selectors
import socket
import struct
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence, Set
from concurrent.futures import ThreadPoolExecutor
from enum import IntEnum
from functools import partial
from typing import Final, NamedTuple

from raftchaos.common.network.socket_table import unpack_address
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.netstack import netns

MAX_CONNECTIONS_PER_SERVER: Final = 128
"""The number of connections from one namespace after which a server's responses are dropped."""
_MAX_NAMESPACES: Final = 256
"""Each takes two file descriptors. Kubernetes runs at most 110 pods on a node by default."""
_MAX_SEGMENTS: Final = 65_536
"""The number of segments after which an observation ends, which bounds its memory."""
_MAX_SEGMENTS_PER_READ: Final = 256
"""About as many as the buffer of a socket holds."""
_MAX_DROPPED_HASHES: Final = 256
"""A filter and its replacement must both fit into `net.core.optmem_max`, which is 20 KiB before Linux 6.9."""
_MIN_PAUSE_SECONDS: Final = 0.05
_MAX_CPU_SHARE: Final = 0.05

_PORTS: Final = struct.Struct("!HH")  # source, destination
_WORD: Final = struct.Struct("!I")
_MAX_IPV4_HEADER_BYTES: Final = 60
_TCP_DATA_OFFSET_BYTE: Final = 12
_SOURCE_ADDRESS_WORDS: Final = {socket.AF_INET: (12,), socket.AF_INET6: (8, 12, 16, 20)}
"""The offsets of the source address's 32-bit words in the IP header."""
_HASH_MULTIPLIER: Final = 0x0100_0193
"""The 32-bit FNV prime. A collision can only hide a response."""

# From asm-generic/socket.h and linux/filter.h.
_SO_ATTACH_FILTER: Final = 26
_SKF_NET_OFF: Final = 0xFFF0_0000
_SOCK_FILTER: Final = struct.Struct("=HBBI")
_SOCK_FPROG: Final = struct.Struct("HP")
# The filter's scratch memory.
_PORTS_SLOT: Final = 0
_KEPT_BYTES_SLOT: Final = 1


class CallConnections(NamedTuple):
    """The connections of one client to a server."""

    open_ports: Set[int]
    """The local ports of those that were open when the watch ended."""
    new_count: int


def has_received_http(client: CallConnections, all_clients: Sequence[CallConnections], http_ports: Set[int]) -> bool:
    """Return whether HTTP responses of a server went to this client, and not just to others in its namespace.

    The difference matters because a port can serve two protocols. MongoDB, for one, answers a health check in HTTP.
    The owner of a closed connection is not known, so that counts for every client that must have closed one.

    Args:
        all_clients: The server's clients in the namespace, including this one.
        http_ports: The local ports at which the server's responses have arrived.
    """
    if client.open_ports & http_ports:
        return True
    closed_ports = set(http_ports).difference(*(other.open_ports for other in all_clients))
    has_closed_connections = client.new_count > len(client.open_ports)
    return bool(closed_ports) and (has_closed_connections or (len(all_clients) == 1 and not client.open_ports))


class HttpObserver:
    """The raw sockets of some network namespaces. All methods are blocking."""

    def __init__(self, namespaces: Sequence[netns.NetNamespace]) -> None:
        """Open the sockets, except in namespaces that are gone, may not be entered, or exceed the limit."""
        self._sockets: dict[int, list[_ResponseSocket]] = defaultdict(list)
        self._selector = selectors.DefaultSelector()
        for namespace in sorted(namespaces, key=lambda namespace: not namespace.is_own)[:_MAX_NAMESPACES]:
            with contextlib.suppress(netns.NamespaceGoneError, netns.CommandError, OSError):
                netns.call_in(namespace, partial(self._open_sockets, namespace.inode))

    def close(self) -> None:
        """Close the sockets. What they have observed remains available."""
        self._selector.close()
        for response_socket in self._all_sockets():
            response_socket.raw.close()

    @contextlib.contextmanager
    def observing(self) -> Iterator[None]:
        """Observe in a thread for the duration of the block."""
        for response_socket in self._all_sockets():
            response_socket.update_filter()
        stop = threading.Event()
        with ThreadPoolExecutor(1, "http-observer") as thread:
            reading = thread.submit(self._read_until, stop)
            try:
                yield
            finally:
                stop.set()
            reading.result()

    def http_ports(self, namespace: int, server: TcpAddress) -> set[int]:
        """Return the local ports at which a server's responses have arrived in the namespace with this inode."""
        ports: set[int] = set()
        for response_socket in self._sockets.get(namespace, ()):
            ports.update(response_socket.responses.get(server, ()))
        return ports

    def _open_sockets(self, namespace: int) -> None:
        # IPv6 comes last, because the kernel may lack it.
        for family in (socket.AF_INET, socket.AF_INET6):
            response_socket = _ResponseSocket(family)
            self._sockets[namespace].append(response_socket)
            self._selector.register(response_socket.raw, selectors.EVENT_READ, response_socket)

    def _all_sockets(self) -> Iterator[_ResponseSocket]:
        for response_sockets in self._sockets.values():
            yield from response_sockets

    def _read_until(self, stop: threading.Event) -> None:
        segment_count = 0
        while segment_count < _MAX_SEGMENTS:
            is_last_round = stop.is_set()
            cpu_before = time.thread_time()
            for key, _ in self._selector.select(timeout=0):
                segment_count += key.data.read()
            if is_last_round:
                return
            stop.wait(max(_MIN_PAUSE_SECONDS, (time.thread_time() - cpu_before) / _MAX_CPU_SHARE))


class _ResponseSocket:
    """A raw socket for one version of IP in the calling thread's namespace, with the responses that it has seen."""

    def __init__(self, family: socket.AddressFamily) -> None:
        """Open the socket, which receives nothing until `update_filter` is called. Raises OSError."""
        self.responses: dict[TcpAddress, Counter[int]] = defaultdict(Counter)
        """For each server, the number of its responses by local port."""
        self._program = [_DROP]
        with contextlib.ExitStack() as cleanup:
            self.raw = cleanup.enter_context(socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_TCP))
            self.raw.setblocking(False)
            _attach(self.raw, self._program)
            with contextlib.suppress(BlockingIOError):
                while True:
                    self.raw.recv(1)  # Discard what has arrived before the filter.
            cleanup.pop_all()

    def read(self) -> int:
        """Record the segments that are waiting, and return their number."""
        count = 0
        with contextlib.suppress(BlockingIOError):
            while count < _MAX_SEGMENTS_PER_READ:
                headers, (host, *_) = self.raw.recvfrom(_MAX_IPV4_HEADER_BYTES + _PORTS.size)
                server_port, local_port = _PORTS.unpack(headers[-_PORTS.size :])
                server = unpack_address(socket.inet_pton(self.raw.family, host), server_port)
                self.responses[server][local_port] += 1
                count += 1
        self.update_filter()
        return count

    def update_filter(self) -> None:
        """Accept responses, except from servers with enough connections, and on connections that have had several."""
        server_hashes = []
        connection_hashes = []
        for server, counts in self.responses.items():
            server_hash = _extend_hash(server.port, _host_words(server))
            if len(counts) >= MAX_CONNECTIONS_PER_SERVER:
                server_hashes.append(server_hash)
            else:
                connection_hashes += [_extend_hash(server_hash, [port]) for port, count in counts.items() if count > 1]
        del server_hashes[_MAX_DROPPED_HASHES:]
        del connection_hashes[_MAX_DROPPED_HASHES - len(server_hashes) :]
        program = _response_filter(self.raw.family, server_hashes, connection_hashes)
        if program != self._program:
            self._program = program
            with contextlib.suppress(OSError):  # Without memory for this filter, the kernel keeps the previous one.
                _attach(self.raw, program)


class _Opcode(IntEnum):
    """The instructions of classic BPF. A is the accumulator, X the index register, and K the instruction's operand."""

    LOAD_WORD_AT_K = 0x20
    LOAD_WORD_AT_X_PLUS_K = 0x40
    LOAD_BYTE_AT_X_PLUS_K = 0x50
    LOAD_SLOT = 0x60
    STORE_SLOT = 0x02
    SET_X_TO_K = 0x01
    SET_X_TO_IPV4_HEADER_LENGTH = 0xB1
    COPY_A_TO_X = 0x07
    COPY_X_TO_A = 0x87
    ADD_K = 0x04
    ADD_X = 0x0C
    MULTIPLY_K = 0x24
    AND_K = 0x54
    SHIFT_RIGHT_K = 0x74
    JUMP_IF_EQUAL_K = 0x15
    RETURN_K = 0x06
    RETURN_A = 0x16


class _Instruction(NamedTuple):
    opcode: _Opcode
    operand: int = 0
    skip_if_true: int = 0
    skip_if_false: int = 0


_DROP: Final = _Instruction(_Opcode.RETURN_K, 0)


def _response_filter(
    family: socket.AddressFamily, server_hashes: Iterable[int], connection_hashes: Iterable[int]
) -> list[_Instruction]:
    """Return a filter that keeps the headers of responses up to their ports, unless they have one of these hashes.

    The kernel drops a segment that is too short for a load.
    """
    # Find the TCP header. A raw socket gets the header of IPv4 before it, but not that of IPv6.
    program = [
        _Instruction(_Opcode.SET_X_TO_IPV4_HEADER_LENGTH if family == socket.AF_INET else _Opcode.SET_X_TO_K),
        _Instruction(_Opcode.LOAD_WORD_AT_X_PLUS_K, 0),
        _Instruction(_Opcode.STORE_SLOT, _PORTS_SLOT),
        _Instruction(_Opcode.COPY_X_TO_A),
        _Instruction(_Opcode.ADD_K, _PORTS.size),
        _Instruction(_Opcode.STORE_SLOT, _KEPT_BYTES_SLOT),
    ]
    # Find the payload. The upper half of this byte is the length of the TCP header in words.
    program += [
        _Instruction(_Opcode.LOAD_BYTE_AT_X_PLUS_K, _TCP_DATA_OFFSET_BYTE),
        _Instruction(_Opcode.SHIFT_RIGHT_K, 4),
        _Instruction(_Opcode.MULTIPLY_K, _WORD.size),
        _Instruction(_Opcode.ADD_X),
        _Instruction(_Opcode.COPY_A_TO_X),
    ]
    # Require "HTTP/1.", as two words that overlap.
    for offset, text in ((0, b"HTTP"), (3, b"P/1.")):
        program += [
            _Instruction(_Opcode.LOAD_WORD_AT_X_PLUS_K, offset),
            _Instruction(_Opcode.JUMP_IF_EQUAL_K, int.from_bytes(text), skip_if_true=1),
            _DROP,
        ]
    # Hash the server's port and host, and then the local port, as `_extend_hash` does.
    program += [_Instruction(_Opcode.LOAD_SLOT, _PORTS_SLOT), _Instruction(_Opcode.SHIFT_RIGHT_K, 16)]
    for offset in _SOURCE_ADDRESS_WORDS[family]:
        program += _add_to_hash(_Instruction(_Opcode.LOAD_WORD_AT_K, _SKF_NET_OFF + offset))
    program += _drop_if_among(server_hashes)
    program += _add_to_hash(_Instruction(_Opcode.LOAD_SLOT, _PORTS_SLOT), _Instruction(_Opcode.AND_K, 0xFFFF))
    program += _drop_if_among(connection_hashes)
    return [*program, _Instruction(_Opcode.LOAD_SLOT, _KEPT_BYTES_SLOT), _Instruction(_Opcode.RETURN_A)]


def attach_source_port_filter(raw: socket.socket, port: int, max_bytes: int) -> None:
    """Make a raw socket for TCP or UDP receive only the first bytes of the packets from a port. Raises `OSError`."""
    program = [
        _Instruction(_Opcode.SET_X_TO_IPV4_HEADER_LENGTH if raw.family == socket.AF_INET else _Opcode.SET_X_TO_K),
        _Instruction(_Opcode.LOAD_WORD_AT_X_PLUS_K, 0),
        _Instruction(_Opcode.SHIFT_RIGHT_K, 16),
        _Instruction(_Opcode.JUMP_IF_EQUAL_K, port, skip_if_true=1),
        _DROP,
        _Instruction(_Opcode.RETURN_K, max_bytes),
    ]
    _attach(raw, program)


def _add_to_hash(*load_word: _Instruction) -> list[_Instruction]:
    return [
        _Instruction(_Opcode.MULTIPLY_K, _HASH_MULTIPLIER),
        _Instruction(_Opcode.COPY_A_TO_X),
        *load_word,
        _Instruction(_Opcode.ADD_X),
    ]


def _drop_if_among(hashes: Iterable[int]) -> Iterator[_Instruction]:
    for value in hashes:
        yield _Instruction(_Opcode.JUMP_IF_EQUAL_K, value, skip_if_false=1)
        yield _DROP


def _extend_hash(value: int, words: Iterable[int]) -> int:
    """Return a polynomial hash of 32 bits, continued with more words."""
    for word in words:
        value = (value * _HASH_MULTIPLIER + word) % 2**32
    return value


def _host_words(address: TcpAddress) -> list[int]:
    family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
    return [word for (word,) in _WORD.iter_unpack(socket.inet_pton(family, address.host))]


def _attach(raw: socket.socket, program: Sequence[_Instruction]) -> None:
    code = b"".join(
        _SOCK_FILTER.pack(instruction.opcode, instruction.skip_if_true, instruction.skip_if_false, instruction.operand)
        for instruction in program
    )
    buffer = ctypes.create_string_buffer(code)
    raw.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, _SOCK_FPROG.pack(len(program), ctypes.addressof(buffer)))
