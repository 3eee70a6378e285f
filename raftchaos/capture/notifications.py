"""Interception of system calls with seccomp user notifications; see seccomp_unotify(2).

The kernel suspends the calling thread and sends a *notification*. The supervisor responds with the result of the call,
or lets the kernel carry it out. This is no security boundary: a program that wants to can evade it.
"""

import contextlib
import ctypes
import errno
import fcntl
import mmap
import os
import platform
import re
import socket
import struct
from collections.abc import Iterator
from enum import Enum
from typing import Final, NamedTuple

from raftchaos.capture.unavailable import CaptureUnavailable, UnavailableReason
from raftchaos.common.subprocesses import seccomp
from raftchaos.common.system import portability, syscalls

MAX_SUSPENDED_CALLS: Final = 1024
"""The number of notifications that can await a response. Further ones stay in the kernel's queue."""

_MIN_KERNEL: Final = (5, 9)
"""The first version that can let a call proceed, and that reports when the last filtered process has exited."""
_YAMA_SCOPE_FILE: Final = "/proc/sys/kernel/yama/ptrace_scope"
_YAMA_ADMIN_ONLY: Final = 2
_ALL_BITS: Final = 0xFFFF_FFFF
_JOURNAL_RECORD_SIZES: Final = (4, 24)
"""SQLite precedes each page with so many bytes, in a rollback journal and in a WAL. Few other writes are so small."""
_PR_SET_NO_NEW_PRIVS: Final = 38

# From linux/seccomp.h.
_FLAG_SPEC_ALLOW: Final = 1 << 2  # Without it, kernels before 5.16 slow the program down with Spectre mitigations.
_FLAG_NEW_LISTENER: Final = 1 << 3
_FLAG_WAIT_KILLABLE_RECV: Final = 1 << 5  # Since 5.19: signals do not interrupt a call that is being handled.
_IOCTL_RECEIVE: Final = 0xC050_2100
_IOCTL_SEND: Final = 0xC018_2101
_IOCTL_ID_VALID: Final = 0x4008_2102
_IOCTL_SET_FLAGS: Final = 0x4008_2104
_SYNC_WAKE_UP: Final = 1  # Since 6.6: the caller and the supervisor hand the CPU directly to each other.
_RESPONSE_CONTINUE: Final = 1
_NOTIFICATION: Final = struct.Struct("=QI4x i12x i4xQQ24x")
"""A `struct seccomp_notif`: its ID, the calling thread, the number of the system call, and three arguments."""
_RESPONSE: Final = struct.Struct("=QqiI")

_libc: Final = ctypes.CDLL(None, use_errno=True)


class _Condition(NamedTuple):
    """The values that an argument of a system call must have for a filter to report the call."""

    argument: int
    mask: int
    values: tuple[int, ...]


class _Rule(NamedTuple):
    """The number of a system call on each architecture, and the conditions on its arguments."""

    x86_64: int
    aarch64: int
    conditions: tuple[_Condition, ...] = ()


class SystemCall(Enum):
    """A call that a filter can report."""

    CONNECT = _Rule(x86_64=42, aarch64=203)
    SET_LOCK = _Rule(
        x86_64=72, aarch64=25, conditions=(_Condition(argument=1, mask=_ALL_BITS, values=(fcntl.F_SETLK,)),)
    )
    PWRITE = _Rule(
        x86_64=18, aarch64=68, conditions=(_Condition(argument=2, mask=_ALL_BITS, values=_JOURNAL_RECORD_SIZES),)
    )


