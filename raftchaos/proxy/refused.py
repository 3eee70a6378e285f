"""The kernel does not report the clients that it refuses at a closed port, so `RefusalEstimator` estimates them."""

from __future__ import annotations

from collections import deque
from pathlib import Path
from typing import Final

_ARRIVAL_HISTORY_SECONDS: Final = 10  # The average covers services that get only one client every few seconds.
_SNMP_PATH: Final = Path("/proc/net/snmp")
_ROUNDING_TOLERANCE: Final = 1e-9  # Fractions that add up to a whole client must count as one.


class TcpResetCounter:
    """Counts the TCP resets that this network namespace sends. Every refused connection causes one."""

    def __init__(self) -> None:
        self._accounted = _read_resets_sent()

    def exclude(self, count: int) -> None:
        """Exclude resets that the proxy sent itself, for connections that it has already counted."""
        self._accounted += count

    def take_new(self) -> int:
        """Return the number of other resets since the last call."""
        previous = self._accounted
        self._accounted = _read_resets_sent()
        return max(0, self._accounted - previous)


def _read_resets_sent() -> int:
    names, values = (line.split() for line in _SNMP_PATH.read_text().splitlines() if line.startswith("Tcp:"))
    return int(values[names.index("OutRsts")])


class RefusalEstimator:
    """Estimates how many clients the closed port of one proxy refuses in each second.

    Without an estimate, an outage would look like a period without traffic. Clients are assumed to keep arriving at
    their recent rate. The estimate never exceeds the number of resets that the kernel sent, so clients that have given
    up are not counted.
    """

    def __init__(self) -> None:
        self._recent_arrivals: deque[int] = deque(maxlen=_ARRIVAL_HISTORY_SECONDS)
        self._fractional_clients = 0.0

    def record_open_second(self, arrivals: int) -> None:
        """Record the number of connections that arrived in a second in which the port was open."""
        self._recent_arrivals.append(arrivals)
        self._fractional_clients = 0.0

    def estimate_closed_second(self, arrivals: int, resets: int) -> int:
        """Return the estimated number of clients that were refused in a second in which the port was closed.

        Args:
            arrivals: The connections that arrived in this second before the port closed.
            resets: The TCP resets that the kernel sent in this second.
        """
        if not self._recent_arrivals:
            return 0
        expected = max(self._recent_arrivals[-1], sum(self._recent_arrivals) / len(self._recent_arrivals))
        self._fractional_clients += max(0.0, expected - arrivals)
        refused = int(self._fractional_clients + _ROUNDING_TOLERANCE)
        self._fractional_clients -= refused
        return min(refused, resets)
