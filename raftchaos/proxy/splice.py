"""`Splice` moves the data of one direction, and `SplicePoller` watches the sockets of all splices."""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import select
from collections.abc import Callable
from typing import Final, Protocol

from raftchaos import limits

_PROXY_SPLICE_PIPE: Final = 512 * 1024  # This much data of one direction can wait in the kernel.
_PROXY_SPLICES: Final = 64  # Their pipes use half of the kernel's allowance for one user.

_FLAGS = os.SPLICE_F_MOVE | os.SPLICE_F_NONBLOCK
_SMALL = limits.PROXY_SPLICE_READ // 8
_SMALL_IN_A_ROW = 16  # After this many small reads, the transfer no longer counts as bulk.


class Spliced(Protocol):
    """The interface that a splice needs from its connection."""

    def untouched(self, direction: int) -> int:
        """Return how many bytes of `direction` may be forwarded without inspection. The result may be negative."""
        ...

    def spliced(self, direction: int, count: int) -> None:
        """Account for `count` bytes that were read from the source of `direction`."""
        ...

    def unsplice(self, direction: int, broken_direction: int | None = None) -> None:
        """Stop the splice. `broken_direction` is the direction whose source socket has failed, if any."""
        ...


class Splices:
    """Creates the splices of the process, and watches their sockets with its own epoll instance.

    The event loop's poller is not suitable, because it drops a failed socket that may still have data to read.
    """

    def __init__(self) -> None:
        """Create the epoll instance. Raises OSError if there is no free file descriptor."""
        self._epoll = select.epoll()
        self._ready: dict[int, Callable[[], None]] = {}
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(self._epoll.fileno(), self._look)

    def close(self) -> None:
        """Close the epoll instance. All splices must have ended."""
        self._loop.remove_reader(self._epoll.fileno())
        self._epoll.close()

    def begin(self, owner: Spliced, direction: int, source: int, sink: int, data: bytes) -> Splice:
        """Start a splice that writes `data` to the socket `sink`, followed by whatever arrives at `source`.

        Raises:
            OSError: There are too many splices, or no suitable pipe is available.
        """
        if len(self._ready) >= _PROXY_SPLICES:
            raise OSError("the limit of spliced streams is reached")
        with contextlib.ExitStack() as cleanup:
            pipe_read_fd, pipe_write_fd = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
            cleanup.callback(os.close, pipe_read_fd)
            cleanup.callback(os.close, pipe_write_fd)
            if fcntl.fcntl(pipe_write_fd, fcntl.F_SETPIPE_SZ, _PROXY_SPLICE_PIPE) < len(data):
                raise OSError("the pipe is too small")
            # The splice uses duplicates, because a transport may close its descriptor and the number may be reused.
            source_copy = os.dup(source)
            cleanup.callback(os.close, source_copy)
            fds = (source_copy, os.dup(sink), pipe_read_fd, pipe_write_fd)
            cleanup.pop_all()
        return Splice(self, owner, direction, fds, data)

    def watch(self, fd: int, events: int, callback: Callable[[], None]) -> None:
        """Call `callback` whenever one of the epoll `events` occurs on the descriptor."""
        self._ready[fd] = callback
        self._epoll.register(fd, events)

    def unwatch(self, fd: int) -> None:
        """Stop watching a descriptor. Idempotent."""
        if self._ready.pop(fd, None) is not None:
            self._epoll.unregister(fd)

    def _look(self) -> None:
        for fd, _ in self._epoll.poll(0):
            callback = self._ready.get(fd)  # An earlier event may have ended this splice.
            if callback is not None:
                callback()


class Splice:
    """A direction of a connection whose data the kernel is moving. The owner must not read the source meanwhile.

    The splice watches the sink while the pipe holds data, and the source while the pipe is empty.
    """

    __slots__ = ("_direction", "_held", "_into", "_out_of", "_owner", "_sink", "_small", "_source", "_splices")

    def __init__(
        self, poller: Splices, owner: Spliced, direction: int, fds: tuple[int, int, int, int], data: bytes
    ) -> None:
        """Take ownership of `fds`: the source, the sink, and the read and write ends of the pipe."""
        self._splices = poller
        self._owner = owner
        self._direction = direction
        self._source, self._sink, self._out_of, self._into = fds
        self._small = 0
        self._held = os.write(self._into, data)
        poller.watch(self._sink, select.EPOLLOUT, self._writable)

    def end(self) -> bytes:
        """End the splice, and return the data that was read from the source but not yet written to the sink."""
        for fd in (self._source, self._sink):
            # Unwatch first: epoll reports a closed descriptor while its socket exists.
            self._splices.unwatch(fd)
        unwritten = os.read(self._out_of, self._held) if self._held else b""
        for fd in (self._out_of, self._into, self._source, self._sink):
            os.close(fd)
        return unwritten

    def _readable(self) -> None:
        owner = self._owner
        direction = self._direction
        max_bytes = min(owner.untouched(direction), _PROXY_SPLICE_PIPE)
        try:
            count = os.splice(self._source, self._into, max_bytes, flags=_FLAGS) if max_bytes > 0 else 0
        except BlockingIOError:
            return
        except OSError:
            owner.unsplice(direction, broken_direction=direction)
            return
        if not count:  # If this is the end of the stream, the transport will read it again.
            owner.unsplice(direction)
            return
        owner.spliced(direction, count)
        self._held = count
        self._small = self._small + 1 if count < _SMALL else 0
        if not self._give():
            return
        if self._held:
            self._splices.unwatch(self._source)
            self._splices.watch(self._sink, select.EPOLLOUT, self._writable)
        elif self._small > _SMALL_IN_A_ROW:
            owner.unsplice(direction)

    def _writable(self) -> None:
        if self._give() and not self._held:
            self._splices.unwatch(self._sink)
            self._splices.watch(self._source, select.EPOLLIN, self._readable)

    def _give(self) -> bool:
        """Write as much as the sink accepts. Return False if the sink failed and the splice has ended."""
        try:
            self._held -= os.splice(self._out_of, self._sink, self._held, flags=_FLAGS)
        except BlockingIOError:
            return True
        except OSError:
            self._owner.unsplice(self._direction, broken_direction=1 - self._direction)
            return False
        return True
