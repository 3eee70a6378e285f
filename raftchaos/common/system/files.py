"""File system helpers: atomic and durable writes, bounded reads of user-supplied paths, and lock files."""

import contextlib
import errno
import fcntl
import os
import stat
from pathlib import Path
from typing import Final, NamedTuple

from raftchaos.common import limits
from raftchaos.common.errors import DataCorrupt, DiskFull, HostEnvironmentError, UsageError
from raftchaos.common.hints import RunCommand

DISK_FULL_ERRNOS: Final = (errno.ENOSPC, errno.EDQUOT)
"""The error numbers for a full disk (no blocks or no inodes) and for an exhausted quota."""


def state_home() -> Path:
    """Return the user's XDG state directory. Raises `HostEnvironmentError` if the user has no home directory."""
    return absolute_path(os.environ.get("XDG_STATE_HOME") or "~/.local/state")


def absolute_path(path: Path | str) -> Path:
    """Return the absolute path, with `~` expanded.

    Raises:
        HostEnvironmentError: The user has no home directory. This happens in a container whose user ID has no entry in
            /etc/passwd.
    """
    try:
        return Path(path).expanduser().absolute()
    except RuntimeError:
        raise HostEnvironmentError(
            f"cannot expand {path}: the user {os.geteuid()} has no home directory",
            hint=RunCommand("set the variable HOME, or name a folder", "raftchaos peer --data-dir DIR"),
        ) from None


class Permissions(NamedTuple):
    """The mode of a file, and the IDs of its owner and group. An ID of None stands for that of the file's creator."""

    mode: int
    uid: int | None = None
    gid: int | None = None

    def apply(self, path: Path) -> None:
        """Give a file these permissions, without following a symbolic link. Raises OSError."""
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        try:
            os.fchown(descriptor, -1 if self.uid is None else self.uid, -1 if self.gid is None else self.gid)
            os.fchmod(descriptor, self.mode)
        finally:
            os.close(descriptor)


def write_atomically(path: Path, data: bytes, permissions: Permissions | None = None) -> None:
    """Replace a file atomically: after a crash at any moment, it holds either the old or the new content.

    When this returns, the content and the directory entry are on stable storage. Without `permissions`, only the
    owner can read the file.

    Raises:
        DiskFull: There is no space for the file.
        HostEnvironmentError: The file cannot be written for another reason.
    """
    temporary = path.with_name(path.name + ".new")
    try:
        # A crash may have left this file, or an attacker may have created it to read the data.
        temporary.unlink(missing_ok=True)
        write_synced(temporary, data, os.O_EXCL | os.O_NOFOLLOW)
        if permissions is not None:
            permissions.apply(temporary)
        os.replace(temporary, path)
        sync_directory(path.parent)
    except OSError as error:
        with contextlib.suppress(OSError):
            temporary.unlink(missing_ok=True)  # The disk may be full, so free the space.
        error_class = DiskFull if error.errno in DISK_FULL_ERRNOS else HostEnvironmentError
        raise error_class(f"cannot write {path}: {error.strerror}") from error


def replace_from_reserve(path: Path, data: bytes, reserve: Path) -> None:
    """Replace a file atomically on a full disk, by overwriting and renaming a larger file that exists for this purpose.

    This needs no new space, except on a copy-on-write file system. Raises OSError.
    """
    descriptor = os.open(reserve, os.O_WRONLY | os.O_NOFOLLOW)
    try:
        write_all(descriptor, data)
        os.ftruncate(descriptor, len(data))
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
    os.replace(reserve, path)
    sync_directory(path.parent)


def write_synced(path: Path, data: bytes, flags: int = os.O_TRUNC) -> None:
    """Write a file with mode 0600 and sync its content, but not its directory entry. Raises OSError."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | flags, 0o600)
    try:
        write_all(descriptor, data)
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def write_all(descriptor: int, data: bytes) -> None:
    """Write all of `data`, repeating write(2) after partial writes. Raises OSError.

    The data is not synced, so it survives a crash of the process but not necessarily a crash of the machine.
    """
    view = memoryview(data)
    while view:
        view = view[os.write(descriptor, view) :]


def read_regular_file(path: Path, max_bytes: int) -> bytes:
    """Read up to `max_bytes` from the start of a file whose path is not trusted.

    Unlike a plain `open`, this does not block on a FIFO without a writer.

    Raises:
        OSError: The file cannot be read or is not a regular file.
    """
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY)
    with open(descriptor, "rb") as file:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise OSError(errno.EINVAL, "it is not a regular file", str(path))
        return file.read(max_bytes)


def read_text(path: Path) -> str:
    """Read a user-supplied file as UTF-8. Raises `UsageError` if `read_bytes` fails or the data is not valid UTF-8."""
    data = read_bytes(path)
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        raise UsageError(
            f"{path} is not valid UTF-8 (byte {error.start} is {data[error.start]:#04x})",
            hint="save it as UTF-8",
        ) from None


def read_bytes(path: Path) -> bytes:
    """Read a user-supplied file, after checking its size.

    Raises:
        UsageError: The path is missing, unreadable, a directory, or larger than `limits.MAX_DOCUMENT_BYTES`.
    """
    hint = "split it into several files"
    try:
        if path.is_dir():
            raise UsageError(f"{path} is a folder, expected a file", hint="name the files in it")
        size = path.stat().st_size
        if size > limits.MAX_DOCUMENT_BYTES:
            raise UsageError(f"{path} has {size:,} bytes, expected at most {limits.MAX_DOCUMENT_BYTES:,}", hint=hint)
        with path.open("rb") as file:
            data = file.read(limits.MAX_DOCUMENT_BYTES + 1)  # Pipes and devices do not report a size.
    except (OSError, ValueError) as error:  # A null character in the path raises ValueError.
        reason = getattr(error, "strerror", None) or str(error)
        raise UsageError(f"{path} cannot be read: {reason}", hint="check the path and its permissions") from None
    if len(data) > limits.MAX_DOCUMENT_BYTES:
        raise UsageError(f"{path} has more than {limits.MAX_DOCUMENT_BYTES:,} bytes", hint=hint)
    return data


def directory_id(folder: Path) -> str:
    """Return a string that identifies a directory uniquely on this machine.

    The string is used to name resources that are visible across the whole machine. The directory's path would not be
    unique: containers that share a network, a process namespace or /run may each have their own directory at the same
    path.
    """
    status = folder.stat()
    return f"{status.st_dev}:{status.st_ino}"


def open_lock(path: Path) -> int:
    """Open a file for flock(2), creating it and its directory if necessary. Raises OSError.

    Opening an existing file writes nothing. It therefore works on a read-only file system, and on a disk whose writes
    hang.
    """
    try:
        return _open_existing(path)
    except FileNotFoundError:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        return os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)


def is_locked(path: Path) -> bool:
    """Return whether a process holds the lock on a file. Raises OSError if the file exists but cannot be opened."""
    try:
        fd = _open_existing(path)
    except FileNotFoundError:
        return False
    try:
        fcntl.flock(fd, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    finally:
        os.close(fd)
    return False


def _open_existing(path: Path) -> int:
    try:
        return os.open(path, os.O_RDWR | os.O_CLOEXEC)
    except OSError as error:
        if error.errno != errno.EROFS:
            raise
        return os.open(path, os.O_RDONLY | os.O_CLOEXEC)


def sync_directory(folder: Path) -> None:
    """Flush the entries of a directory to stable storage."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def corruption_error(path: Path | str, reason: str) -> DataCorrupt:
    """Return the error that reports a damaged file."""
    return DataCorrupt(f"{path} is damaged: {reason}", details={"file": str(path)})
