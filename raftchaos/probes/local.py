"""The `command`, `process` and `file` probes, which inspect the node on which they run."""

from __future__ import annotations

import contextlib
import time

from raftchaos import limits
from raftchaos.model.probe_failures import (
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
from raftchaos.model.probes.command import CommandExpected, CommandParameters
from raftchaos.model.probes.file import FileExpected, FileParameters
from raftchaos.model.probes.process import ProcessExpected, ProcessParameters
from raftchaos.probes.asking import CannotAsk, Means, Question, check_text, judged
from raftchaos.probes.opening import public_file


class CommandQuestion(Question):
    """The prober for `command` probes, which run an executable from the peer's plug-in directory."""

    def __init__(self, _: CommandParameters, expect: CommandExpected, access: Means) -> None:
        self._expect = expect
        self._means = access

    async def ask(self) -> ProbeFailure | None:
        """Run the command and check its exit code and output."""
        try:
            exit_code, output = await self._means.power(self.key)
        except OSError as error:
            raise CannotAsk(HelperFailed(str(error))) from None
        with contextlib.suppress(ValueError):
            self.found = float(output)
        if exit_code != self._expect.exit_code:
            return UnexpectedExitCode(exit_code, self._expect.exit_code, excerpt(output))
        if self._expect.output is None:
            return None
        return judged(check_text, self._expect.output, output)


class ProcessQuestion(Question):
    """The prober for `process` probes, which count the running processes that match a pattern."""

    def __init__(self, _: ProcessParameters, expect: ProcessExpected, access: Means) -> None:
        self._expect = expect
        self._means = access

    async def ask(self) -> ProbeFailure | None:
        """Check the number of matching processes."""
        try:
            count = await self._means.power(self.key)
        except OSError as error:
            raise CannotAsk(HelperFailed(str(error))) from None
        self.found = count
        minimum = self._expect.at_least
        maximum = self._expect.at_most
        if minimum <= count and (maximum is None or count <= maximum):
            return None
        return CountOutOfRange("processes", count, minimum, maximum)

    def pending_operation(self) -> PendingOperation:
        """Blame a timeout on the listing of the processes, not on the service."""
        return "processes"


class FileQuestion(Question):
    """The prober for `file` probes, which inspect a file that every user may read."""

    def __init__(self, parameters: FileParameters, expect: FileExpected, access: Means) -> None:
        self._path = parameters.path
        self._expect = expect
        self._apart = access.apart("the reading of the file")
        self._most = 0 if expect.contains is None and expect.matches is None else limits.PROBE_BODY

    async def ask(self) -> ProbeFailure | None:
        """Check the existence, age and content of the file."""
        try:
            modified_at, content = await self._apart.run(public_file, self._path, self._most)
        except FileNotFoundError:
            return FileMissing(self._path) if self._expect.exists else None
        except OSError as error:
            raise CannotAsk(FileUnreadable(self._path, error.strerror or str(error))) from None
        if not self._expect.exists:
            return UnexpectedFile(self._path)
        age = time.time() - modified_at
        max_age = self._expect.changed_within_seconds
        if max_age is not None and age > max_age:
            return StaleFile(age, max_age)
        if max_age is not None and -age > max_age:
            raise CannotAsk(FileModifiedInFuture(-age))
        return judged(check_text, self._expect, content.decode(errors="replace"))

    def pending_operation(self) -> PendingOperation:
        """Blame a timeout on the file system, not on the service."""
        return "file"