def check_support() -> None:
    """Raise CaptureUnavailable if this machine is known not to support capture."""
    if not portability.IS_LINUX or seccomp.current_architecture() is None:
        raise CaptureUnavailable(UnavailableReason.UNSUPPORTED_PLATFORM)
    if tuple(map(int, re.findall(r"\d+", platform.release())[:2])) < _MIN_KERNEL:
        raise CaptureUnavailable(UnavailableReason.OLD_KERNEL)
    with contextlib.suppress(FileNotFoundError), open(_YAMA_SCOPE_FILE) as file:
        scope = int(file.read())
        if scope > _YAMA_ADMIN_ONLY or (scope == _YAMA_ADMIN_ONLY and os.geteuid() != 0):
            raise CaptureUnavailable(UnavailableReason.TRACING_FORBIDDEN)


def install_filter(*, reports_sqlite: bool = False) -> int:
    """Make each `connect()` of this process and its descendants a notification, and return the descriptor for them.

    Args:
        reports_sqlite: Whether the calls by which SQLite locks and writes a database are notifications too.

    Raises:
        OSError: The kernel refuses the filter.
    """
    flags = _FLAG_NEW_LISTENER | _FLAG_SPEC_ALLOW | _FLAG_WAIT_KILLABLE_RECV
    system_calls = list(SystemCall) if reports_sqlite else [SystemCall.CONNECT]
    program = seccomp.notifying_program(system_call.value for system_call in system_calls)
    try:
        return _load_program(program, flags)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
    return _load_program(program, flags & ~_FLAG_WAIT_KILLABLE_RECV)


def _load_program(program: bytes, flags: int) -> int:
    # Only a privileged process may keep the ability to run setuid programs.
    with contextlib.suppress(PermissionError):
        return seccomp.load_program(program, flags)
    _libc.prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    return seccomp.load_program(program, flags)


class SuspendedCall(NamedTuple):
    """A system call that waits for its response."""

    slot: int
    """The position of the notification in the table of suspended calls."""
    id: int
    thread: int
    number: int
    fd: int
    second_argument: int
    third_argument: int

    @property
    def system_call(self) -> SystemCall:
        """The system call with this number."""
        architecture = seccomp.current_architecture()
        assert architecture is not None, "a filter has been installed"
        return next(each for each in SystemCall if each.value[architecture.column] == self.number)

    @property
    def address_pointer(self) -> int:
        """The position of the address that is given to `connect()`."""
        return self.second_argument

    @property
    def address_length(self) -> int:
        """The length of that address."""
        return ctypes.c_int(self.third_argument).value


def create_call_table() -> int:
    """Return the descriptor of an empty table of suspended calls."""
    fd = syscalls.memfd_create("suspended-calls")
    os.ftruncate(fd, MAX_SUSPENDED_CALLS * _NOTIFICATION.size)
    return fd


