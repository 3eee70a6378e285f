"""Permission checks that ensure that other users cannot access secret files and directories.

Each check raises a `HostEnvironmentError` whose `hint` gives the command that fixes the problem.
"""

import os
import shlex
import stat
from pathlib import Path

from raftchaos.common.errors import HostEnvironmentError


def check_private_file(file: Path) -> None:
    """Raise `HostEnvironmentError` if other users can read or write a file."""
    _check_permissions(file, 0o600)


def check_private_directory(folder: Path) -> None:
    """Raise `HostEnvironmentError` if other users can access a directory."""
    _check_permissions(folder, 0o700)


def check_directory_writers(folder: Path) -> None:
    """Raise `HostEnvironmentError` if other users can write to a directory."""
    _check_permissions(folder, 0o700, forbidden_bits=0o022)


def _check_permissions(path: Path, expected_mode: int, forbidden_bits: int = 0o077) -> None:
    """Require that the path belongs to the current user or root, and that its mode has none of `forbidden_bits`.

    `expected_mode` is only the mode that the error recommends.
    """
    try:
        status = os.stat(path)
    except OSError as error:
        raise HostEnvironmentError(f"cannot inspect {path}: {error.strerror}") from error
    mode = stat.S_IMODE(status.st_mode)
    quoted_path = shlex.quote(str(path))
    if status.st_uid not in (os.geteuid(), 0):
        raise HostEnvironmentError(
            f"{path} belongs to user {status.st_uid}, expected {os.geteuid()}",
            hint=f"run this as user {status.st_uid}, or: chown {os.geteuid()} {quoted_path}",
        )
    if status.st_uid == 0 and os.geteuid() != 0:
        # Allow the group to read the file. If a pod sets `fsGroup`, Kubernetes mounts the pod's Secrets as files that
        # root owns and that this group can read.
        forbidden_bits &= ~stat.S_IRGRP
    if mode & forbidden_bits:
        raise HostEnvironmentError(
            f"{path} holds secrets and has the mode {mode:04o}, expected {expected_mode:04o}: "
            "other users may be able to read or replace it",
            hint=f"chmod {expected_mode:o} {quoted_path}",
        )
