"""The data directories of this user's peers on this machine, whether those peers are running, killed or stopped."""

import contextlib
import hashlib
import os
from pathlib import Path
from typing import Final

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.identity.unix_socket import described_data_dirs
from raftchaos.common.system.files import state_home

SERVICE_DATA_DIR: Final = Path("/var/lib/raftchaos")
"""The data directory of the systemd service, which runs as another user and has no state directory of its own."""
_LINK_NAME_DIGITS: Final = 16

PROJECT_SEPARATOR: Final = "@"
"""In the name of a data directory, this separates the peer's name from a digest that stands for its project."""


def default_folder() -> Path:
    """Return the folder of the default data directories. Raises `HostEnvironmentError` if the user has no home."""
    return state_home() / "raftchaos"


def is_project_data_dir(data_dir: Path) -> bool:
    """Return whether a data directory is the default one of a project's peer."""
    return PROJECT_SEPARATOR in data_dir.name


def is_in_default_folder(data_dir: Path) -> bool:
    """Return whether a peer finds this data directory by its name alone."""
    try:
        return data_dir.parent == default_folder()
    except HostEnvironmentError:
        return False


def _links_folder() -> Path:
    """Return the folder with a symbolic link to each data directory that lies elsewhere."""
    return state_home() / "raftchaos-data-dirs"


def remember_data_dir(data_dir: Path) -> None:
    """Make `local_data_dirs` find a directory after its peer has stopped, and forget those that no longer exist.

    Raises:
        HostEnvironmentError: The user has no home directory.
        OSError: The user's state directory cannot be written.
    """
    data_dir = data_dir.absolute()
    if data_dir == SERVICE_DATA_DIR or is_in_default_folder(data_dir):
        return
    folder = _links_folder()
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    for link in folder.iterdir():
        if not os.path.exists(link):
            link.unlink(missing_ok=True)
    name = hashlib.sha256(os.fsencode(data_dir)).hexdigest()[:_LINK_NAME_DIGITS]
    with contextlib.suppress(FileExistsError):
        (folder / name).symlink_to(data_dir)


def local_data_dirs() -> list[Path]:
    """Return the sorted data directories of this user's peers, and that of the system service, readable or not.

    The directory of a running or killed peer is included even if it was deleted, because a copy of its undo journal
    lies beside the peer's socket.
    """
    candidates = [SERVICE_DATA_DIR]
    # Either folder is missing if the user has no home, or has never run such a peer.
    with contextlib.suppress(HostEnvironmentError, OSError):
        candidates += default_folder().iterdir()
    with contextlib.suppress(HostEnvironmentError, OSError):
        candidates += [link.readlink() for link in _links_folder().iterdir() if link.is_symlink()]
    data_dirs = [*filter(os.path.isdir, candidates), *described_data_dirs()]
    return sorted({os.path.realpath(data_dir): data_dir for data_dir in data_dirs}.values())
