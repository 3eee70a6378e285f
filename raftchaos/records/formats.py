"""The names and versions of the formats in which raftchaos stores data.

A stored file begins with a header line such as `raftchaos halts 1`. A build reads exactly one version of each format.
It refuses any other version with `UnsupportedFormat` and leaves the file as it is; there are no migrations.

Increase a version whenever a stored type changes, or when the meaning of a stored value (such as the name of a fault)
changes. `tests/unit/test_stored_formats.py` fails until you do. The commands and the state inside Raft's files have
their own versions, in `raftchaos.core`.

This module uses only the standard library, because the *reaper* imports it: the watchdog process that reverts all
faults if the main process dies.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftchaos.errors import UnsupportedFormat

_HEADER: Final = re.compile(rb"raftchaos ([a-z-]{1,32}) ([0-9]{1,9})\n")
MAX_HEADER_BYTES: Final = 64
"""Reading this much of a file is enough to check its format."""

_UNVERSIONED: Final = "record"
"""The format name that early builds wrote into every header, before formats had their own names and versions."""

UPGRADE_HINT: Final = "upgrade this peer to the release that the others run"
"""The hint for a command or snapshot of a later version."""
EARLIER_BUILD_HINT: Final = "an earlier build wrote this data: run that build on this peer too, or create a new cluster"
"""The hint for a command or snapshot of an earlier version."""


@dataclass(frozen=True, slots=True)
class Format:
    """A kind of stored data, in the version that this build reads and writes."""

    name: str
    version: int
    remedy: str
    """The advice for a user who has a file of another version and cannot run the build that wrote it."""

    @property
    def header(self) -> bytes:
        """The first line of a file in this format."""
        return f"raftchaos {self.name} {self.version}\n".encode()

    def check_version(self, data: bytes, source: Path | str) -> None:
        """Refuse data that another build wrote in another version of this format.

        Data without a header of this format is not refused here. It is damaged, and its reader reports that.

        Args:
            data: The content of a file, or at least its first `MAX_HEADER_BYTES`.
            source: The name of the data in the error message.

        Raises:
            UnsupportedFormat: If the header names another version.
        """
        header = _HEADER.match(data)
        if header is None:
            return
        name = header[1].decode()
        version = int(header[2])
        if name == _UNVERSIONED:
            raise self._unsupported(source, "an earlier", "no format version")
        if name == self.name and version != self.version:
            build_phrase = "a later" if version > self.version else "an earlier"
            raise self._unsupported(source, build_phrase, f"version {version}")

    def _unsupported(self, source: Path | str, build_phrase: str, version_phrase: str) -> UnsupportedFormat:
        return UnsupportedFormat(
            f"{source} was written by {build_phrase} build of raftchaos and was left untouched: "
            f"found {version_phrase}, expected version {self.version} of the format {self.name!r}",
            hint=f"use the build that wrote it, or {self.remedy}",
            details={"format": self.name, "expected": self.version},
        )


DATA_DIRECTORY: Final = Format(
    "data-directory",
    3,
    "revert any faults left there with `raftchaos fault revert --all --data-dir DIR` and start with an empty data "
    "directory",
)
"""The format of the identity file, whose version stands for the data directory as a whole.

This version also covers the files that have no header of their own: keys, certificates and the audit trail. It is
increased together with the version of the replicated state, so that a peer refuses the directory before it opens the
Raft log.
"""
HALTS: Final = Format("halts", 1, "move the file away, which discards any halts that only this peer knows about")
"""The emergency stops (halts) that the peer obeys."""
PROXIES: Final = Format("proxies", 2, "move the file away and add the proxies again")
CLUSTER_SERVERS: Final = Format("cluster-servers", 1, "move the file away; the servers then get new proxy ports")
TASK_REPORT: Final = Format("task-report", 3, "move the folder away; old reports then lack this node's observations")
RECORDING: Final = Format("recording", 1, "move the file away to start a new recording")
UNDO_JOURNAL: Final = Format("undo", 1, "revert its faults with that build and then move the file away")
"""The record of how to revert each fault.

Faults can outlive the build that injected them. If this version is ever increased, keep reading the earlier versions.
"""
_REJOIN: Final = "remove the node and let it join again with an empty data directory"
RAFT_LOG: Final = Format("log", 2, _REJOIN)
"""The Raft log. Its version also covers the payloads of the entries, apart from the commands inside them."""
RAFT_SNAPSHOT: Final = Format("raft-snapshot", 1, _REJOIN)
RAFT_VOTE: Final = Format("raft-vote", 1, _REJOIN)
BACKUP: Final = Format("backup", 4, "take a new backup from a cluster that runs this build")

DATA_DIRECTORY_FILES: Final = {
    "identity.msgpack": DATA_DIRECTORY,
    "undo/journal": UNDO_JOURNAL,
    "raft/log": RAFT_LOG,
    "raft/snapshot": RAFT_SNAPSHOT,
    "raft/vote": RAFT_VOTE,
    "halt.msgpack": HALTS,
    "proxies.msgpack": PROXIES,
    "cluster-*.msgpack": CLUSTER_SERVERS,
    "reports/*.msgpack": TASK_REPORT,
    "recording": RECORDING,
}
"""The formats of a data directory's files by glob pattern, in the order in which a starting peer checks them."""
