"""Copies the data of an earlier release before this one first writes to it, for `raftchaos.peer.recovery.rollback`.

The copy has what the earlier release could not use afterward: the identity file, the Raft files, the audit trail, which
is ordered by their indexes, and the files whose format has changed. It has no private key and no file of `secrets`, so
erasing those from the data directory erases them for good.

The copy gets its name only when it is complete and on disk, and the peer converts nothing before that.
"""

import contextlib
import logging
import os
import shutil
from pathlib import Path
from typing import Final

from raftchaos.common.errors import DiskFull, HostEnvironmentError
from raftchaos.common.records.files import IDENTITY_FILE
from raftchaos.common.records.releases import EarlierRelease, release_of
from raftchaos.common.system.files import DISK_FULL_ERRNOS, sync_directory, write_synced
from raftchaos.raft.storage import bootstrap
from raftchaos.raft.storage.hard_state import HardStateFile

COPY_FOLDER: Final = "earlier-release"
AUDIT_FOLDER: Final = "audit"
VOTE_FILE: Final = "raft/vote"
_STAGING_FOLDER: Final = f"{COPY_FOLDER}.new"
_COPIED_PATTERNS: Final = (IDENTITY_FILE, "raft/log", "raft/snapshot", "raft/synced-*", f"{AUDIT_FOLDER}/*.jsonl")
_SPARE_BYTES: Final = 1024 * 1024  # For the folders, and for what a running peer appends before its reload.

LOGGER = logging.getLogger(__name__)


def keep_rollback_copy(data_dir: Path) -> None:
    """Copy the data of an earlier release, in place of any older copy. The caller must hold the directory's lock.

    Raises:
        HostEnvironmentError: If the copy cannot be written. The earlier release can still use the directory.
        DataCorrupt: If the vote is damaged.
    """
    release = _release_to_copy(data_dir)
    if release is None:
        return
    copy = data_dir / COPY_FOLDER
    staging = data_dir / _STAGING_FOLDER
    try:
        # Each start changes the identity. If it is equal, a start of this release was interrupted after its copy.
        with contextlib.suppress(FileNotFoundError):
            if (copy / IDENTITY_FILE).read_bytes() == (data_dir / IDENTITY_FILE).read_bytes():
                return
        shutil.rmtree(staging, ignore_errors=True)
        _write_copy(data_dir, staging, release)
        if copy.exists():
            (copy / IDENTITY_FILE).unlink(missing_ok=True)  # What remains of it must not pass for a whole copy.
            shutil.rmtree(copy)
        staging.rename(copy)
        sync_directory(data_dir)
    except OSError as error:
        error_class = DiskFull if error.errno in DISK_FULL_ERRNOS else HostEnvironmentError
        raise error_class(
            f"cannot copy the data of release {release.name} to {copy}, so it was not converted: {error.strerror}",
            hint=f"correct that and start the peer again, or continue with release {release.name}",
        ) from error
    finally:
        shutil.rmtree(staging, ignore_errors=True)
    LOGGER.info("copied the data of release %s to %s, for `raftchaos rollback`", release.name, copy)


def check_space_for_copy(data_dir: Path) -> None:
    """Raise `DiskFull` if `keep_rollback_copy` would run out of space. A peer may be using the directory."""
    release = _release_to_copy(data_dir)
    if release is None:
        return
    needed_bytes = _SPARE_BYTES
    for path in _matching(data_dir, _COPIED_PATTERNS):
        with contextlib.suppress(FileNotFoundError):
            needed_bytes += path.stat().st_size
    if shutil.disk_usage(data_dir).free < needed_bytes:
        raise DiskFull(
            f"the disk of {data_dir} has no space for a copy of the data of release {release.name}",
            hint=f"free {needed_bytes // 2**20 + 1} MiB",
        )


def _release_to_copy(data_dir: Path) -> EarlierRelease | None:
    return release_of(data_dir / IDENTITY_FILE) if bootstrap.exists(data_dir) else None


def _matching(data_dir: Path, patterns: tuple[str, ...]) -> list[Path]:
    return [path for pattern in patterns for path in data_dir.glob(pattern)]


def _write_copy(data_dir: Path, target: Path, release: EarlierRelease) -> None:
    folders = [target, bootstrap.raft_directory(target), target / AUDIT_FOLDER, target / "reports"]
    for folder in folders:
        folder.mkdir(mode=0o700)
    for path in _matching(data_dir, _COPIED_PATTERNS):
        write_synced(target / path.relative_to(data_dir), path.read_bytes())
    # These files are never changed in place, and may be large, so the copy shares them.
    for path in _matching(data_dir, (f"{AUDIT_FOLDER}/*.gz", *release.changed_patterns)):
        with contextlib.suppress(FileNotFoundError):
            _link_or_copy(path, target / path.relative_to(data_dir))
    with contextlib.closing(HardStateFile(data_dir / VOTE_FILE)) as vote:
        vote.copy_to(target / VOTE_FILE)
    for folder in folders:
        sync_directory(folder)


def _link_or_copy(source: Path, target: Path) -> None:
    try:
        os.link(source, target)
    except OSError:  # Some file systems have no hard links.
        write_synced(target, source.read_bytes())
