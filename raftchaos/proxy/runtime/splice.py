"""Zero-copy forwarding of bulk transfers with splice(2).

The kernel moves the data from one socket through a pipe to the other, without copying it into this process. That halves
the CPU time of large transfers, but is slower for small messages. `ConnectionSplicer` therefore starts a splice only
after a large read, and only for bytes that the connection's engine does not need to inspect. The normal asyncio
transport takes over again after an error, at the end of the stream, or after a series of small reads.

`Splice` moves the data of one direction from its *source* socket to its *sink* socket. `SplicePoller` watches the
sockets of all splices. Directions are numbered 0 and 1, so `1 - direction` is the opposite direction.
"""

import asyncio
import contextlib
import fcntl
import os
import select
from collections.abc import Callable
from typing import Final, Protocol

from raftchaos.common import limits
from raftchaos.common.system import portability
from raftchaos.proxy.commands import UPSTREAM
from raftchaos.proxy.engine.engine import Engine
from raftchaos.proxy.measurement.counters import ProxyCounters
from raftchaos.proxy.runtime.endpoints import PAUSED_FOR_FAIRNESS, SocketEndpoint, is_raw_transport

MIN_SPLICE_BYTES: Final = 1024 * 1024
"""splice(2) is worth using only if at least this many bytes remain to be relayed."""
_PIPE_BYTES: Final = 512 * 1024  # This much data of one direction can wait in the kernel.
_MAX_SPLICES: Final = 64  # This many pipes use half of the pipe memory that the kernel allows one user.

_SPLICE_FLAGS = os.SPLICE_F_MOVE | os.SPLICE_F_NONBLOCK if portability.IS_LINUX else 0
_SMALL_READ_BYTES = limits.SPLICE_TRIGGER_BYTES // 8
_MAX_CONSECUTIVE_SMALL_READS = 16  # After this many small reads, the transfer no longer counts as bulk.

_PAUSED_WHILE_SPLICED: Final = 32  # This bit is the reason to pause reading from a socket that is being spliced.


class SpliceOwner(Protocol):
    """The interface that a splice needs from its connection."""

    def spliceable_bytes(self, direction: int) -> int:
        """Return how many bytes of `direction` may be forwarded without inspection. A negative result means none."""
        ...

    def on_spliced(self, direction: int, count: int) -> None:
        """Account for `count` bytes that were read from the source of `direction`."""
        ...

    def stop_splice(self, direction: int, broken_direction: int | None = None) -> None:
        """Stop the splice. `broken_direction` is the direction whose source socket has failed, if any."""
        ...


class SplicePoller:
    """Creates the splices of the process, and watches their sockets with its own epoll instance.

    The event loop's poller is not suitable: it stops watching a socket after an error, although the socket may still
    have data to read.
    """

    def __init__(self) -> None:
        """Create the epoll instance. Raises OSError if there is no free file descriptor."""
        self._epoll = select.epoll()
        self._callbacks: dict[int, Callable[[], None]] = {}
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._epoll.fileno(), self._poll)

    def close(self) -> None:
        """Close the epoll instance. All splices must have ended."""
        self._loop.remove_reader(self._epoll.fileno())
        self._epoll.close()

    def start(self, owner: SpliceOwner, direction: int, source: int, sink: int, data: bytes) -> Splice:
        """Start a splice that writes `data` to the socket `sink`, followed by whatever arrives at `source`.

        Raises:
            OSError: There are too many splices, or no suitable pipe is available.
        """
        if len(self._callbacks) >= _MAX_SPLICES:
            raise OSError("too many streams are being spliced")
        with contextlib.ExitStack() as cleanup:
            pipe_read_fd, pipe_write_fd = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
            cleanup.callback(os.close, pipe_read_fd)
            cleanup.callback(os.close, pipe_write_fd)
            if fcntl.fcntl(pipe_write_fd, fcntl.F_SETPIPE_SZ, _PIPE_BYTES) < len(data):
                raise OSError("the pipe is too small")
            # The splice uses duplicate descriptors, because a transport may close its own descriptor, whose number
            # could then be reused for another file.
            source_copy = os.dup(source)
            cleanup.callback(os.close, source_copy)
            fds = (source_copy, os.dup(sink), pipe_read_fd, pipe_write_fd)
            cleanup.pop_all()
        return Splice(self, owner, direction, fds, data)

    def watch(self, fd: int, events: int, callback: Callable[[], None]) -> None:
        """Call `callback` whenever one of the epoll `events` occurs on the descriptor."""
        self._callbacks[fd] = callback
        self._epoll.register(fd, events)

    def unwatch(self, fd: int) -> None:
        """Stop watching a descriptor. Idempotent."""
        if self._callbacks.pop(fd, None) is not None:
            self._epoll.unregister(fd)

    def _poll(self) -> None:
        for fd, _ in self._epoll.poll(0):
            callback = self._callbacks.get(fd)  # An earlier event may have ended this splice.
            if callback is not None:
                callback()


