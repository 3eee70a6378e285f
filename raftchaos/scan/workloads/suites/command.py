"""A test command as the only request of a scan."""

from __future__ import annotations

import asyncio

from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.profiles import RequestKind
from raftchaos.scan.targets.process import ScannedCommand
from raftchaos.scan.wording.sentences import describe_exit
from raftchaos.scan.workloads.requests import Service


class SuiteFailed(Exception):
    """A test fails although no fault is active. The message quotes its output, so it is never stored."""


class CommandSuite:
    """A test command that can only be run as a whole."""

    def __init__(self, command: ScannedCommand, timeout: float) -> None:
        self._command = command
        self._timeout = timeout
        self._request = CommandRequest(command)

    async def run_without_faults(self) -> Service:
        """Run the command once, and return it as a request. Raise `SuiteFailed` if it fails."""
        await self.verify()
        return Service([self._request])

    async def verify(self) -> None:
        """Run the command once, and raise `SuiteFailed` if it fails."""
        outcome = await self._request.send(self._timeout)
        if not outcome.is_good:
            ending = f"was still running after {self._timeout:g} s"
            if outcome.exit_code is not None:
                ending = describe_exit(outcome.exit_code)
            raise SuiteFailed(f"the test command {ending}; {self._command.describe_output()}")


class CommandRequest:
    """A `ScanRequest` that runs a test command. The log holds the output of the latest run."""

    writes = False
    """The exit code of a test does not tell a client that something was stored."""
    kind = RequestKind.COMMAND
    is_webhook = False
    unique_values = ()

    def __init__(self, command: ScannedCommand) -> None:
        self.name = command.name
        self._command = command

    async def prepare(self) -> None:
        """Do nothing, because tests prepare themselves."""

    async def send(self, timeout: float) -> Outcome:
        """Run the command once, and stop whatever it leaves running."""
        self._command.clear_log()
        try:
            process = await self._command.start()
            async with asyncio.timeout(timeout):
                exit_code = await process.wait()
        except TimeoutError:
            return Outcome(OutcomeKind.NO_RESPONSE)
        finally:
            await self._command.stop()
        return Outcome(OutcomeKind.EXIT_CODE if exit_code else OutcomeKind.GOOD, exit_code=exit_code)
