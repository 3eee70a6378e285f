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


class SharedScan(Generic[T]):
    """A callable that runs one scan for all waiting threads.

    A caller never receives the result of a scan that started before its call.
    """

    def __init__(self, scan: Callable[[], T]) -> None:
        self._scan = scan
        self._lock = threading.Lock()
        self._latest: tuple[int, T] | None = None
        """The start time of the latest scan, and its result."""

    def __call__(self) -> T:
        """Return the result of a fresh scan. It is shared with other callers and must not be modified."""
        called_at = time.monotonic_ns()
        with self._lock:
            if self._latest is None or self._latest[0] <= called_at:
                self._latest = time.monotonic_ns(), self._scan()
            return self._latest[1]
