"""An event loop whose time jumps to the next timer, so that long protocols run quickly and repeatably."""

import asyncio
import contextlib
import selectors
import socket
from collections.abc import Callable, Coroutine, Iterator
from typing import Any
from unittest import mock

_ITERATION_SECONDS = 0.000_02
"""The virtual time that one iteration of the loop takes, so that a cause has an earlier timestamp than its effect."""
_MAX_PACKETS_IN_SEQUENCE = 3
"""The most packets that the kernel exchanges before it notifies a process, which are those of TCP's handshake."""
_DELIVERY_TIMEOUT_SECONDS = 30.0


class _JumpingSelector(selectors.DefaultSelector):  # type: ignore[misc,valid-type]
    """A selector that never blocks, and advances the virtual time by the timeout instead."""

    now = 0.0

    def select(self, timeout: float | None = None) -> list[Any]:
        if timeout is None:
            raise RuntimeError("every task waits for something that never comes")
        self.now += max(timeout, 0.0)
        return super().select(0)


class VirtualLoop(asyncio.SelectorEventLoop):
    """An event loop that runs in virtual time."""

    def __init__(self) -> None:
        self._virtual_selector = _JumpingSelector()
        super().__init__(self._virtual_selector)

    def time(self) -> float:
        return self._virtual_selector.now

    def run_in_executor(self, executor: Any, function: Callable[..., Any], *arguments: Any) -> asyncio.Future[Any]:  # type: ignore[override]
        """Run the function in the loop's next iteration, because virtual time would not wait for a thread."""

        async def call() -> Any:
            return function(*arguments)

        return self.create_task(call())


class VirtualClock:
    """The clocks of a machine in virtual time."""

    def __init__(self, offset: float = 1000.0) -> None:
        self.offset = offset
        self.wall_offset = 0.0

    def suspend(self, seconds: float) -> None:
        """Simulate a suspended machine: the boot clock advances, but the loop's timers do not."""
        self.offset += seconds

    def boot(self) -> float:
        return asyncio.get_running_loop().time() + self.offset

    def wall(self) -> float:
        return 1_700_000_000.0 + self.wall_offset + asyncio.get_running_loop().time()


def run_virtually(main: Callable[[], Coroutine[Any, Any, None]]) -> None:
    """Run a coroutine function in virtual time."""
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        runner.run(main())


@contextlib.contextmanager
def running_loop_in_virtual_time() -> Iterator[None]:
    """Make the running loop jump to its next timer whenever it is idle.

    Unlike `VirtualLoop`, this suits a loop that pytest has created, and code that uses loopback sockets, provided that
    both ends belong to this loop. Time stands still while the loop's executor has work, but it does not wait for any
    other thread or process. That rules out the API client, which sends its requests in threads of its own.
    """
    loop = asyncio.get_running_loop()
    selector = loop._selector  # type: ignore[attr-defined]
    real_select = selector.select
    real_run_in_executor = loop.run_in_executor
    executor_jobs: set[asyncio.Future[Any]] = set()
    now = loop.time()

    def time() -> float:
        return now

    def run_in_executor(*arguments: Any) -> asyncio.Future[Any]:
        job = real_run_in_executor(*arguments)
        executor_jobs.add(job)
        job.add_done_callback(executor_jobs.discard)
        return job

    def select(timeout: float | None) -> list[Any]:
        nonlocal now
        now += _ITERATION_SECONDS
        if timeout is None or timeout <= 0:
            return real_select(timeout)
        if executor_jobs:
            return real_select(None)
        for _ in range(_MAX_PACKETS_IN_SEQUENCE):
            # A busy kernel may deliver loopback packets later, but in order. So this one arrives after those in flight.
            marker.send(b"x")
            marker.recv(1)
            if events := real_select(0):
                return events
        now += timeout
        return []

    with socket.socket(type=socket.SOCK_DGRAM) as marker:
        marker.settimeout(_DELIVERY_TIMEOUT_SECONDS)
        marker.bind(("127.0.0.1", 0))
        marker.connect(marker.getsockname())
        with (
            mock.patch.object(selector, "select", select),
            mock.patch.multiple(loop, time=time, run_in_executor=run_in_executor),
        ):
            yield
