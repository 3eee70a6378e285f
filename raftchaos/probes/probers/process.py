"""The `process` probe, which counts processes on the node that runs it."""

from raftchaos.measurements.probe_failures import CountOutOfRange, HelperFailed, PendingOperation, ProbeFailure
from raftchaos.probes.access.interface import ProbeAccess, ProbeUnavailableError
from raftchaos.probes.catalog.process import ProcessExpected, ProcessParameters
from raftchaos.probes.probers.base import Prober


class ProcessProber(Prober):
    """The prober for `process` probes, which count the running processes that match a pattern."""

    def __init__(self, _: ProcessParameters, expect: ProcessExpected, access: ProbeAccess) -> None:
        self._expect = expect
        self._access = access

    async def check(self) -> ProbeFailure | None:
        """Check the number of matching processes."""
        try:
            count = await self._access.run_privileged(self.key)
        except OSError as error:
            raise ProbeUnavailableError(HelperFailed(str(error))) from None
        self.measured_value = count
        minimum = self._expect.at_least
        maximum = self._expect.at_most
        if minimum <= count and (maximum is None or count <= maximum):
            return None
        return CountOutOfRange("processes", count, minimum, maximum)

    def pending_operation(self) -> PendingOperation:
        """Return "processes", so that a timeout is attributed to listing the processes and not to the service."""
        return "processes"


PROBER = ProcessProber
