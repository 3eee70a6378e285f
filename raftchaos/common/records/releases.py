"""The earlier releases to which a peer can be rolled back, and the formats that each of them reads."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from raftchaos.common.records import formats
from raftchaos.common.records.formats import DATA_DIRECTORY, MAX_HEADER_BYTES, Format
from raftchaos.common.system.files import read_regular_file

RECORD_FILES: Final = {
    "reports/*.msgpack": formats.TASK_REPORT,
    "recording": formats.RECORDING,
    "readings": formats.READINGS,
    "warnings": formats.WARNINGS,
    "proxies.msgpack": formats.PROXIES,
    "cluster-*.msgpack": formats.CLUSTER_SERVERS,
    "halt.msgpack": formats.HALTS,
    "members.msgpack": formats.ADDRESS_BOOK,
    "residence.msgpack": formats.RESIDENCE,
}
"""The formats of the files that do not depend on the Raft log, by glob pattern. None is changed in place."""

_VERSIONS_OF_0_5_0: Final = frozendict(
    {
        "data-directory": 17,
        "task-report": 19,
        "recording": 3,
        "readings": 1,
        "warnings": 1,
        "proxies": 2,
        "cluster-servers": 1,
        "halts": 1,
        "address-book": 1,
        "residence": 1,
    }
)


@dataclass(frozen=True, slots=True)
class EarlierRelease:
    """A release whose data directory this one converts as it runs, and which then refuses that directory."""

    name: str
    protocol: int
    """The release's `PEER_PROTOCOL`. A rollback is safe only because it differs from this release's."""
    versions: Mapping[str, int]
    """The version that the release writes, by the name of the format. It ignores the files of any other format."""

    @property
    def changed_patterns(self) -> list[str]:
        """The keys of `RECORD_FILES` whose format has changed since this release."""
        return [
            pattern
            for pattern, file_format in RECORD_FILES.items()
            if self.versions.get(file_format.name, file_format.version) != file_format.version
        ]

    def later_files(self, data_dir: Path) -> list[Path]:
        """Return the files of `RECORD_FILES` that this build has written, and that the release cannot read."""
        return [
            path
            for pattern in self.changed_patterns
            for path in sorted(data_dir.glob(pattern))
            if _has_format(path, RECORD_FILES[pattern])
        ]


EARLIER_RELEASES: Final = (
    EarlierRelease("0.4.0", 10, {**_VERSIONS_OF_0_5_0, "data-directory": 16, "task-report": 18}),
    EarlierRelease("0.5.0", 11, _VERSIONS_OF_0_5_0),
)


def release_of(identity_file: Path) -> EarlierRelease | None:
    """Return the earlier release that wrote an identity file, or None if none did or the file cannot be read."""
    for release in EARLIER_RELEASES:
        if _has_format(identity_file, replace(DATA_DIRECTORY, version=release.versions[DATA_DIRECTORY.name])):
            return release
    return None


def _has_format(path: Path, file_format: Format) -> bool:
    try:
        return read_regular_file(path, MAX_HEADER_BYTES).startswith(file_format.header)
    except OSError:
        return False
