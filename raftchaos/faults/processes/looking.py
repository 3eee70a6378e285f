"""Share one expensive scan, such as a scan of /proc, among concurrent threads.

Reverting a hundred faults at once then takes about as many scans as reverting one. The reaper imports this module, so
it may use only the standard library.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")


class SharedLook(Generic[T]):
    """A callable that runs one scan for all waiting threads.

    A caller never receives the result of a scan that started before its call.
    """

    def __init__(self, scan: Callable[[], T]) -> None:
        self._look = scan
        self._turn = threading.Lock()
        self._newest: tuple[int, T] | None = None
        """The start time of the latest scan, and its result."""

    def __call__(self) -> T:
        """Return the result of a fresh scan. It is shared with other callers and must not be modified."""
        called_at = time.monotonic_ns()
        with self._turn:
            if self._newest is None or self._newest[0] <= called_at:
                self._newest = time.monotonic_ns(), self._look()
            return self._newest[1]
