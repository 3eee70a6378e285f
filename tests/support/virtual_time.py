"""An event loop whose time jumps to the next timer, so that long protocols run quickly and repeatably."""

from __future__ import annotations

import asyncio
import selectors
from collections.abc import Callable, Coroutine
from typing import Any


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
