"""A simulated TCP network with delays, refused connections and one-way or two-way partitions.

As with TCP, undeliverable data waits and is retransmitted, and neither side is notified of a partition. A connection
ends when a process closes it or dies. The other side notices once the path is open.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from tests.simulation.world import World
lazy from tests.simulation.process_loop import ProcessLoop

KERNEL_BUFFER = 256 * 1024  # Bytes that writes can buffer while the other side receives nothing.
BYTES_PER_SECOND = 100e6


@dataclass
class NetworkConditions:
    """The current range of network delays, in simulated seconds."""

    fastest: float = 0.0002
    slowest: float = 0.001
    refuse: float = 0.0
    """The share of connections that are refused."""


class _End:
    """The end-of-stream marker, which is queued behind the stream's bytes."""


END = _End()


class Socket(asyncio.Transport):
    """An endpoint of a connection, with the data that it has written and that is not delivered yet."""

    def __init__(
        self, network: Network, loop: ProcessLoop, protocol: asyncio.Protocol, source: str, destination: str
    ) -> None:
        super().__init__()
        self.loop = loop
        self.source = source
        self.destination = destination
        self.other: Socket | None = None
        self._network = network
        self._protocol = protocol
        self._closing = False
        self._ended = False
        self._held: deque[bytes | _End] = deque()
        self._in_flight = 0
        self._last_arrival = 0.0

    # ---- asyncio

    def write(self, data: Any) -> None:
        if not self._closing:
            self._send(bytes(data))

    def close(self) -> None:
        if not self._closing:
            self._closing = True
            self._send(END)
            self.loop.call_soon(self.notify_lost)

    def abort(self) -> None:
        self.close()

    def is_closing(self) -> bool:
        return self._closing

    def get_write_buffer_size(self) -> int:
        if not self._held:
            return 0
        held_bytes = sum(len(chunk) for chunk in self._held if not isinstance(chunk, _End))
        return max(0, held_bytes - KERNEL_BUFFER)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return (self.destination, 7481) if name == "peername" else default

    # ---- the wire

    def _send(self, chunk: bytes | _End) -> None:
        if self._held or self._network.is_cut(self.source, self.destination):
            self._held.append(chunk)
            return
        size = 0 if isinstance(chunk, _End) else len(chunk)
        world = self._network.world
        arrival = max(self._last_arrival, world.now + self._network.delay(self.source, self.destination, size))
        self._last_arrival = arrival + 1e-9
        self._in_flight += 1
        world.at(arrival - world.now, self._arrive, chunk)

    def _arrive(self, chunk: bytes | _End) -> None:
        self._in_flight -= 1
        if self._held or self._network.is_cut(self.source, self.destination):
            self._held.append(chunk)  # It is retransmitted when the partition heals.
            return
        other = self.other
        if other is None or other.loop.dead:
            return
        if isinstance(chunk, _End):
            other.loop.call_soon(other.ended_by_other)
        elif not other._closing:
            self._network.world.update_digest(chunk)
            other.loop.call_soon(other.received, chunk)

    def retransmit(self) -> None:
        """Retransmit the data that a partition held back."""
        if not self._held or self._in_flight:
            if self._held:
                self._network.world.at(0.01, self.retransmit)
            return
        held = self._held
        self._held = deque()
        for chunk in held:
            self._send(chunk)

    def received(self, data: bytes) -> None:
        """Pass data to the protocol. This runs on this side's loop."""
        if not self._closing:
            self._protocol.data_received(data)

    def ended_by_other(self) -> None:
        """Handle the close or the death of the other side. This runs on this side's loop."""
        self._closing = True
        self.notify_lost()

    def notify_lost(self) -> None:
        """Notify the protocol, once, that the connection is lost. This runs on this side's loop."""
        if not self._ended:
            self._ended = True
            self._network.forget(self)
            self._protocol.connection_lost(None)

    def process_died(self, *, silently: bool) -> None:
        """Close the socket as the kernel does for a dead process, or `silently` if the machine is gone too."""
        if silently:
            self._held.clear()
        elif not self._closing:
            self._send(END)
        self._closing = self._ended = True


