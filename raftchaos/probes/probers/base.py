"""The base class of all probers."""

import asyncio
from abc import ABC, abstractmethod

from raftchaos.measurements.probe_failures import (
    PendingOperation,
    ProbeFailure,
    ResponseTimeout,
)
from raftchaos.probes.results.metric_timing import MetricReading


class Prober(ABC):
    """Runs one probe repeatedly, one check at a time."""

    key = ""
    """The probe's cluster-wide ID.

    If the probe runs a command, the command receives this ID. A command that an experiment triggers as an action (a
    *hook*) can use the ID to detect that it was called twice.
    """
    timeout: asyncio.Timeout | None = None
    """The timeout of the current check."""
    measured_value: float | None = None
    """The number that the last check measured, if the probe type measures one."""
    metric_reading: MetricReading | None = None
    """The times that the last check describes, if the probe type reads metrics, which describe the past."""
    retry_after_seconds: float | None = None
    """The pause that the service asked for when the last check failed, if the probe type speaks HTTP."""

    async def prepare(self, timeout_seconds: float) -> None:
        """Do the work before a check that does not count toward its latency. Raises ProbeUnavailableError.

        An implementation limits its own waits. `timeout_seconds` is the timeout of the check.
        """

    @abstractmethod
    async def check(self) -> ProbeFailure | None:
        """Run the probe once, and return its failure or None if it passed. Raises ProbeUnavailableError."""

    def pending_operation(self) -> PendingOperation | None:
        """Return the preparatory operation that the probe is waiting for, such as a DNS lookup.

        None means that the probe is waiting for the service itself. In that case, a timeout is attributed to the
        service.
        """
        return None

    def attribute_timeout(self, timeout: ResponseTimeout) -> ProbeFailure:
        """Return the failure of a check that the service did not answer in time."""
        return timeout

    async def close(self) -> None:
        """Release the prober's resources after its last check."""
