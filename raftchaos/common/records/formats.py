"""The names and versions of the formats in which raftchaos stores data.

A stored file begins with a header line such as `raftchaos halts 1`, which gives the name and version of its format.
Each build of raftchaos writes one version of each format, and also reads those that `migrations` can convert. It
refuses any other version with `UnsupportedFormat` and leaves the file as it is.

Increase a version whenever a stored type changes, or when the meaning of a stored value (such as the name of a fault)
changes. `tests/unit/peer/test_peer_stored_formats.py` fails until you do. The commands in the Raft log and the
replicated state in Raft snapshots have their own versions, which are defined in `raftchaos.cluster.state_machine`.

This module uses only the standard library, because the reaper imports it.
"""

import re
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from raftchaos.common.errors import UnsupportedFormat
from raftchaos.common.records import checksummed, migrations

_HEADER: Final = re.compile(rb"raftchaos ([a-z-]{1,32}) ([0-9]{1,9})\n")
MAX_HEADER_BYTES: Final = 64
"""Reading this much of a file is enough to check its format."""

_UNVERSIONED: Final = "record"
"""The format name that early builds wrote into every header, before formats had their own names and versions."""

PEER_PROTOCOL: Final = 12
"""The version of the messages and log entries that peers exchange. Peers with different versions refuse each other."""

UPGRADE_HINT: Final = "upgrade this peer to the release that the others run"
"""The hint for a user whose peer encounters a Raft command or snapshot of a later version than it supports."""
EARLIER_BUILD_HINT: Final = "an earlier build wrote this data: run that build on this peer too, or create a new cluster"
"""The hint for a user whose peer encounters a Raft command or snapshot of an earlier version than it supports."""


@dataclass(frozen=True, slots=True)
class Format:
    """A kind of stored data, in the version that this build reads and writes."""

    name: str
    version: int
    remedy: str
    """The advice for a user who has a file of another version and cannot run the build that wrote it."""
    header_checksum_since: int | None = None
    """The first version whose checksum covers the header line, or None if none does.

    Set this when the format gets its first migration. A damaged version number could otherwise select a migration.
    """

    @property
    def _covers_header(self) -> bool:
        return self.header_checksum_since is not None and self.version >= self.header_checksum_since

    @property
    def header(self) -> bytes:
        """The first line of a file in this format."""
        return f"raftchaos {self.name} {self.version}\n".encode()

    def check_version(self, data: bytes, source: Path | str) -> None:
        """Raise an error if the data has a version of this format that this build cannot read.

        Data whose header is missing or names a different format passes this check. Such data is damaged, and the code
        that decodes it reports the damage.

        Args:
            data: The content of a file, or at least its first `MAX_HEADER_BYTES` bytes.
            source: The name of the data in the error message.

        Raises:
            UnsupportedFormat: If the header names another version, or comes from a build without format versions.
        """
        header = _HEADER.match(data)
        if header is None:
            return
        name = header[1].decode()
        version = int(header[2])
        if name == _UNVERSIONED:
            raise self._unsupported(source, "an earlier", "no format version")
        if name == self.name and version != self.version and not migrations.can_migrate(name, version, self.version):
            build_phrase = "a later" if version > self.version else "an earlier"
            raise self._unsupported(source, build_phrase, f"version {version}")

    def seal(self, body: bytes) -> bytes:
        """Return the content of a file in this format that holds a single record."""
        return checksummed.seal(self.header, body, covers_header=self._covers_header)

    def unseal(self, data: bytes, source: Path | str) -> bytes:
        """Verify a file that holds a single record, and return that record's bytes in the current version.

        Raises:
            UnsupportedFormat: If this build cannot read the file's version.
            ValueError: If the file is damaged or has a different format.
        """
        self.check_version(data, source)
        header = _HEADER.match(data)
        stored_format = self if header is None else replace(self, version=int(header[2]))
        body = checksummed.unseal(stored_format.header, data, covers_header=stored_format._covers_header)
        return migrations.migrate(self.name, stored_format.version, self.version, body)

    def _unsupported(self, source: Path | str, build_phrase: str, version_phrase: str) -> UnsupportedFormat:
        return UnsupportedFormat(
            f"{source} was written by {build_phrase} build of raftchaos and was left untouched: "
            f"found {version_phrase}, expected version {self.version} of the format {self.name!r}",
            hint=f"use the build that wrote it, or {self.remedy}",
            details={"format": self.name, "expected": self.version},
        )


