"""Copies of the data directories that earlier releases wrote, and the changes that some tests need in them."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Final

from raftchaos.raft.entries import VOTER_CHANGE, MemberChange
from raftchaos.raft.storage import bootstrap
from tests.support.paths import REPOSITORY_ROOT

DATA: Final = REPOSITORY_ROOT / "tests" / "data"


def copy_directory(release: str, kind: str, target: Path) -> Path:
    """Copy the directory "log" or "snapshot" of a release, which is that of the only member "node-1"."""
    shutil.copytree(DATA / release / kind, target)
    target.chmod(0o700)
    return target


def append_entry(data_dir: Path, payload: bytes) -> None:
    """Append an entry to the log in such a copy."""
    journal = bootstrap.open_journal(data_dir, cluster_id=None, name="node-1")
    journal.add(payload, journal.last_index + 1, journal.term)
    journal.close()


def add_voter(data_dir: Path) -> None:
    """Record in the log that a second voter has joined."""
    append_entry(data_dir, MemberChange(VOTER_CHANGE, "add", "node-2", "127.0.0.1:1").encode())
