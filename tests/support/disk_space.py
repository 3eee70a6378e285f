"""Measurement of free disk space."""

from __future__ import annotations

import os
from pathlib import Path


def free_bytes(path: Path) -> int:
    """Return the bytes that an unprivileged user can still write to the file system of the path."""
    stats = os.statvfs(path)
    return stats.f_bavail * stats.f_frsize
