"""Observe which protocols the servers of TCP connections speak, without reading a payload or sending anything.

A raw socket, as in raw(7), gets a copy of each TCP segment that is delivered in its network namespace. A classic BPF
filter keeps only the segments that have one of the `protocol_signatures`, and cuts them off within the TCP header. The
place of the cut tells which signature it was, so no payload leaves the kernel. The filter also drops what has been seen
often enough, so that a busy server costs little, and does not crowd out a quiet one.

Unlike a packet socket, a raw socket comes after NAT and the firewall. It therefore sees the address that the client has
dialed, and no forwarded traffic. Closing it does not wait for an RCU grace period either.

This needs CAP_NET_RAW, and CAP_SYS_ADMIN for other namespaces. Without them, nothing is observed.
"""

import contextlib
import selectors
import socket
import struct
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final, NamedTuple

from raftchaos.common.network.socket_table import read_socket_table, unpack_address
from raftchaos.common.network.tcp_address import TcpAddress
from raftchaos.faults.discovery import socket_filter
from raftchaos.faults.discovery.protocol_signatures import FIRST_FREE_SLOT, SIGNS, Sign, classifier, protocols_shown_by
from raftchaos.faults.discovery.socket_filter import DROP, Instruction, Opcode, drop_if_among
from raftchaos.faults.netstack import netns
from raftchaos.faults.results.inventory import WireProtocol

MAX_CONNECTIONS_PER_SERVER: Final = 128
"""The number of connections from one namespace after which a server's responses are dropped."""
_SEGMENTS_PER_CONNECTION: Final = 2
"""The number of segments after which a connection's responses are dropped. PostgreSQL needs two to begin TLS."""
_SEGMENTS_PER_HTTP2_CONNECTION: Final = 16
"""The same for HTTP/2, which may turn out to carry gRPC."""
_MAX_NAMESPACES: Final = 256
"""Each takes two file descriptors. Kubernetes runs at most 110 pods on a node by default."""
_MAX_SEGMENTS: Final = 65_536
"""The number of segments after which an observation ends, which bounds its memory."""
_MAX_SEGMENTS_PER_READ: Final = 256
"""About as many as the buffer of a socket holds."""
_MAX_DROPPED_PORTS: Final = 32
_MAX_DROPPED_HASHES: Final = 256
"""A filter and its replacement must both fit into `net.core.optmem_max`, which is 20 KiB before Linux 6.9."""
_MIN_PAUSE_SECONDS: Final = 0.05
_MAX_CPU_SHARE: Final = 0.05

_PORTS: Final = struct.Struct("!HH")  # source, destination
_WORD: Final = struct.Struct("!I")
_MAX_IPV4_HEADER_BYTES: Final = 60
_MIN_TCP_HEADER_BYTES: Final = 20
assert _PORTS.size + len(SIGNS) - 1 <= _MIN_TCP_HEADER_BYTES, "the cut for the last sign must be within the header"
_TCP_DATA_OFFSET_BYTE: Final = 12
_SOURCE_ADDRESS_WORDS: Final = {socket.AF_INET: (12,), socket.AF_INET6: (8, 12, 16, 20)}
"""The offsets of the source address's 32-bit words in the IP header."""
_HASH_MULTIPLIER: Final = 0x0100_0193
"""The 32-bit FNV prime. A collision can only hide a response."""

# The filter's scratch memory.
_PORTS_SLOT: Final = FIRST_FREE_SLOT
_KEPT_BYTES_SLOT: Final = FIRST_FREE_SLOT + 1


class CallConnections(NamedTuple):
    """The connections of one client to a server."""

    open_ports: Set[int]
    """The local ports of those that were open when the watch ended."""
    new_count: int


