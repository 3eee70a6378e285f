"""The messages about a scan that the main process and the proxy process exchange."""

from __future__ import annotations

from msgspec import field

from raftchaos.common.records.record import Count, Record
from raftchaos.proxy.results.scan_obstacles import ScanObstacle
from raftchaos.proxy.spec.proxy_spec import BootTime
from raftchaos.proxy.spec.trials import Trace, TrialFault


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
    sought_values: tuple[str, ...] = ()
    """The values for which calls are searched until the next exchange."""


class ScanReply(Record, frozen=True, forbid_unknown_fields=False):
    """The proxy process's reply to a `ScanCommand`."""

    is_active: bool = True
    """Whether the scan continues. If not, its faults have been reverted."""
    obstacle: ScanObstacle | None = None
    """The reason why the scan cannot continue, or None if its run was ended from outside."""
    trace: Trace = field(default_factory=Trace)
    has_more: bool = False
