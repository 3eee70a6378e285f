"""The `command`, `process` and `file` probes, which inspect the machine on which raftchaos runs.

A *probe* is a repeated check of a service, and a *prober* is the object that performs the checks of one probe.
"""

from __future__ import annotations

import contextlib
import time

from raftchaos.common import limits
from raftchaos.measurements.probe_failures import (
    CountOutOfRange,
    FileMissing,
    FileModifiedInFuture,
    FileUnreadable,
    HelperFailed,
    PendingOperation,
    ProbeFailure,
    StaleFile,
    UnexpectedExitCode,
    UnexpectedFile,
    excerpt,
)
from raftchaos.probes.catalog.command import CommandExpected, CommandParameters
from raftchaos.probes.catalog.file import FileExpected, FileParameters
from raftchaos.probes.catalog.process import ProcessExpected, ProcessParameters
from raftchaos.probes.probers.base import ProbeAccess, Prober, ProbeUnavailableError, call_with_cpu_limit, check_text
from raftchaos.probes.runtime.unprivileged_ops import read_public_file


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


class FileProber(Prober):
    """The prober for `file` probes, which inspect a world-readable file."""

    def __init__(self, parameters: FileParameters, expect: FileExpected, access: ProbeAccess) -> None:
        self._path = parameters.path
        self._expect = expect
        self._worker = access.create_worker("reading the file")
        self._max_bytes = 0 if expect.contains is None and expect.matches is None else limits.MAX_PROBE_BODY_BYTES

    async def check(self) -> ProbeFailure | None:
        """Check the existence, age and content of the file."""
        try:
            modified_at, content = await self._worker.run(read_public_file, self._path, self._max_bytes)
        except FileNotFoundError:
            return FileMissing(self._path) if self._expect.exists else None
        except OSError as error:
            raise ProbeUnavailableError(FileUnreadable(self._path, error.strerror or str(error))) from None
        if not self._expect.exists:
            return UnexpectedFile(self._path)
        age_seconds = time.time() - modified_at
        max_age_seconds = self._expect.changed_within_seconds
        if max_age_seconds is not None and age_seconds > max_age_seconds:
            return StaleFile(age_seconds, max_age_seconds)
        if max_age_seconds is not None and -age_seconds > max_age_seconds:
            raise ProbeUnavailableError(FileModifiedInFuture(-age_seconds))
        return call_with_cpu_limit(check_text, self._expect, content.decode(errors="replace"))

    def pending_operation(self) -> PendingOperation:
        """Return "file", so that a timeout is attributed to the file system and not to the service."""
        return "file"