class Notifications:
    """The receiving end of a filter.

    The kernel delivers each notification only once, and it writes it directly into a table in shared memory. If the
    supervisor is killed, its successor therefore finds every call that still awaits a response.
    """

    def __init__(self, fd: int, table_fd: int) -> None:
        self.fd = fd
        self._table = mmap.mmap(table_fd, 0)
        self._table_address = ctypes.addressof(ctypes.c_char.from_buffer(self._table))
        self._free_slots: list[int] = []
        for slot in range(MAX_SUSPENDED_CALLS):
            call = self._read_slot(slot)
            if call.thread:
                self.proceed(call)
            else:
                self._free_slots.append(slot)
        with contextlib.suppress(OSError):  # This is only an optimization.
            fcntl.ioctl(fd, _IOCTL_SET_FLAGS, _SYNC_WAKE_UP)

    def close(self) -> None:
        """Release the filter and the table, once no process uses the filter any more."""
        os.close(self.fd)
        self._table.close()

    @property
    def is_full(self) -> bool:
        """Whether a call must get its response before another can be received."""
        return not self._free_slots

    def receive(self) -> SuspendedCall | None:
        """Return the next call, or None if it has been interrupted. This blocks unless `fd` is readable."""
        slot = self._free_slots[-1]
        buffer = ctypes.c_void_p(self._table_address + slot * _NOTIFICATION.size)
        if _libc.ioctl(self.fd, ctypes.c_ulong(_IOCTL_RECEIVE), buffer) != 0:
            return None
        return self._read_slot(self._free_slots.pop())

    def proceed(self, call: SuspendedCall) -> None:
        """Let the kernel carry out the call."""
        self._respond(call, 0, _RESPONSE_CONTINUE)

    def finish(self, call: SuspendedCall, error_number: int) -> None:
        """End the call with an error, or successfully if `error_number` is 0."""
        self._respond(call, error_number, 0)

    def read_address(self, call: SuspendedCall, max_bytes: int) -> bytes:
        """Return the call's `struct sockaddr`. Raise OSError if it is inaccessible."""
        return self.read_memory(call, call.address_pointer, max(0, min(call.address_length, max_bytes)))

    def read_memory(self, call: SuspendedCall, pointer: int, length: int) -> bytes:
        """Return a part of the caller's memory. Raise OSError if it is inaccessible."""
        with self._open_memory(call, os.O_RDONLY) as memory:
            return os.pread(memory, length, pointer)

    def write_address(self, call: SuspendedCall, sockaddr: bytes) -> None:
        """Overwrite the call's `struct sockaddr`. Raise OSError if it is inaccessible or too short."""
        if len(sockaddr) > call.address_length:
            raise OSError(errno.ENAMETOOLONG, os.strerror(errno.ENAMETOOLONG))
        with self._open_memory(call, os.O_WRONLY) as memory:
            os.pwrite(memory, sockaddr, call.address_pointer)

    @contextlib.contextmanager
    def borrow_socket(self, call: SuspendedCall) -> Iterator[socket.socket]:
        """Yield a duplicate of the caller's socket. Raise OSError if the system refuses, as containers often do."""
        pidfd = syscalls.pidfd_open(process_of(call.thread))
        try:
            fd = syscalls.pidfd_getfd(pidfd, call.fd)
        finally:
            os.close(pidfd)
        try:
            self._validate(call)
            duplicate = socket.socket(fileno=fd)
        except OSError:
            os.close(fd)
            raise
        with duplicate:
            yield duplicate

    @contextlib.contextmanager
    def _open_memory(self, call: SuspendedCall, flags: int) -> Iterator[int]:
        memory = os.open(f"/proc/{call.thread}/mem", flags)
        try:
            self._validate(call)
            yield memory
        finally:
            os.close(memory)

    def is_suspended(self, call: SuspendedCall) -> bool:
        """Return False if the caller has been killed or interrupted. Its call then makes no connection."""
        try:
            self._validate(call)
        except FileNotFoundError:
            return False
        return True

    def _validate(self, call: SuspendedCall) -> None:
        """Raise FileNotFoundError unless the call is still suspended, so that its thread ID cannot be another's."""
        fcntl.ioctl(self.fd, _IOCTL_ID_VALID, struct.pack("=Q", call.id))

    def _read_slot(self, slot: int) -> SuspendedCall:
        return SuspendedCall(slot, *_NOTIFICATION.unpack_from(self._table, slot * _NOTIFICATION.size))

    def _respond(self, call: SuspendedCall, error_number: int, flags: int) -> None:
        with contextlib.suppress(FileNotFoundError):  # The caller was killed or interrupted.
            fcntl.ioctl(self.fd, _IOCTL_SEND, _RESPONSE.pack(call.id, 0, -error_number, flags))
        start = call.slot * _NOTIFICATION.size
        self._table[start : start + _NOTIFICATION.size] = bytes(_NOTIFICATION.size)
        self._free_slots.append(call.slot)


def process_of(thread: int) -> int:
    """Return the ID of the process to which a thread belongs. Raise OSError if it has exited."""
    with open(f"/proc/{thread}/status", "rb", buffering=0) as file:
        status = file.read(mmap.PAGESIZE)
    return int(status.partition(b"\nTgid:")[2].split(maxsplit=1)[0])
