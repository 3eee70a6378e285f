"""Share one expensive scan, such as a scan of /proc, among concurrent threads.

With shared scans, reverting a hundred faults at once takes about as many scans as reverting one.

This module may use only the standard library, because it is imported by the reaper, a small watchdog process.
"""

import threading
import time
from collections.abc import Callable
from typing import NamedTuple


class _ScanResult[T](NamedTuple):
    started_at_ns: int
    value: T


class SharedScan[T]:
    """A callable that runs one scan for all waiting threads.

    A caller never receives the result of a scan that started before its call.
    """

    def __init__(self, scan: Callable[[], T]) -> None:
        self._scan = scan
        self._lock = threading.Lock()
        self._latest: _ScanResult[T] | None = None

    def __call__(self) -> T:
        """Return the result of a fresh scan. It is shared with other callers and must not be modified."""
        called_at = time.monotonic_ns()
        with self._lock:
            if self._latest is None or self._latest.started_at_ns <= called_at:
                self._latest = _ScanResult(time.monotonic_ns(), self._scan())
            return self._latest.value
