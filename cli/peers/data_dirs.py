"""Chooses the data directory for a command that works on a stopped peer."""

from pathlib import Path

from raftchaos.common.errors import UsageError
from raftchaos.common.identity.local_data_dirs import local_data_dirs


def only_data_dir() -> Path:
    """Return the data directory of this user's only peer on this machine. Raises `UsageError` unless there is one."""
    data_dirs = local_data_dirs()
    if len(data_dirs) != 1:
        found = f"the data directories {', '.join(map(str, data_dirs))}" if data_dirs else "no data directory"
        raise UsageError(f"found {found} on this machine, expected one", hint="give the peer's folder with --data-dir")
    return data_dirs[0]
