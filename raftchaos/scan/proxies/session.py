"""The interface through which a scan switches faults at a peer, and receives the calls that the proxies saw."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from raftchaos.proxy.spec.trials import Trace, TrialFault


class ScanSession(Protocol):
    """A running scan task on a peer. `Client.start_scan` returns one, which its caller must also finish."""

    async def exchange(self, faults: Sequence[TrialFault], sought_values: Sequence[str] = ()) -> Trace:
        """Make exactly these faults active, and return the trace since the previous exchange once they are in effect.

        A fault whose ID is already active keeps its state and the calls that it holds. Any other active fault is
        reverted. Concurrent calls are carried out one after the other.

        Args:
            sought_values: Until the next exchange, a new call that contains one of these gets `has_request_data`.

        Raises:
            ScanEnded: The task has ended, for example because of a halt. All of its faults are reverted.
            UsageError: A fault is invalid, or its proxy is not part of the scan. Nothing has changed.
        """
        ...
