"""The format versions of a replica's files."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from raftchaos.errors import MachineUnusable

# Raise a version whenever the file's records change. The log's version also covers the payloads of its entries.
LOG_HEADER: Final = b"raftchaos log 2\n"
SNAPSHOT_HEADER: Final = b"raftchaos snapshot 2\n"
HARD_STATE_HEADER: Final = b"raftchaos vote 2\n"

_HEADER: Final = re.compile(rb"raftchaos (?P<kind>\w+) (?P<version>\d{1,9})\n")


def check_version(path: Path, data: bytes, expected_header: bytes) -> None:
    """Refuse a file that was written in another version of its format. Damage is left to the file's own checks.

    Raises:
        MachineUnusable: The file has the expected kind but another version.
    """
    actual = _HEADER.match(data)
    expected = _HEADER.match(expected_header)
    assert expected is not None
    if actual is None or actual["kind"] != expected["kind"] or actual["version"] == expected["version"]:
        return
    actual_version = int(actual["version"])
    expected_version = int(expected["version"])
    if actual_version > expected_version:
        hint = "upgrade this peer to the release that wrote the file; the file was not changed"
    else:
        hint = "run the build that wrote the file, or start with an empty data directory; the file was not changed"
    raise MachineUnusable(f"{path} has format version {actual_version}, expected {expected_version}", hint=hint)
