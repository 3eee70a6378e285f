"""Copies of the data directories that earlier releases wrote, and the changes that some tests need in them."""

import shutil
from pathlib import Path
from typing import Any, Final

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


def releases_with(path: str) -> list[str]:
    """Return the releases whose data has a file or a folder."""
    return sorted(folder.name for folder in DATA.glob("[0-9]*") if (folder / path).exists())


def known_part(actual: Any, expected: Any) -> Any:
    """Return a response without the fields that the expected one lacks, at any depth. A later release may add some."""
    if isinstance(actual, dict) and isinstance(expected, dict):
        return {key: known_part(value, expected[key]) for key, value in actual.items() if key in expected}
    if isinstance(actual, list) and isinstance(expected, list) and len(actual) == len(expected):
        return list(map(known_part, actual, expected, strict=True))
    return actual