def received_protocols(
    client: CallConnections, all_clients: Sequence[CallConnections], protocols_by_port: Mapping[int, Set[WireProtocol]]
) -> set[WireProtocol]:
    """Return the protocols in which a server has responded to this client, and not just to others in its namespace.

    The difference matters because a port can serve two protocols. MongoDB, for one, answers a health check in HTTP.
    The owner of a closed connection is not known, so that counts for every client that must have closed one.

    Args:
        all_clients: The server's clients in the namespace, including this one.
        protocols_by_port: What the server's responses have shown, by the local port at which they arrived.
    """
    ports = protocols_by_port.keys() & client.open_ports
    has_closed_connections = client.new_count > len(client.open_ports)
    if has_closed_connections or (len(all_clients) == 1 and not client.open_ports):
        ports |= set(protocols_by_port).difference(*(other.open_ports for other in all_clients))
    return {protocol for port in ports for protocol in protocols_by_port[port]}


class ProtocolObserver:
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
        with ThreadPoolExecutor(1, "protocol-observer") as thread:
            reading = thread.submit(self._read_until, stop)
            try:
                yield
            finally:
                stop.set()
            reading.result()

    def protocols_by_port(self, namespace: int, server: TcpAddress) -> dict[int, set[WireProtocol]]:
        """Return what a server's responses have shown in the namespace with this inode, by their local port."""
        return {
            port: protocols_shown_by(signs.keys())
            for response_socket in self._sockets.get(namespace, ())
            for port, signs in response_socket.responses.get(server, {}).items()
        }

    def _open_sockets(self, namespace: int) -> None:
        listeners = read_socket_table(threading.get_native_id(), with_clients=False).listeners
        listening_ports = {address.port for address in listeners.values()}
        # IPv6 comes last, because the kernel may lack it.
        for family in (socket.AF_INET, socket.AF_INET6):
            response_socket = _ResponseSocket(family, listening_ports)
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

    def __init__(self, family: socket.AddressFamily, listening_ports: Set[int]) -> None:
        """Open the socket, which receives nothing until `update_filter` is called. Raises OSError.

        Args:
            listening_ports: The ports at which requests arrive. Those of Redis, gRPC and TLS look like responses, and
                each client would count as a server.
        """
        self.responses: dict[TcpAddress, dict[int, Counter[Sign]]] = defaultdict(lambda: defaultdict(Counter))
        """For each server and local port, the number of segments with each sign."""
        self._sign_filter = _sign_filter(family, sorted(listening_ports)[:_MAX_DROPPED_PORTS])
        self._program = [DROP]
        with contextlib.ExitStack() as cleanup:
            self.raw = cleanup.enter_context(socket.socket(family, socket.SOCK_RAW, socket.IPPROTO_TCP))
            self.raw.setblocking(False)
            socket_filter.attach(self.raw, self._program)
            with contextlib.suppress(BlockingIOError):
                while True:
                    self.raw.recv(1)  # Discard what has arrived before the filter.
            cleanup.pop_all()

    def read(self) -> int:
        """Record the segments that are waiting, and return their number."""
        count = 0
        with contextlib.suppress(BlockingIOError):
            while count < _MAX_SEGMENTS_PER_READ:
                packet, (host, *_) = self.raw.recvfrom(_MAX_IPV4_HEADER_BYTES + _MIN_TCP_HEADER_BYTES)
                header = socket_filter.without_ip_header(self.raw.family, packet)
                server_port, local_port = _PORTS.unpack_from(header)
                server = unpack_address(socket.inet_pton(self.raw.family, host), server_port)
                self.responses[server][local_port][SIGNS[len(header) - _PORTS.size]] += 1
                count += 1
        self.update_filter()
        return count

    def update_filter(self) -> None:
        """Accept responses, except from servers with enough connections, and on connections that have had several."""
        server_hashes = []
        connection_hashes = []
        for server, signs_by_port in self.responses.items():
            server_hash = _extend_hash(server.port, _host_words(server))
            if len(signs_by_port) >= MAX_CONNECTIONS_PER_SERVER:
                server_hashes.append(server_hash)
            else:
                known_ports = [port for port, signs in signs_by_port.items() if _has_shown_enough(signs)]
                connection_hashes += [_extend_hash(server_hash, [port]) for port in known_ports]
        del server_hashes[_MAX_DROPPED_HASHES:]
        del connection_hashes[_MAX_DROPPED_HASHES - len(server_hashes) :]
        program = [*self._sign_filter, *_hash_filter(self.raw.family, server_hashes, connection_hashes)]
        if program != self._program:
            self._program = program
            with contextlib.suppress(OSError):  # Without memory for this filter, the kernel keeps the previous one.
                socket_filter.attach(self.raw, program)


