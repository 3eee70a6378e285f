"""The `command` probe, which runs an executable and checks its exit code and output."""

import contextlib

from raftchaos.measurements.probe_failures import HelperFailed, ProbeFailure, UnexpectedExitCode, excerpt
from raftchaos.probes.access.cpu_limit import call_with_cpu_limit, check_text
from raftchaos.probes.access.interface import ProbeAccess, ProbeUnavailableError
from raftchaos.probes.catalog.command import CommandExpected, CommandParameters
from raftchaos.probes.probers.base import Prober


class CommandProber(Prober):
    """The prober for `command` probes, which run an executable from raftchaos's plug-in directory."""

    def __init__(self, _: CommandParameters, expect: CommandExpected, access: ProbeAccess) -> None:
        self._expect = expect
        self._access = access

    async def check(self) -> ProbeFailure | None:
        """Run the command and check its exit code and output."""
        try:
            exit_code, output = await self._access.run_privileged(self.key)
        except OSError as error:
            raise ProbeUnavailableError(HelperFailed(str(error))) from None
        with contextlib.suppress(ValueError):
            self.measured_value = float(output)
        if exit_code != self._expect.exit_code:
            return UnexpectedExitCode(exit_code, self._expect.exit_code, excerpt(output))
        if self._expect.output is None:
            return None
        return call_with_cpu_limit(check_text, self._expect.output, output)


PROBER = CommandProber
