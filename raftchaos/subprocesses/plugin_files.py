"""Executables of the operator's, in the folder of plug-ins, that an experiment may name: which of them may run.

Standard library only: the reaper imports this.
"""

from __future__ import annotations

import os
import pwd
import stat
from pathlib import Path
from typing import Any

from raftchaos.errors import Refused
from raftchaos.subprocesses import starting


def program(folder: Path | None, name: str, *, for_owner: bool = False) -> Path:
    """The executable with this file name. Raises `Refused` if the peer has no folder, the folder no such file, or if
    others can change it. With `for_owner` it runs as `owner_of` says, and so may belong to anybody."""
    if folder is None:
        raise Refused(
            "this peer runs no commands of experiments: it has no folder of plug-ins",
            hint="its operator starts it with --plugins DIR",
        )
    problem = problem_of(folder / name, for_owner=for_owner)
    if problem:
        raise Refused(f"the command {name} is not run: {problem}", hint="correct its owner and permissions")
    return folder / name


def owner_of(path: Path) -> tuple[dict[str, Any], dict[str, str]]:
    """What makes an executable run as the user who owns it: options of `starting.start`, and variables. Nothing where
    that is root, or this process is not. Raises OSError."""
    owner = path.stat().st_uid
    if os.geteuid() != 0 or owner == 0:
        return {}, {}
    try:
        known = pwd.getpwuid(owner)
    except KeyError:
        raise PermissionError(f"{path} belongs to the user {owner}, whom this machine does not know") from None
    name, group = known.pw_name, known.pw_gid
    options = {"user": owner, "group": group, "extra_groups": os.getgrouplist(name, group)}
    return options, {"HOME": known.pw_dir, "USER": name, "LOGNAME": name}


def problem_of(path: Path, *, for_owner: bool = False) -> str | None:
    """Why an executable must not be run; None if it may: it is a file that only root and this user can change, or with
    `for_owner` its own."""
    trusted = (0, os.geteuid())
    for place in (path, path.parent, path.parent.parent):
        try:
            found = os.lstat(place)
        except OSError as error:
            return f"{place}: {error.strerror}"
        if stat.S_ISLNK(found.st_mode):
            return f"{place} is a symbolic link"
        if found.st_uid not in trusted and not (for_owner and trusted == (0, 0) and place == path):
            return f"{place} belongs to another user"
        if found.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
            return f"{place} can be changed by other users"
    if starting.changeable(path.parent):
        return f"another user can put something else in the place of a folder above {path.parent.parent}"
    return None if os.access(path, os.X_OK) and path.is_file() else f"{path} is no executable file"
