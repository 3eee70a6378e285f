"""Checks that a peer can continue from the data directory of an earlier release, before it converts anything.

The first start writes the identity in the current format, and the earlier release refuses the directory from then on.
If the log or the snapshot turned out to be unreadable only afterward, no release could open the directory.
"""

import contextlib
from pathlib import Path

from raftchaos.cluster.state_machine import commands, snapshot
from raftchaos.common.errors import DataCorrupt, UnsupportedFormat, UsageError
from raftchaos.common.records.files import IDENTITY_FILE
from raftchaos.common.records.formats import DATA_DIRECTORY
from raftchaos.raft.entries import APPLY_COMMAND, CALL, Call
from raftchaos.raft.replicated_log import CommittedEntry
from raftchaos.raft.storage.bootstrap import raft_directory
from raftchaos.raft.storage.journal import MemoryJournal
from raftchaos.raft.storage.wal import read_journal


def check_upgrade(data_dir: Path) -> None:
    """Raise `UnsupportedFormat` if a directory of an earlier release has a command or a state that cannot be converted.

    No file is changed. Missing and damaged data is left to the code that uses it.
    """
    with contextlib.suppress(OSError, ValueError, DataCorrupt):
        if (data_dir / IDENTITY_FILE).read_bytes().startswith(DATA_DIRECTORY.header):
            return
        journal = read_journal(raft_directory(data_dir))
        try:
            if journal.snapshot is not None:
                snapshot.unpack(journal.snapshot.state)
            for entry in logged_commands(journal):
                with contextlib.suppress(UsageError):  # Every release skips an invalid command.
                    commands.decode(entry.command)
        except (UnsupportedFormat, commands.UnknownCommandError) as error:
            raise UnsupportedFormat(
                f"the data directory {data_dir} cannot be upgraded, and was not converted: {error.message}",
                hint="continue with the release that last used it, or start with an empty data directory",
            ) from None


def logged_commands(journal: MemoryJournal) -> list[CommittedEntry]:
    """Return the commands after a journal's snapshot, whether or not they are known to be committed.

    Raises:
        ValueError: If an entry is malformed.
    """
    entries = []
    for payload, index, term in journal.entries:
        is_new_call = index > journal.snapshot_index and payload.startswith(CALL)
        if is_new_call and (call := Call.decode(payload)).method == APPLY_COMMAND:
            entries.append(CommittedEntry(index, term, call.request_id, call.wall_ms, call.command))
    return entries
