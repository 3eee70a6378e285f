"""The operations of a job ledger that run in the privileged helper: the producer, and the reading of completions.

The commands and the file come from the experiment, and are subject to the same rules as those of probes. The sandboxed
process chooses only IDs of a fixed form, and receives only counts and excerpts of errors.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Any, Final

from raftchaos import limits
from raftchaos.errors import Refused
from raftchaos.jobs.commands import Command, plugin_command
from raftchaos.jobs.completions import CommandReader, CompletionReader, FileReader
from raftchaos.jobs.errors import JobLedgerError
from raftchaos.jobs.producer import CommandProducer
from raftchaos.model.load_parameters import LoadParameters
from raftchaos.model.spec.write_audit import CompletionSource
from raftchaos.model.state.probe_failures import HelperFailed
from raftchaos.probes.base import ProbePolicy, ProbeUnavailableError
from raftchaos.probes.unprivileged_ops import open_public_file

_ID_PATTERN: Final = re.compile(r"raftchaos-[0-9a-f]{12}(-[0-9]{1,9}-j)?")


class JobOperations:
    """The producer and the completion reader of one load. Each is created when it is first needed."""

    def __init__(self, load: LoadParameters, policy: ProbePolicy) -> None:
        self._load = load
        self._plugin_dir = policy.plugin_dir
        self._producer: CommandProducer | None = None
        self._reader: CompletionReader | None = None

    async def run(self, operation: str, id_: str) -> Any:
        """Perform the operation "submit" for a job's ID, or "read" for a ledger's ID.

        Returns:
            For "submit", the producer's error or None. For "read", the pairs of a job's number and its completions, and
            whether completions may be missing.

        Raises:
            ProbeUnavailableError: The operation has failed, or is not allowed.
            OSError: The owner of a command is unknown.
        """
        if not _ID_PATTERN.fullmatch(id_):
            raise ProbeUnavailableError(HelperFailed("this is not the ID of a job or a ledger"))
        try:
            if operation == "submit":
                # A fault may block the producer for as long as it lasts. The audit decides when the producer is hung.
                self._producer = self._producer or CommandProducer(
                    self._command(self._load.command), limits.MAX_DEADLINE
                )
                refusal = await self._producer.submit(id_)
                return None if refusal is None else refusal.error
            self._reader = self._reader or self._open_reader(id_)
            return list((await self._reader.read()).items()), self._reader.has_gaps
        except JobLedgerError as error:
            raise ProbeUnavailableError(error.failure) from None
        except Refused as error:
            raise ProbeUnavailableError(HelperFailed(f"{error}; {error.hint}")) from None

    async def close(self) -> None:
        """End the producer, and close the file."""
        if self._reader is not None:
            self._reader.close()
        if self._producer is not None:
            await self._producer.close()

    def _command(self, argv: list[str] | None) -> Command:
        assert argv is not None, "validation requires the command"
        return plugin_command(self._plugin_dir, argv)

    def _open_reader(self, ledger_id: str) -> CompletionReader:
        source = self._load.audit and self._load.audit.read
        assert isinstance(source, CompletionSource), "the load process requests a URL itself"
        if source.file is None:
            return CommandReader(self._command(source.command), ledger_id)
        if os.path.isabs(source.file):
            return FileReader(Path(source.file), ledger_id, open_public_file)
        if self._plugin_dir is None:
            raise Refused("this peer has no plug-in folder", hint="start it with --plugins DIR")
        return FileReader(self._plugin_dir / source.file, ledger_id, _open_without_following_link)


def _open_without_following_link(path: Path) -> int:
    return os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY)
