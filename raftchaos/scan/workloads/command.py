"""A test command as the only request of a scan."""

from __future__ import annotations

import asyncio

from raftchaos.scan.history.outcomes import Outcome, OutcomeKind
from raftchaos.scan.targets.process import ScannedCommand


class CommandRequest:
    """A `ScanRequest` that runs a test command. The log holds the output of the latest run."""

    writes = False
    """The exit code of a test does not tell a client that something was stored."""
    is_concurrent = False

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
