"""The `file` probe, which inspects a file on the node that runs it."""

import time

from raftchaos.common import limits
from raftchaos.measurements.probe_failures import (
    FileMissing,
    FileModifiedInFuture,
    FileUnreadable,
    PendingOperation,
    ProbeFailure,
    StaleFile,
    UnexpectedFile,
)
from raftchaos.probes.access.cpu_limit import call_with_cpu_limit, check_text
from raftchaos.probes.access.interface import ProbeAccess, ProbeUnavailableError
from raftchaos.probes.access.unprivileged_ops import read_public_file
from raftchaos.probes.catalog.file import FileExpected, FileParameters
from raftchaos.probes.probers.base import Prober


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


PROBER = FileProber
