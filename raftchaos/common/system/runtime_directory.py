"""The private directory in which a user's peers keep their sockets and other files that last until a reboot.

The reaper imports this module, so it uses only the standard library.
"""

import os
import stat
from pathlib import Path
from typing import Final

from raftchaos.common.errors import HostEnvironmentError

RUNTIME_DIR_VARIABLE: Final = "RAFTCHAOS_RUNTIME_DIR"
"""The environment variable that replaces the usual socket directories. Peers and clients need the same value."""
_SERVICE_DIRECTORY: Final = Path("/run/raftchaos")


def candidate_directories() -> list[Path]:
    if chosen_directory := os.environ.get(RUNTIME_DIR_VARIABLE):
        if not os.path.isabs(chosen_directory):  # A peer, its helpers and its clients differ in working directory.
            raise HostEnvironmentError(
                f"found {chosen_directory!r} in {RUNTIME_DIR_VARIABLE}, expected an absolute path",
                hint="correct the variable, or unset it",
            )
        return [Path(chosen_directory)]
    user = os.geteuid()
    return [_SERVICE_DIRECTORY, Path(f"/run/user/{user}/raftchaos"), Path(f"/tmp/raftchaos-{user}")]


def is_trusted_directory(folder: Path, *, is_for_server: bool = False) -> bool:
    try:
        status = folder.lstat()
    except OSError:
        return False
    is_own_directory = status.st_uid == os.geteuid()
    is_root_client_of_service = os.geteuid() == 0 and folder == _SERVICE_DIRECTORY and not is_for_server
    has_trusted_owner = is_own_directory or is_root_client_of_service
    return stat.S_ISDIR(status.st_mode) and has_trusted_owner and not status.st_mode & 0o077


def runtime_directory() -> Path:
    """Return the private runtime directory of this user's peers, and create it if necessary.

    The directory does not survive a reboot. Raises HostEnvironmentError if no candidate is usable.
    """
    last_problem: str | None = None
    for folder in candidate_directories():
        if not folder.is_dir() and not os.access(folder.parent, os.W_OK | os.X_OK):
            continue
        try:
            folder.mkdir(mode=0o700, exist_ok=True)
            status = folder.lstat()
            if stat.S_ISDIR(status.st_mode) and status.st_uid == os.geteuid() and not status.st_mode & 0o022:
                # An administrator or systemd may have created the directory with a more permissive mode. Other users
                # had no write access, so it is safe to tighten the mode and use the directory.
                folder.chmod(0o700)
        except OSError as error:
            last_problem = f"{folder}: {error.strerror}"
            continue
        if is_trusted_directory(folder, is_for_server=True):
            return folder
        last_problem = f"{folder} belongs to another user, or other users can access it"
    raise HostEnvironmentError(
        f"there is no usable folder for the local user's socket ({last_problem or 'none is writable'})",
        hint=f"create {candidate_directories()[-1]} with mode 700",
    )
