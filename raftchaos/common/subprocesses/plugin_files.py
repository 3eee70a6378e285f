"""Safety checks for the executables in the plug-in directory, which experiments may run by name.

A peer's watchdog process imports this module and must stay small, so this module must not import third-party packages.
"""

import os
import pwd
import stat
from pathlib import Path
from typing import Any

from raftchaos.common.errors import Refused
from raftchaos.common.subprocesses import spawn


def plugin_executable(folder: Path | None, name: str, *, for_owner: bool = False) -> Path:
    """Return the path of the plug-in with this file name.

    Args:
        for_owner: Whether the plug-in will run as its owner (see `run_as_owner_options`). It may then belong to any
            user.

    Raises:
        Refused: The peer has no plug-in directory, the file does not exist, or other users can change it.
    """
    if folder is None:
        raise Refused(
            "this peer cannot run an experiment's commands, because it has no plug-in folder",
            hint="ask the peer's operator to start it with --plugins DIR",
        )
    problem = validate_executable(folder / name, for_owner=for_owner)
    if problem:
        raise Refused(f"refusing to run the command {name}: {problem}", hint="correct its owner and permissions")
    return folder / name


def run_as_owner_options(path: Path) -> tuple[dict[str, Any], dict[str, str]]:
    """Return the process options and the environment variables that run an executable as its owner.

    Both are empty if the owner is root or this process is not root. Raises OSError.
    """
    owner = path.stat().st_uid
    if os.geteuid() != 0 or owner == 0:
        return {}, {}
    try:
        account = pwd.getpwuid(owner)
    except KeyError:
        raise PermissionError(f"{path} belongs to the user {owner}, which is unknown on this machine") from None
    name = account.pw_name
    group = account.pw_gid
    options = {"user": owner, "group": group, "extra_groups": os.getgrouplist(name, group)}
    return options, {"HOME": account.pw_dir, "USER": name, "LOGNAME": name}


def validate_executable(path: Path, *, for_owner: bool = False) -> str | None:
    """Return the reason why an executable is unsafe to run, or None if it is safe.

    The executable is safe if only root and the current user can change it. If `for_owner` is true and this process runs
    as root, a file that belongs to another user is also accepted, because it will run as that user.
    """
    trusted_uids = (0, os.geteuid())
    allows_any_file_owner = for_owner and os.geteuid() == 0
    for checked_path in (path, path.parent, path.parent.parent):
        try:
            status = os.lstat(checked_path)
        except OSError as error:
            return f"{checked_path}: {error.strerror}"
        if stat.S_ISLNK(status.st_mode):
            return f"{checked_path} is a symbolic link"
        if status.st_uid not in trusted_uids and not (allows_any_file_owner and checked_path == path):
            return f"{checked_path} belongs to another user"
        if status.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
            return f"{checked_path} can be changed by other users"
    if spawn.is_replaceable_by_others(path.parent):
        return f"another user can replace a parent folder of {path.parent.parent}"
    return None if os.access(path, os.X_OK) and path.is_file() else f"{path} is not an executable file"
