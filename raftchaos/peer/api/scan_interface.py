"""The interfaces along which a scan's faults reach the proxies, and along which their calls come back.

    engine -> ScanSession -> HTTP -> ScanServices -> ScanCommand -> control socket -> the fault `scan`

A scan has a *lease* of its own, in addition to that of its node. Every message of its client renews it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from raftchaos.cluster.messages.scans import ExchangeResponse
from raftchaos.experiments.results.scan_report import ScanReport
from raftchaos.proxy.spec.trials import TrialFault


class ScanServices(Protocol):
    """The scans of one node, as its API sees them.

    Every method acts for the current caller, and raises:

    - `NotFound` if the task is not a scan on this node;
    - `Forbidden` if the caller has not submitted the task;
    - `ScanEnded` if the task has ended or is ending;
    - `ProxyUnavailable` if the proxy process does not respond, in which case the call may be repeated.
    """

    async def open(self, task_id: str) -> None:
        """Wait until the proxies of an accepted scan record calls.

        Raises:
            Refused: The scan would have to wait for other faults, or did not start in time. Its task is cancelled.
        """
        ...

    async def exchange(
        self, task_id: str, sequence: int, faults: Sequence[TrialFault], sought_values: Sequence[str] = ()
    ) -> ExchangeResponse:
        """Carry out an exchange; see `ScanSession.exchange`. Repeating the latest `sequence` repeats its response."""
        ...

    async def renew(self, task_id: str) -> None:
        """Renew the lease of a scan."""
        ...

    async def finish(self, task_id: str, scan: ScanReport) -> None:
        """Store the result of a scan, and wait a few seconds at most until its task has ended."""
        ...
