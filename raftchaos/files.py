"""Small files that must survive any crash: written whole or not at all, and checked before they are believed.
And files that a person named: looked at before they are read."""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from raftchaos import limits
from raftchaos.errors import DataCorrupt, MachineUnusable, UsageError
from raftchaos.hints import RunCommand

NO_ROOM: Final = (errno.ENOSPC, errno.EDQUOT)
"""No bytes, no inodes, or a quota that is used up."""
_SOCKET_NAME: Final = 107  # bytes that the kernel takes


def absolute(path: Path | str) -> Path:
    """The path as seen from anywhere, ~ being the home directory of this user. Raises MachineUnusable where ~ is
    nothing, as for a user id without a name in a container."""
    try:
        return Path(path).expanduser().absolute()
    except RuntimeError:
        raise MachineUnusable(
            f"found no home directory for the user {os.geteuid()}, which {path} needs",
            hint=RunCommand("set the variable HOME, or name a folder", "raftchaos peer --data-dir DIR"),
        ) from None


def write_atomically(path: Path, data: bytes) -> None:
    """Replace `path` by `data`: after a crash at any moment the file holds the old bytes or the new ones.

    The bytes and the name are on stable storage when this returns, and only the file's owner may read it. Raises
    MachineUnusable if it cannot be written.
    """
    temporary = path.with_name(path.name + ".new")
    try:
        temporary.unlink(missing_ok=True)  # left by a crash, or made by somebody who wants to read what comes
        write_new(temporary, data, os.O_EXCL | os.O_NOFOLLOW)
        os.replace(temporary, path)
        sync_folder(path.parent)
    except OSError as error:
        with contextlib.suppress(OSError):
            temporary.unlink(missing_ok=True)  # a full disk needs the room
        raise MachineUnusable(f"cannot write {path}: {error.strerror}") from error


def write_new(path: Path, data: bytes, flags: int = os.O_TRUNC) -> None:
    """Write a whole file of mode 0600; its content is on the disk afterwards, its name may not be. Raises OSError."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | flags, 0o600)
    try:
        write_all(descriptor, data)
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def write_all(descriptor: int, data: bytes) -> None:
    """write(2) until everything is in the kernel: it then survives the death of the process. Raises OSError."""
    view = memoryview(data)
    while view:
        view = view[os.write(descriptor, view) :]


def read_regular(path: Path, most: int) -> bytes:
    """At most this many bytes from the beginning of a file that somebody else has named, and may have made: it never
    waits, as for a FIFO that nobody writes. Raises OSError, also for what is no regular file.
    """
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY)
    with open(descriptor, "rb") as file:
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            raise OSError(errno.EINVAL, "it is no regular file", str(path))
        return file.read(most)


def read_text(path: Path) -> str:
    """The text of a file that a person named; see `read_bytes`. Raises `UsageError` also for what is not UTF-8."""
    data = read_bytes(path)
    try:
        return data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        raise UsageError(
            f"{path} is not text in UTF-8 (byte {error.start} is {data[error.start]:#04x})",
            hint="save it as UTF-8",
        ) from None


def read_bytes(path: Path) -> bytes:
    """The content of a file that a person named. Its size is looked at before it is read.

    Raises `UsageError` for a file that is missing, a folder, larger than `limits.DOCUMENT`, or unreadable.
    """
    hint = "split it into several files"
    try:
        if path.is_dir():
            raise UsageError(f"{path} is a folder, expected a file", hint="name the files in it")
        size = path.stat().st_size
        if size > limits.DOCUMENT:
            raise UsageError(f"{path} has {size:,} bytes, expected at most {limits.DOCUMENT:,}", hint=hint)
        with path.open("rb") as file:
            data = file.read(limits.DOCUMENT + 1)  # a pipe or a device tells no size
    except (OSError, ValueError) as error:  # ValueError: a null character in the name
        reason = getattr(error, "strerror", None) or str(error)
        raise UsageError(f"{path} cannot be read: {reason}", hint="check the path and its permissions") from None
    if len(data) > limits.DOCUMENT:
        raise UsageError(f"{path} has more than {limits.DOCUMENT:,} bytes", hint=hint)
    return data


def identity_of(folder: Path) -> str:
    """What tells a folder from every other one of this machine, for names that others there can see too.

    Its path does not: containers that share a network, processes or /run may each have one at the same path.
    """
    found = folder.stat()
    return f"{found.st_dev}:{found.st_ino}"


@contextlib.contextmanager
def socket_name(path: Path) -> Iterator[str]:
    """A name by which the kernel finds this socket file, however long its path is. Raises OSError."""
    if len(os.fsencode(path)) <= _SOCKET_NAME:
        yield str(path)
        return
    folder = os.open(path.parent, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{folder}/{path.name}"
    finally:
        os.close(folder)


def open_lock(path: Path) -> int:
    """A file for flock, made with its folder if need be. One that exists is opened also where nothing can be written,
    and without a wait for a disk that hangs in its writes. Raises OSError."""
    try:
        return _open_existing(path)
    except FileNotFoundError:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        return os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)


def is_locked(path: Path) -> bool:
    """Whether a process holds the lock of a file. Raises OSError if there is a file that cannot be opened."""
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


def sync_folder(folder: Path) -> None:
    """Make the names in `folder` durable."""
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def corrupt(path: Path | str, reason: str) -> DataCorrupt:
    """The error that names a damaged file."""
    return DataCorrupt(f"{path} is damaged: {reason}", details={"file": str(path)})
