"""Linux system calls that some builds of Python leave out of `os` and `signal`.

Python has a function only if the C headers with which it was compiled have the call. Portable builds, such as those of
conda-forge, are compiled with old headers, although the kernel on which they run has the calls. These functions go
through the C library at run time instead, and behave like the functions of the same name in the standard library or,
if no build of Python has them, in the C library.
"""

import ctypes
import errno
import os
import sys
from typing import Any, Final

# System calls that were added since Linux 5.1 have the same number on x86, Arm, RISC-V, PowerPC and s390.
_SYS_PIDFD_SEND_SIGNAL: Final = 424
_SYS_FSOPEN: Final = 430
_SYS_FSCONFIG: Final = 431
_SYS_FSMOUNT: Final = 432
_SYS_PIDFD_OPEN: Final = 434
_SYS_PIDFD_GETFD: Final = 438
_SYS_PERF_EVENT_OPEN_BY_MACHINE: Final = {"x86_64": 298, "aarch64": 241, "riscv64": 241}
_SYS_BPF_BY_MACHINE: Final = {"x86_64": 321, "aarch64": 280, "riscv64": 280, "ppc64le": 361, "s390x": 351}
_PERF_FLAG_FD_CLOEXEC: Final = 8
_FSOPEN_CLOEXEC: Final = 1
_FSMOUNT_CLOEXEC: Final = 1
_FSCONFIG_CMD_CREATE: Final = 6
_MFD_CLOEXEC: Final = 1
_AT_FDCWD: Final = -100
FALLOC_FL_KEEP_SIZE: Final = 1
_MAX_C_INT: Final = 2**31 - 1

_LIBC: Final = ctypes.CDLL(None, use_errno=True)


def pidfd_open(pid: int) -> int:
    """Return a descriptor that refers to a process, and becomes readable when it exits.

    Raises:
        ProcessLookupError: The process does not exist.
        OSError: The descriptor cannot be created.
    """
    if pid > _MAX_C_INT:  # ctypes would drop the high bits, and name another process.
        raise ProcessLookupError(errno.ESRCH, os.strerror(errno.ESRCH))
    return _call("syscall", _SYS_PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, signal_number: int) -> None:
    """Send a signal to the process that `pidfd` refers to. Raises ProcessLookupError or PermissionError."""
    _call("syscall", _SYS_PIDFD_SEND_SIGNAL, pidfd, signal_number, None, 0)


def pidfd_getfd(pidfd: int, target_fd: int) -> int:
    """Return a duplicate of the descriptor `target_fd` of another process. Raises OSError."""
    return _call("syscall", _SYS_PIDFD_GETFD, pidfd, target_fd, 0)


def memfd_create(name: str) -> int:
    """Return the descriptor of a new file that exists only in memory, and is not inherited. Raises OSError."""
    return _call("memfd_create", name.encode(), _MFD_CLOEXEC)


def fallocate(fd: int, mode: int, offset: int, size_bytes: int) -> None:
    """Allocate disk space like `os.posix_fallocate`, but with a mode such as `FALLOC_FL_KEEP_SIZE`. Raises OSError."""
    # With musl, offsets always have 64 bits, and there is no separate function for them.
    name = "fallocate64" if hasattr(_LIBC, "fallocate64") else "fallocate"
    _call(name, fd, mode, ctypes.c_int64(offset), ctypes.c_int64(size_bytes))


def fanotify_init(flags: int, event_flags: int) -> int:
    """Return the descriptor of a new notification group, as in fanotify_init(2). Raises OSError."""
    return _call("fanotify_init", flags, event_flags)


def fanotify_mark(fd: int, flags: int, mask: int, path: str) -> None:
    """Change which events at an absolute path a notification group gets, as in fanotify_mark(2). Raises OSError."""
    _call("fanotify_mark", fd, flags, ctypes.c_int64(mask), _AT_FDCWD, os.fsencode(path))


def perf_event_open(attributes: bytes, processor: int) -> int:
    """Return the descriptor of an event for all processes on one processor. Raises OSError.

    Args:
        attributes: A `struct perf_event_attr`, as in perf_event_open(2).
    """
    number = _SYS_PERF_EVENT_OPEN_BY_MACHINE.get(os.uname().machine)
    if number is None:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
    return _call("syscall", number, attributes, -1, processor, -1, ctypes.c_int64(_PERF_FLAG_FD_CLOEXEC))


def bpf(command: int, attributes: ctypes.Array[ctypes.c_char]) -> int:
    """Run a command of bpf(2), and return its result. Raises OSError.

    Args:
        attributes: A `union bpf_attr`, to which the kernel may write.
    """
    number = _SYS_BPF_BY_MACHINE.get(os.uname().machine)
    if number is None:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
    return _call("syscall", number, command, attributes, len(attributes))


def getsockopt(fd: int, level: int, option: int, request: bytes) -> bytes:
    """Return a socket option for which the kernel first reads a request from the buffer. Raises OSError.

    The result is as long as `request`. `socket.getsockopt` passes no request, and returns at most 1,024 bytes.
    """
    buffer = ctypes.create_string_buffer(request, len(request))
    size_bytes = (ctypes.c_uint32 * 1)(len(request))
    _call("getsockopt", fd, level, option, buffer, size_bytes)
    return buffer.raw


def open_detached_mount(filesystem_type: str) -> int:
    """Return a descriptor for the root of a virtual file system, as fsmount(2) does. Raises OSError.

    The mount appears in no mount namespace, and ends with the descriptor.
    """
    context = _call("syscall", _SYS_FSOPEN, filesystem_type.encode(), _FSOPEN_CLOEXEC)
    try:
        _call("syscall", _SYS_FSCONFIG, context, _FSCONFIG_CMD_CREATE, None, None, 0)
        return _call("syscall", _SYS_FSMOUNT, context, _FSMOUNT_CLOEXEC, 0)
    finally:
        os.close(context)


def _call(function_name: str, *arguments: int | ctypes.c_int64 | ctypes.Array[Any] | bytes | None) -> int:
    if sys.platform != "linux":  # The same numbers mean other calls elsewhere.
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
    result: int = getattr(_LIBC, function_name)(*arguments)
    if result < 0:
        error_number = ctypes.get_errno()
        raise OSError(error_number, os.strerror(error_number))
    return result
