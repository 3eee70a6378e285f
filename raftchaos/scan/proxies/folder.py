"""The folder of a scan, which holds its sockets and certificates, and which other users cannot enter.

The proxy process creates the folder, and keeps a file in it locked for as long as it runs. Whichever of the scan and
its proxy process outlives the other removes the folder. If both are killed, the next scan does.
"""

import contextlib
import fcntl
import secrets
import shutil
import tempfile
from pathlib import Path
from typing import Final

from raftchaos.common.system.files import is_locked, open_lock
from raftchaos.common.system.runtime_directory import candidate_directories, is_trusted_directory, runtime_directory

_PREFIX: Final = "scan-"


class ScanFolder:
    """The folder of one scan, which need not exist."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.control_socket = path / "control"
        self.halt_socket = path / "halt"
        self._lock_file = path / "lock"
        self._link_to_outside = path / "outside"

    def create(self) -> None:
        """Create the folder, and mark it as in use until this process exits."""
        self.path.mkdir(mode=0o700)
        fcntl.flock(open_lock(self._lock_file), fcntl.LOCK_EX)

    def create_outside_folder(self) -> Path:
        """Create an empty folder that is removed with this one, but that can be opened to other users."""
        folder = Path(tempfile.gettempdir()) / f"raftchaos-{secrets.token_hex(8)}"
        self._link_to_outside.symlink_to(folder)  # The link comes first, since the scan may be killed in between.
        folder.mkdir(mode=0o700)
        return folder

    @property
    def is_abandoned(self) -> bool:
        """Whether the proxy process was killed. That process creates its socket only after it has taken its lock."""
        return self.control_socket.exists() and not is_locked(self._lock_file)

    def remove(self) -> None:
        """Remove whatever exists of the folder. Another process may be doing the same."""
        with contextlib.suppress(FileNotFoundError):
            shutil.rmtree(self._link_to_outside.readlink(), ignore_errors=True)
        shutil.rmtree(self.path, ignore_errors=True)


def choose_folder() -> ScanFolder:
    """Return the folder for a new scan. Raises `HostEnvironmentError` if there is no usable runtime directory."""
    return ScanFolder(runtime_directory() / f"{_PREFIX}{secrets.token_hex(8)}")


def existing_folders() -> list[ScanFolder]:
    """Return the folders of this user's scans, including those that have been killed."""
    directories = filter(is_trusted_directory, candidate_directories())
    return [ScanFolder(path) for directory in directories for path in sorted(directory.glob(f"{_PREFIX}*"))]


def remove_abandoned_folders() -> None:
    """Remove the folders of the scans that were killed together with their proxy processes."""
    for folder in map(ScanFolder, runtime_directory().glob(f"{_PREFIX}*")):
        if folder.is_abandoned:
            folder.remove()
