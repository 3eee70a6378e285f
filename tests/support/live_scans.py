"""The entry point of the tests' live scans, which lets at most one scan run for each core.

A scan's verdicts depend on timeouts, so scans that compete for a core miss weaknesses or run out of time.
"""

import contextlib
import errno
import os
import signal
import socket
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from tests.support.scan_recordings.plugin import recorded_scan

_RAFTCHAOS = str(Path(sys.executable).with_name("raftchaos"))
_MAX_WAIT_SECONDS = 4 * 3600
"""This only ends a wait behind workers that hang. Others may get a free core first, so a wait can last many scans."""
_POLL_SECONDS = 0.05


@contextlib.contextmanager
def live_scan(name: str | None = None) -> Iterator[list[str]]:
    """Reserve a core during the block, and yield the command `raftchaos scan`, to which the caller adds its options.

    The scan is recorded. If the test fails, the recording is kept, and its report says where.

    Args:
        name: A name such as `shops/python-weak`, which is unique among all tests. `--renew-recordings` stores the scan
            in the corpus under this name. The scans that only test the command or its replays have none.
    """
    with _CORES.reserved(), recorded_scan(name) as options:
        yield [_RAFTCHAOS, "scan", *options]


def reserved_core() -> contextlib.AbstractContextManager[None]:
    """Reserve a core during the block, for a test that must know when its `live_scan` begins."""
    return _CORES.reserved()


class Cores:
    """A counting semaphore that all processes with the same `group` share.

    A core is reserved by binding an abstract Unix socket, which the kernel releases even if its process is killed.
    """

    def __init__(self, group: str, count: int) -> None:
        self._addresses = [f"\0raftchaos-scans-{group}-{number}" for number in range(count)]
        self._has_core = False

    @contextlib.contextmanager
    def reserved(self) -> Iterator[None]:
        """Hold a core during the block. The wait for it does not count against the timeout of the test.

        Nested blocks share a core, because tests that each hold one and wait for a second would deadlock.

        Raises:
            TimeoutError: No core has become free.
        """
        if self._has_core:
            yield
            return
        with socket.socket(socket.AF_UNIX) as reservation:
            with _test_timeout_paused():
                self._wait_for_core(reservation)
            self._has_core = True
            try:
                yield
            finally:
                self._has_core = False

    def _wait_for_core(self, reservation: socket.socket) -> None:
        deadline = time.monotonic() + _MAX_WAIT_SECONDS
        while not any(_try_to_bind(reservation, address) for address in self._addresses):
            if time.monotonic() > deadline:
                raise TimeoutError(f"Found no free core for a scan in {_MAX_WAIT_SECONDS} s. Look for a hanging test.")
            time.sleep(_POLL_SECONDS)


def _try_to_bind(reservation: socket.socket, address: str) -> bool:
    try:
        reservation.bind(address)
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise
        return False
    return True


@contextlib.contextmanager
def _test_timeout_paused() -> Iterator[None]:
    """Stop the interval timer with which pytest-timeout ends a test, and let it continue after the block."""
    remaining_seconds, _ = signal.setitimer(signal.ITIMER_REAL, 0)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, remaining_seconds)


_CORES = Cores(os.environ.get("PYTEST_XDIST_TESTRUNUID", str(os.getpid())), len(os.sched_getaffinity(0)))
"""The cores that the workers of this pytest run share."""