class Splice:
    """A kernel relay for one direction of a connection. The owner must not read the source meanwhile.

    The splice watches the sink while the pipe holds data, and the source while the pipe is empty.
    """

    __slots__ = (
        "_bytes_in_pipe",
        "_consecutive_small_reads",
        "_direction",
        "_owner",
        "_pipe_read_fd",
        "_pipe_write_fd",
        "_poller",
        "_sink",
        "_source",
    )

    def __init__(
        self, poller: SplicePoller, owner: SpliceOwner, direction: int, fds: tuple[int, int, int, int], data: bytes
    ) -> None:
        """Take ownership of `fds`: the source, the sink, and the read and write ends of the pipe."""
        self._poller = poller
        self._owner = owner
        self._direction = direction
        self._source, self._sink, self._pipe_read_fd, self._pipe_write_fd = fds
        self._consecutive_small_reads = 0
        self._bytes_in_pipe = os.write(self._pipe_write_fd, data)
        poller.watch(self._sink, select.EPOLLOUT, self._on_writable)

    def end(self) -> bytes:
        """End the splice, and return the data that was read from the source but not yet written to the sink."""
        for fd in (self._source, self._sink):
            # Unwatch before closing: epoll keeps reporting a closed descriptor while a duplicate of it is open.
            self._poller.unwatch(fd)
        unwritten_data = os.read(self._pipe_read_fd, self._bytes_in_pipe) if self._bytes_in_pipe else b""
        for fd in (self._pipe_read_fd, self._pipe_write_fd, self._source, self._sink):
            os.close(fd)
        return unwritten_data

    def _on_readable(self) -> None:
        owner = self._owner
        direction = self._direction
        max_bytes = min(owner.spliceable_bytes(direction), _PIPE_BYTES)
        try:
            count = os.splice(self._source, self._pipe_write_fd, max_bytes, flags=_SPLICE_FLAGS) if max_bytes > 0 else 0
        except BlockingIOError:
            return
        except OSError:
            owner.stop_splice(direction, broken_direction=direction)
            return
        if not count:  # At the end of the stream, the transport takes over and detects the EOF itself.
            owner.stop_splice(direction)
            return
        owner.on_spliced(direction, count)
        self._bytes_in_pipe = count
        self._consecutive_small_reads = self._consecutive_small_reads + 1 if count < _SMALL_READ_BYTES else 0
        if not self._drain_pipe():
            return
        if self._bytes_in_pipe:
            self._poller.unwatch(self._source)
            self._poller.watch(self._sink, select.EPOLLOUT, self._on_writable)
        elif self._consecutive_small_reads > _MAX_CONSECUTIVE_SMALL_READS:
            owner.stop_splice(direction)

    def _on_writable(self) -> None:
        if self._drain_pipe() and not self._bytes_in_pipe:
            self._poller.unwatch(self._sink)
            self._poller.watch(self._source, select.EPOLLIN, self._on_readable)

    def _drain_pipe(self) -> bool:
        """Write as much as the sink accepts. Return False if the sink failed and the splice has ended."""
        try:
            self._bytes_in_pipe -= os.splice(self._pipe_read_fd, self._sink, self._bytes_in_pipe, flags=_SPLICE_FLAGS)
        except BlockingIOError:
            return True
        except OSError:
            self._owner.stop_splice(self._direction, broken_direction=1 - self._direction)
            return False
        return True


class ConnectionSplicer:
    """Starts and stops the splices of one connection. It implements `SpliceOwner`."""

    __slots__ = ("_active_splices", "_endpoints", "_engine", "_splices", "_stats")

    def __init__(
        self,
        splices: SplicePoller,
        endpoints: tuple[SocketEndpoint, SocketEndpoint],
        engine: Engine,
        stats: ProxyCounters,
    ) -> None:
        """Create the splicer. `endpoints[direction]` is the endpoint of the socket that `direction` is read from."""
        self._splices = splices
        self._endpoints = endpoints
        self._engine = engine
        self._stats = stats
        self._active_splices: dict[int, Splice] = {}  # The key is the direction.

    def try_splice(self, direction: int, data: bytes) -> bool:
        """Start splicing with `data` if that is possible and worthwhile, and return whether it started.

        Splicing cannot start while earlier data is waiting in the write buffer or later data in the source's backlog,
        because the splice would overtake that data.
        """
        endpoint = self._endpoints[direction]
        source = endpoint.transport
        sink = self._endpoints[1 - direction].transport
        if source is None or sink is None or source.is_closing() or sink.is_closing():
            return False
        if endpoint.backlog or endpoint.pause_reasons & ~PAUSED_FOR_FAIRNESS or sink.get_write_buffer_size():
            return False
        if self.spliceable_bytes(direction) < MIN_SPLICE_BYTES or not (
            is_raw_transport(source) and is_raw_transport(sink)
        ):
            return False
        fds = (source.get_extra_info("socket").fileno(), sink.get_extra_info("socket").fileno())
        try:
            self._active_splices[direction] = self._splices.start(self, direction, *fds, data)
        except OSError:  # No pipe is available, so the data is relayed normally.
            return False
        self._endpoints[direction].pause(_PAUSED_WHILE_SPLICED)
        return True

    def spliceable_bytes(self, direction: int) -> int:
        """Return how many bytes of `direction` may be forwarded without inspection."""
        return self._engine.spliceable_bytes(direction)

    def on_spliced(self, direction: int, count: int) -> None:
        """Account for `count` bytes that were spliced."""
        self._engine.on_spliced(direction, count)
        if direction == UPSTREAM:
            self._stats.bytes_up += count
        else:
            self._stats.bytes_down += count

    def stop_splice(self, direction: int, broken_direction: int | None = None) -> None:
        """Stop splicing a direction, and write the data that is left in its pipe. Idempotent."""
        splice = self._active_splices.pop(direction, None)
        if splice is None:
            return
        unwritten_data = splice.end()
        sink = self._endpoints[1 - direction].transport
        if unwritten_data and sink is not None and not sink.is_closing():
            sink.write(unwritten_data)
        if (
            broken_direction is not None
            and (broken_transport := self._endpoints[broken_direction].transport) is not None
        ):
            # A socket reports an error only once. The splice has consumed it, so the transport would never notice.
            broken_transport.abort()
        self._endpoints[direction].resume(_PAUSED_WHILE_SPLICED)