DATA_DIRECTORY: Final = Format(
    "data-directory",
    18,
    "let that build revert any faults left there with `raftchaos fault revert --all --data-dir DIR`, and start with an "
    "empty data directory",
    header_checksum_since=12,
)
"""The format of the peer's identity file. Its version serves as the version of the whole data directory.

This version also covers the files that have no header of their own: keys, certificates and the audit trail. Increase it
whenever the version of the replicated state increases, so that a peer refuses an incompatible directory before opening
the Raft log. Then also increase `PEER_PROTOCOL`, and add the last release to `raftchaos.common.records.releases`.
"""
HALTS: Final = Format("halts", 1, "move the file away, which discards any halts that only this peer knows about")
"""The emergency stops (halts) that are in effect on this peer."""
ADDRESS_BOOK: Final = Format("address-book", 1, "delete the file; the peer writes it again at its next start")
"""The addresses of the other members, for commands that run while the peer is down."""
RESIDENCE: Final = Format("residence", 1, "delete the file; the peer writes it again at its next start")
"""The address at which this peer last ran with the right to vote."""
PROXIES: Final = Format("proxies", 2, "move the file away and add the proxies again")
CLUSTER_SERVERS: Final = Format("cluster-servers", 1, "move the file away; the servers then get new proxy ports")
"""The servers of a proxied cluster, in the order of the proxy ports that were assigned to them."""
TASK_REPORT: Final = Format(
    "task-report", 20, "do without this node's observations in the report", header_checksum_since=14
)
RECORDING: Final = Format("recording", 3, "start a new recording", header_checksum_since=2)
"""The metrics that this peer has recorded."""
READINGS: Final = Format("readings", 1, "delete the file, which loses up to an hour of this host's readings")
"""The host's readings and the cluster's events that are not in the recording yet."""
WARNINGS: Final = Format("warnings", 1, "delete the file; the peer computes its warnings again")
"""The current warnings of this peer's analyst, as insights in the JSON of the API."""
UNDO_JOURNAL: Final = Format("undo", 1, "revert its faults with that build and then move the file away")
"""The journal that records how to revert each fault.

A fault can still be active after raftchaos has been upgraded. If you ever increase this version, keep all earlier
versions readable.
"""
_REJOIN: Final = "remove the node and let it join again with an empty data directory"
RAFT_LOG: Final = Format("log", 2, _REJOIN)
"""The Raft log. Its version also covers the payloads of the entries, but not the commands inside those payloads."""
RAFT_SNAPSHOT: Final = Format("raft-snapshot", 1, _REJOIN)
RAFT_VOTE: Final = Format("raft-vote", 1, _REJOIN)
BACKUP: Final = Format("backup", 19, "take a new backup from a cluster that runs this build", header_checksum_since=13)

DATA_DIRECTORY_FILES: Final = {
    "identity.msgpack": DATA_DIRECTORY,
    "undo/journal": UNDO_JOURNAL,
    "raft/log": RAFT_LOG,
    "raft/snapshot": RAFT_SNAPSHOT,
    "raft/vote": RAFT_VOTE,
    "halt.msgpack": HALTS,
    "proxies.msgpack": PROXIES,
    "cluster-*.msgpack": CLUSTER_SERVERS,
}
"""The formats of a data directory's files by glob pattern, in the order in which a starting peer checks them.

Reports, the recording, the warnings, the residence and the address book are left out: a peer can run without them.
"""
