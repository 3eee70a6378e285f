"""A stressor writes only to a directory that has passed `check_writable`, and its target is `path:<directory>`."""

from __future__ import annotations

import os
from typing import Final

from raftchaos.errors import NotFound, Refused
from raftchaos.faults.processes import pods
from raftchaos.faults.resources import disks
from raftchaos.model.resolved import Pod

_TARGET_PREFIX: Final = "path:"
_MAX_PATH_LENGTH: Final = 240
"""The longest path that fits into a target name."""


def resolve_directory(path: str, pod: Pod | None) -> str:
    """Return a node's directory, or the one behind a pod's volume at `path`. Raises as `check_writable` does."""
    return check_writable(path if pod is None else pods.volume_host_path(pod, path))


def check_writable(path: str) -> str:
    """Check that a stressor may write to a directory, and return its path without symbolic links.

    Raises:
        NotFound: The directory does not exist.
        Refused: A stressor cannot or must not write there.
    """
    try:
        real_path = os.path.realpath(path)
    except OSError as error:  # For example /proc/1/root, which not every user may read.
        raise Refused(f"{path} cannot be inspected: {error.strerror}", hint="name the folder itself") from None
    if not os.path.isdir(real_path):
        actual = "a file" if os.path.exists(real_path) else "nothing"
        raise NotFound(f"found {actual} at {path}, expected a folder", hint="name a folder of this node")
    if len(real_path) > _MAX_PATH_LENGTH:
        raise Refused(f"the path {path} has {len(real_path)} characters, expected at most {_MAX_PATH_LENGTH}")
    try:
        flags = os.statvfs(real_path).f_flag
        size = disks.usable_bytes(real_path)
    except OSError as error:
        raise Refused(f"{path} cannot be inspected: {error.strerror}") from None
    if flags & os.ST_RDONLY or size == 0:
        raise Refused(f"the file system of {path} does not support creating files", hint="name a folder on a disk")
    if not os.access(real_path, os.W_OK | os.X_OK):
        raise Refused(
            f"this peer may not write to {path}: it lacks the permission, or the capability CAP_DAC_OVERRIDE",
            hint="start the peer as root, or make its user the owner of the folder",
        )
    if mount_point := disks.find_hidden_mount(real_path):
        raise Refused(
            f"this peer does not see what is mounted on {mount_point}: "
            f"it would use {disks.filesystem_of(real_path)} instead",
            hint="start the peer again: it has a mount namespace of its own, and that was mounted after its start",
        )
    if not disks.has_free_inode(real_path):
        raise Refused(f"{disks.filesystem_of(real_path)} has no inode left for a file", hint="remove some files there")
    return real_path


def directory_target(path: str) -> str:
    """Return the target name of a directory."""
    return _TARGET_PREFIX + path


def directory_of_target(name: str) -> str:
    """Return the directory that a target name refers to."""
    return name.removeprefix(_TARGET_PREFIX)
