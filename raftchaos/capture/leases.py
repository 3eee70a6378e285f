"""The leases under which a scan suspends a captured program. Another process resumes it if the scan itself freezes."""

import asyncio
import contextlib
import math
import time
from collections.abc import Callable, Iterator

from raftchaos.common import limits


class PauseLease:
    """The time for which a program may stay suspended."""

    def __init__(self) -> None:
        self.has_expired = False
        """Whether a renewal has come too late, so that the program has been resumed."""
        self._end = math.inf

    def renew(self) -> float:
        """Extend the lease, and return its end on the monotonic clock."""
        now = time.monotonic()
        self.has_expired |= now >= self._end
        self._end = now + limits.SCAN_LEASE
        return self._end


@contextlib.contextmanager
def leased_pause(announce: Callable[[float | None], None]) -> Iterator[PauseLease]:
    """Keep renewing the lease of a pause within a block.

    Args:
        announce: Tells the process that enforces the lease its end on the monotonic clock, and finally None.
    """
    lease = PauseLease()
    announce(lease.renew())
    try:
        with renewing(lambda: announce(lease.renew())):
            yield lease
    finally:
        announce(None)
        lease.renew()  # This notices an expiry since the last renewal.


@contextlib.contextmanager
def renewing(renew: Callable[[], None]) -> Iterator[None]:
    """Call a function after each `limits.SCAN_RENEWAL_INTERVAL` that passes within a block."""
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def renew_and_repeat() -> None:
        nonlocal timer
        renew()
        timer = loop.call_later(limits.SCAN_RENEWAL_INTERVAL, renew_and_repeat)

    timer = loop.call_later(limits.SCAN_RENEWAL_INTERVAL, renew_and_repeat)
    try:
        yield
    finally:
        timer.cancel()
