"""What is open in the undo journal, noted outside of the data directory, too: somebody may empty that after its peer
was killed with faults on. The kernel and the processes that have them end with the machine, and so do these notes."""

from __future__ import annotations

import contextlib
import hashlib
import logging
from functools import cached_property
from pathlib import Path

from raftchaos.errors import MachineUnusable, UnsupportedFormat
from raftchaos.faults.undo_records import MAGIC, UndoRecord, open_entry, scan
from raftchaos.files import identity_of
from raftchaos.identity.local import own_folder

log = logging.getLogger(__name__)


class UndoNotes:
    """Those of one data directory, a file for each open run. One that cannot be written is missing: the journal counts,
    as long as it is there."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir.absolute()

    @cached_property
    def _folder(self) -> Path:
        """Told by the place of the data directory: another one there is another file, and a container may have the same
        path."""
        place = f"{identity_of(self._data_dir.parent)} {self._data_dir}"
        return own_folder() / f"undo-{hashlib.sha256(place.encode()).hexdigest()[:24]}"

    def begin(self) -> None:
        """A peer starts here: before that nothing is noted."""
        with contextlib.suppress(OSError, MachineUnusable):
            self._folder.mkdir(mode=0o700, exist_ok=True)

    def keep(self, record: UndoRecord) -> None:
        """Note an open record."""
        with contextlib.suppress(OSError, MachineUnusable):
            self._file(record.run).write_bytes(MAGIC + open_entry(record))

    def drop(self, run: str) -> None:
        """Forget a run that is reverted."""
        with contextlib.suppress(OSError, MachineUnusable):
            self._file(run).unlink()

    def left(self) -> list[UndoRecord]:
        """All that are noted."""
        found: list[UndoRecord] = []
        with contextlib.suppress(OSError, MachineUnusable):
            for file in sorted(self._folder.iterdir()):
                try:
                    found += scan(file.read_bytes(), str(file)).unfinished.values()
                except ValueError:
                    continue  # Its peer was killed while writing it.
                except UnsupportedFormat as error:
                    log.error("a fault may still be active: %s; %s", error, error.hint)
        return found

    def _file(self, run: str) -> Path:
        return self._folder / hashlib.sha256(run.encode()).hexdigest()[:24]
