"""The operation that a scan's proxy process has in addition to those of `raftchaos.proxy.control`."""

from typing import Final

from msgspec import field

from raftchaos.common.records.record import Record
from raftchaos.proxy.spec.proxy_spec import BootTime
from raftchaos.scan.model.trace import Trace, TrialFault

OPERATION: Final = "trial"


class TrialCommand(Record, frozen=True):
    """A request that renews the lease on the faults. With `faults`, it also replaces them and fetches the trace."""

    sent_at: BootTime
    """The time from which the renewed lease counts, even if the proxy process reads the request later."""
    faults: tuple[TrialFault, ...] | None = None
    """The faults that are to be active, with parameters as in a `FaultSpec`."""
    sought_values: tuple[str, ...] = ()
    """The values for which calls are searched until the faults are next replaced."""


class TrialReply(Record, frozen=True):
    """The reply to a `TrialCommand`, which is sent once its faults are in effect."""

    has_expired: bool = False
    """Whether the lease has ever ended while a fault was active. The process then accepts no further faults."""
    trace: Trace = field(default_factory=Trace)
    has_more: bool = False
    """Whether further calls did not fit into the reply."""
    log_lines: tuple[tuple[int, str], ...] = ()
    """The level and the text of each line that the process has logged since the previous reply."""