class Listener:
    """A bound port. It has no socket, and accepts at once."""

    sockets: tuple[()] = ()

    def __init__(self, network: Network, loop: ProcessLoop, address: str, factory: Callable[[], Any]) -> None:
        self.loop = loop
        self.address = address
        self.factory = factory
        self._network = network

    def close(self) -> None:
        """Stop accepting connections."""
        self._network.listeners.pop(self.address, None)

    async def wait_closed(self) -> None:
        """Return at once, since closing takes no time."""


class Network:
    """The network between all machines. Addresses have the form `machine:port`."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.conditions = NetworkConditions()
        self.listeners: dict[str, Listener] = {}
        self.slow: dict[tuple[str, str], float] = {}
        """The extra delay in seconds for each directed pair of machines."""
        self._cut: set[tuple[str, str]] = set()
        self._sockets: dict[Socket, None] = {}
        self._rng = world.rng("network")

    # ---- delays and partitions

    def is_cut(self, source: str, destination: str) -> bool:
        """Return whether a partition blocks this direction."""
        return (source, destination) in self._cut

    def connects(self, machine: str, other_machine: str) -> bool:
        """Return whether both directions between two machines are open."""
        return not (self.is_cut(machine, other_machine) or self.is_cut(other_machine, machine))

    def delay(self, source: str, destination: str, size: int) -> float:
        """Draw the seconds that `size` bytes take on this path."""
        seconds = self._rng.uniform(self.conditions.fastest, self.conditions.slowest) + size / BYTES_PER_SECOND
        return seconds + self.slow.get((source, destination), 0.0)

    def cut(self, pairs: set[tuple[str, str]]) -> None:
        """Block exactly these directed pairs, and heal all other paths."""
        healed = self._cut - pairs
        self._cut = set(pairs)
        for socket in list(self._sockets):
            if (socket.source, socket.destination) in healed:
                self.world.at(self._rng.uniform(0.01, 0.2), socket.retransmit)

    # ---- connections

    def listen(self, loop: ProcessLoop, address: str, factory: Callable[[], Any]) -> Listener:
        """Bind a port. Raises OSError if it is taken."""
        if address in self.listeners:
            raise OSError(98, "Address already in use")
        listener = self.listeners[address] = Listener(self, loop, address, factory)
        return listener

    async def connect(self, loop: ProcessLoop, address: str, factory: Callable[[], Any]) -> tuple[Socket, Any]:
        """Connect, or hang if the path is blocked. Raises ConnectionRefusedError."""
        source = loop.machine
        destination = address.rpartition(":")[0]
        await asyncio.sleep(self.delay(source, destination, 0) + self.delay(destination, source, 0))
        if not self.connects(source, destination):
            await loop.create_future()  # This hangs until the caller gives up.
        listener = self.listeners.get(address)
        if listener is None or listener.loop.dead or self._rng.random() < self.conditions.refuse:
            raise ConnectionRefusedError(111, "Connection refused")
        protocol = factory()
        client_socket = Socket(self, loop, protocol, source, destination)
        server_socket = Socket(self, listener.loop, listener.factory, destination, source)  # type: ignore[arg-type]
        client_socket.other = server_socket
        server_socket.other = client_socket
        self._sockets[client_socket] = self._sockets[server_socket] = None
        listener.loop.call_soon(self._accept, server_socket, listener)
        protocol.connection_made(client_socket)
        return client_socket, protocol

    def _accept(self, socket: Socket, listener: Listener) -> None:
        socket._protocol = listener.factory()
        socket._protocol.connection_made(socket)

    def forget(self, socket: Socket) -> None:
        """Stop tracking a closed socket. The data that it has written is still delivered."""
        if not socket._held:
            self._sockets.pop(socket, None)

    def process_died(self, loop: ProcessLoop, *, silently: bool) -> None:
        """Close a dead process's sockets. With `silently`, the other sides are not notified."""
        for address, listener in list(self.listeners.items()):
            if listener.loop is loop:
                del self.listeners[address]
        for socket in [candidate for candidate in self._sockets if candidate.loop is loop]:
            socket.process_died(silently=silently)
            self.forget(socket)
