"""The kernel does not report the clients that it refuses at a closed port, so `RefusalEstimator` estimates them."""

from __future__ import annotations

from collections import deque
from pathlib import Path
from typing import Final

_USUAL: Final = 10  # The average covers services that get only one client every few seconds.
_SNMP: Final = Path("/proc/net/snmp")
_ROUNDING_TOLERANCE: Final = 1e-9  # Fractions that add up to a whole client must count as one.


class Resets:
    """Counts the TCP resets that this network namespace sends. Every refused connection causes one."""

    def __init__(self) -> None:
        self._known = _sent()

    def made(self, count: int) -> None:
        """Exclude resets that the proxy sent itself, for connections that it has already counted."""
        self._known += count

    def more(self) -> int:
        """Return the number of other resets since the last call."""
        previous = self._known
        self._known = _sent()
        return max(0, self._known - previous)


def _sent() -> int:
    names, values = (line.split() for line in _SNMP.read_text().splitlines() if line.startswith("Tcp:"))
    return int(values[names.index("OutRsts")])


class Refused:
    """Estimates how many clients the closed port of one proxy refuses in each second.

    Without an estimate, an outage would look like a period without traffic. Clients are assumed to keep arriving at
    their recent rate. The estimate never exceeds the number of resets that the kernel sent, so clients that have given
    up are not counted.
    """

    def __init__(self) -> None:
        self._came: deque[int] = deque(maxlen=_USUAL)
        self._due = 0.0

    def listened(self, arrivals: int) -> None:
        """Record the number of connections that arrived in a second in which the port was open."""
        self._came.append(arrivals)
        self._due = 0.0

    def refused(self, arrivals: int, resets: int) -> int:
        """Return the estimated number of clients that were refused in a second in which the port was closed.

        Args:
            arrivals: The connections that arrived in this second before the port closed.
            resets: The TCP resets that the kernel sent in this second.
        """
        if not self._came:
            return 0
        expected = max(self._came[-1], sum(self._came) / len(self._came))
        self._due += max(0.0, expected - arrivals)
        refused = int(self._due + _ROUNDING_TOLERANCE)
        self._due -= refused
        return min(refused, resets)
