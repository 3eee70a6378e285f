"""Tests that the table of earlier releases fits their stored data, and has what a rollback relies on."""

import pytest

from raftchaos._version import VERSION
from raftchaos.common.records import formats
from raftchaos.common.records.files import IDENTITY_FILE, needs_conversion
from raftchaos.common.records.releases import EARLIER_RELEASES, RECORD_FILES, EarlierRelease, release_of
from tests.support.earlier_directories import DATA, releases_with

EACH_RELEASE = pytest.mark.parametrize("release", EARLIER_RELEASES, ids=lambda release: release.name)


@pytest.mark.parametrize("name", [name for name in releases_with("log") if name != VERSION])
def test_each_release_with_an_earlier_format_is_listed(name: str) -> None:
    identity_file = DATA / name / "log" / IDENTITY_FILE
    is_current = identity_file.read_bytes().startswith(formats.DATA_DIRECTORY.header)
    assert (release_of(identity_file) is None) == (is_current or needs_conversion(identity_file.parent))


@EACH_RELEASE
def test_the_versions_are_those_of_the_stored_files(release: EarlierRelease) -> None:
    for pattern, file_format in RECORD_FILES.items():
        for path in (DATA / release.name / "log").glob(pattern):
            if file_format.name in release.versions:
                header = f"raftchaos {file_format.name} {release.versions[file_format.name]}\n"
                assert path.read_bytes().startswith(header.encode()), path


@EACH_RELEASE
def test_the_release_is_refused_as_a_peer(release: EarlierRelease) -> None:
    """Otherwise a peer that goes back would forget votes and entries that count in the cluster to which it returns."""
    assert release.protocol < formats.PEER_PROTOCOL


@EACH_RELEASE
def test_the_release_reads_the_files_that_a_rollback_writes(release: EarlierRelease) -> None:
    folder = DATA / release.name / "log"
    assert (folder / "raft" / "vote").read_bytes().startswith(formats.RAFT_VOTE.header)
    assert (folder / "halt.msgpack").read_bytes().startswith(formats.HALTS.header)
