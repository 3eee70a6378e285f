"""Connects the scan of a worker to the user's producer, and to the source that lists the jobs that are done."""

import asyncio
import contextlib
import functools
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Final

from raftchaos.capture.process import ProcessOptions, SupervisedProcess, open_pipe, start_process
from raftchaos.probes.jobs.commands import StderrTail, user_command
from raftchaos.probes.jobs.completions import CommandReader, CompletionReader, FileReader, UrlReader
from raftchaos.probes.jobs.producer import CommandProducer
from raftchaos.probes.jobs.tracker import JobTracker, new_ledger_id
from raftchaos.probes.results.job_ledger import JobLedger
from raftchaos.scan.inputs.plan import WorkerPlan
lazy from raftchaos.scan.targets.process import ScannedCommand

_EXIT_TIMEOUT_SECONDS: Final = 1.0


def create_job_tracker(plan: WorkerPlan, worker: ScannedCommand | None) -> JobTracker:
    """Return the tracker for a plan. Its producer starts with the first job, which must follow the worker's start."""
    ledger = JobLedger(new_ledger_id())
    reader: CompletionReader
    if isinstance(plan.done, Path):
        reader = FileReader(plan.done, ledger.id)
    elif isinstance(plan.done, str):
        reader = UrlReader(plan.done, ledger.id)
    else:
        reader = CommandReader(user_command(plan.done), ledger.id)
    start = functools.partial(
        _SupervisedProducer.start, plan.enqueue, captured_with=worker if plan.faults_producer else None
    )
    return JobTracker(ledger, CommandProducer(start), reader)


async def _open_output(
    own_ends: contextlib.ExitStack, producer_ends: contextlib.ExitStack
) -> tuple[asyncio.StreamReader, IO[bytes]]:
    """Return a stream and the file from which it receives. Each is closed by its stack."""
    own_end, producer_end = open_pipe()
    producer_ends.enter_context(producer_end)
    stream = asyncio.StreamReader()
    loop = asyncio.get_running_loop()
    transport, _ = await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(stream), own_end)
    own_ends.callback(transport.close)
    return stream, producer_end


@dataclass
class _SupervisedProducer:
    """A `ProducerProcess` under a supervisor, which can capture its connections, and stops it if the scan is killed."""

    process: SupervisedProcess
    stdin: asyncio.WriteTransport
    stdout: asyncio.StreamReader
    stderr: StderrTail
    files: contextlib.ExitStack

    @classmethod
    async def start(cls, command: Sequence[str], captured_with: ScannedCommand | None) -> _SupervisedProducer:
        """Start the producer. Its connections go through the same proxies as those of `captured_with`.

        Raises:
            UsageError: The command does not exist or is not executable.
        """
        start = captured_with.capture.start if captured_with and captured_with.is_captured else start_process
        loop = asyncio.get_running_loop()
        with contextlib.ExitStack() as on_error, contextlib.ExitStack() as producer_ends:
            producer_stdin, own_stdin = open_pipe()
            producer_ends.enter_context(producer_stdin)
            stdin, _ = await loop.connect_write_pipe(asyncio.Protocol, own_stdin)
            on_error.callback(stdin.close)
            stdout, producer_stdout = await _open_output(on_error, producer_ends)
            stderr_stream, producer_stderr = await _open_output(on_error, producer_ends)
            stderr = StderrTail(stderr_stream)
            on_error.callback(stderr.reader.cancel)
            options = ProcessOptions(stdin=producer_stdin, stdout=producer_stdout, stderr=producer_stderr)
            process = await start(command, options)
            return cls(process, stdin, stdout, stderr, on_error.pop_all())

    @property
    def exit_code(self) -> int | None:
        return self.process.exit_code()

    @property
    def last_error_line(self) -> str:
        return self.stderr.last_line

    async def wait_for_exit(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_EXIT_TIMEOUT_SECONDS):
                await self.process.wait()
                await asyncio.wait([self.stderr.reader])

    async def stop(self) -> None:
        with self.files:
            await self.process.stop(grace_seconds=0)
