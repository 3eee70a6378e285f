"""A batch job, such as a nightly import: a command that gets no requests, does its work, and exits.

The job is the only request of its scan. Each send is one run, and the exit code takes the place of a response.
"""

import asyncio

from raftchaos.scan.model.outcomes import Outcome, OutcomeKind
from raftchaos.scan.model.profiles import RequestKind
from raftchaos.scan.targets.process import ScannedCommand
from raftchaos.scan.wording.sentences import describe_exit


class BatchJobFailed(Exception):
    """A batch job fails although no fault is active. The message quotes its output, so it is never stored."""


class BatchJob:
    """A `ScanRequest` that runs a command to its end. The command's log holds the output of the latest run."""

    writes = True
    """A job always counts as writing: exit code 0 says that it has stored whatever it had to."""
    kind = RequestKind.BATCH_JOB
    is_webhook = False
    unique_values = ()

    def __init__(self, command: ScannedCommand) -> None:
        self.name = command.name
        self._command = command

    async def prepare(self) -> None:
        """Do nothing, because a job logs in by itself."""

    async def send(self, timeout: float) -> Outcome:
        """Run the job once, and stop whatever it leaves running."""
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

    async def verify(self, timeout: float) -> None:
        """Run the job while no fault is active, and raise `BatchJobFailed` unless it exits with 0 in time."""
        outcome = await self.send(timeout)
        if not outcome.is_good:
            ending = f"was still running after {timeout:g} s"
            if outcome.exit_code is not None:
                ending = describe_exit(outcome.exit_code)
            raise BatchJobFailed(f"the batch job {ending}; {self._command.describe_output()}")
