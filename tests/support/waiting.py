"""Helpers that poll for events in other tasks, threads and processes."""

import asyncio
import contextlib
import os
import socket
from collections.abc import AsyncIterator, Awaitable, Callable

BLOCKING_TIMEOUT_SECONDS = 600.0
"""Long enough to import statsmodels with a fiftieth of a processor."""
CLOSING_SECONDS = 5.0
"""How long connections get to finish closing. They need milliseconds; only a real leak takes all of this time."""


async def until(condition: Callable[[], object], seconds: float = 30.0) -> None:
    """Poll until the condition holds, without blocking the event loop.

    Raises:
        TimeoutError: The condition did not hold within `seconds`.
    """
    async with asyncio.timeout(seconds):
        # An arbitrary condition has no event to wait for.
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.005)


@contextlib.asynccontextmanager
async def connections_finish_closing() -> AsyncIterator[None]:
    """After the block, keep the event loop running until the network sockets that it opened are closed.

    `close()` on a transport only begins to close it: TLS still exchanges `close_notify`, and the other end has yet to
    read the end of the stream. If the loop stops first, both ends leak, which depends on the kernel's timing. A socket
    that is never closed is left for `tests.support.leaks` to report.
    """
    initial_sockets = _tcp_sockets()
    yield
    with contextlib.suppress(TimeoutError):
        await until(lambda: _tcp_sockets() <= initial_sockets, CLOSING_SECONDS)


async def finish_closing_after[T](work: Awaitable[T]) -> T:
    """Await `work` within `connections_finish_closing`; for tests that run an event loop of their own."""
    async with connections_finish_closing():
        return await work


def _tcp_sockets() -> set[int]:
    """Return the inode numbers of this process's open TCP sockets."""
    inodes = set()
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        with contextlib.suppress(OSError):  # It is not a socket, or was closed meanwhile.
            borrowed = socket.socket(fileno=descriptor)
            is_tcp = borrowed.family in (socket.AF_INET, socket.AF_INET6) and borrowed.type == socket.SOCK_STREAM
            borrowed.detach()
            if is_tcp:
                inodes.add(os.fstat(descriptor).st_ino)
    return inodes
