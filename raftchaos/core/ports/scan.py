"""The interfaces along which a scan's faults reach the proxies, and along which their calls come back.

    engine -> ScanSession -> HTTP -> ScanServices -> ScanCommand -> control socket -> the fault `scan`

A scan has a *lease* of its own, in addition to that of its node. Every message of its client renews it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from msgspec import field

from raftchaos.core.ports.proxy_spec import BootTime
from raftchaos.model.api.scan_report import ScanReport
from raftchaos.model.api.scans import ExchangeResponse
from raftchaos.model.reasons.scan import ScanObstacle
from raftchaos.model.scan.trials import Trace, TrialFault
from raftchaos.records.record import Count, Record


class ScanSession(Protocol):
    """A running scan task on a peer. `Client.start_scan` returns one, which its caller must also finish."""

    async def exchange(self, faults: Sequence[TrialFault]) -> Trace:
        """Make exactly these faults active, and return the trace since the previous exchange once they are in effect.

        A fault whose ID is already active keeps its state and the calls that it holds. Any other active fault is
        reverted. Concurrent calls are carried out one after the other.

        Raises:
            ScanEnded: The task has ended, for example because of a halt. All of its faults are reverted.
            UsageError: A fault is invalid, or its proxy is not part of the scan. Nothing has changed.
        """
        ...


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

    async def exchange(self, task_id: str, sequence: int, faults: Sequence[TrialFault]) -> ExchangeResponse:
        """Carry out an exchange; see `ScanSession.exchange`. Repeating the latest `sequence` repeats its response."""
        ...

    async def renew(self, task_id: str) -> None:
        """Renew the lease of a scan."""
        ...

    async def finish(self, task_id: str, scan: ScanReport) -> None:
        """Store the result of a scan, and wait a few seconds at most until its task has ended."""
        ...


class ScanCommand(Record, frozen=True, forbid_unknown_fields=False):
    """A message from the main process to the `scan` faults of one run. It renews the scan's lease."""

    key_prefix: str
    """Selects the faults whose keys are `<key_prefix>@<proxy>`."""
    sent_at: BootTime
    """The time from which the renewed lease counts, even if the proxy process reads the message later."""
    is_first: bool = False
    """Whether this message opens the scan. A fault that has missed it was injected anew after a restart."""
    sequence: Count | None = None
    """The number of the exchange, or None if the message only renews the lease."""
    faults: tuple[TrialFault, ...] = ()
    """The faults of the exchange, with parameters as in a `FaultSpec`."""


class ScanReply(Record, frozen=True, forbid_unknown_fields=False):
    """The proxy process's reply to a `ScanCommand`."""

    is_active: bool = True
    """Whether the scan continues. If not, its faults have been reverted."""
    obstacle: ScanObstacle | None = None
    """The reason why the scan cannot continue, or None if its run was ended from outside."""
    trace: Trace = field(default_factory=Trace)
    has_more: bool = False