def _has_shown_enough(signs: Counter[Sign]) -> bool:
    may_be_grpc = signs.keys() == {WireProtocol.HTTP2}
    return signs.total() >= (_SEGMENTS_PER_HTTP2_CONNECTION if may_be_grpc else _SEGMENTS_PER_CONNECTION)


def _sign_filter(family: socket.AddressFamily, listening_ports: Iterable[int]) -> tuple[Instruction, ...]:
    """Return the first part of the filter, which drops all but the responses with a sign, and fills the slots."""
    return (
        socket_filter.find_transport_header(family),
        Instruction(Opcode.LOAD_WORD_AT_X_PLUS_K, 0),
        Instruction(Opcode.STORE_SLOT, _PORTS_SLOT),
        Instruction(Opcode.AND_K, 0xFFFF),
        *drop_if_among(listening_ports),
        Instruction(Opcode.COPY_X_TO_A),
        Instruction(Opcode.ADD_K, _PORTS.size),
        Instruction(Opcode.STORE_SLOT, _KEPT_BYTES_SLOT),
        # Find the payload. The upper half of this byte is the length of the TCP header in words.
        Instruction(Opcode.LOAD_BYTE_AT_X_PLUS_K, _TCP_DATA_OFFSET_BYTE),
        Instruction(Opcode.SHIFT_RIGHT_K, 4),
        Instruction(Opcode.MULTIPLY_K, _WORD.size),
        Instruction(Opcode.ADD_X),
        Instruction(Opcode.COPY_A_TO_X),
        *classifier(),
        # Keep as many bytes after the ports as the index of the sign.
        Instruction(Opcode.SET_X_TO_SLOT, _KEPT_BYTES_SLOT),
        Instruction(Opcode.ADD_X),
        Instruction(Opcode.STORE_SLOT, _KEPT_BYTES_SLOT),
    )


def _hash_filter(
    family: socket.AddressFamily, server_hashes: Iterable[int], connection_hashes: Iterable[int]
) -> list[Instruction]:
    """Return the rest of the filter, which cuts a response off, or drops it if it has one of these hashes."""
    # Hash the server's port and host, and then the local port, as `_extend_hash` does.
    program = [Instruction(Opcode.LOAD_SLOT, _PORTS_SLOT), Instruction(Opcode.SHIFT_RIGHT_K, 16)]
    for offset in _SOURCE_ADDRESS_WORDS[family]:
        program += _add_to_hash(Instruction(Opcode.LOAD_WORD_AT_K, socket_filter.NETWORK_HEADER_OFFSET + offset))
    program += drop_if_among(server_hashes)
    program += _add_to_hash(Instruction(Opcode.LOAD_SLOT, _PORTS_SLOT), Instruction(Opcode.AND_K, 0xFFFF))
    program += drop_if_among(connection_hashes)
    return [*program, Instruction(Opcode.LOAD_SLOT, _KEPT_BYTES_SLOT), Instruction(Opcode.RETURN_A)]


def _add_to_hash(*load_word: Instruction) -> list[Instruction]:
    return [
        Instruction(Opcode.MULTIPLY_K, _HASH_MULTIPLIER),
        Instruction(Opcode.COPY_A_TO_X),
        *load_word,
        Instruction(Opcode.ADD_X),
    ]


def _extend_hash(value: int, words: Iterable[int]) -> int:
    """Return a polynomial hash of 32 bits, continued with more words."""
    for word in words:
        value = (value * _HASH_MULTIPLIER + word) % 2**32
    return value


def _host_words(address: TcpAddress) -> list[int]:
    family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
    return [word for (word,) in _WORD.iter_unpack(socket.inet_pton(family, address.host))]
