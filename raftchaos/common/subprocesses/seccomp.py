"""seccomp(2) filters: the allowlist of a sandboxed process, and one that reports some system calls to a supervisor.

A sandboxed process can compute, wait, and use the connections that it was given. It cannot open files, start processes,
send signals or make new connections. A system call that is not on the allowlist fails with ENOSYS, as if the kernel did
not implement it.
"""

import ctypes
import os
import platform
import struct
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

ArgumentConditions = tuple[tuple[int, int, tuple[int, ...]], ...]
"""Conditions on the arguments of a system call. Each is (argument index, mask, values allowed after masking)."""


class _Architecture(NamedTuple):
    """A CPU architecture."""

    audit_arch: int
    """The architecture's AUDIT_ARCH value from linux/audit.h."""
    column: int
    """The index of this architecture's system call number in `_SYS_SECCOMP` and in each value of `ALLOWED_SYSCALLS`."""


_ARCHITECTURES: Final = {"x86_64": _Architecture(0xC000003E, 0), "aarch64": _Architecture(0xC00000B7, 1)}
_SYS_SECCOMP: Final = (317, 277)  # The number of the seccomp system call on x86_64 and on aarch64.
_SECCOMP_SET_MODE_FILTER: Final = 1
_SECCOMP_FILTER_FLAG_TSYNC: Final = 1

_UNAVAILABLE: Final = -1
"""The placeholder for a system call that an architecture does not have."""
_ALL_BITS: Final = 0xFFFF_FFFF
"""The mask that compares a whole argument."""
_MSG_FASTOPEN: Final = 0x2000_0000
"""A send flag that must be denied, because it lets `sendto` and `sendmsg` connect or disconnect a socket."""

ALLOWED_SYSCALLS: Final[Mapping[str, tuple[int, int, ArgumentConditions]]] = {
    # I/O on existing connections, with the most frequent calls first
    "epoll_wait": (232, _UNAVAILABLE, ()),
    "epoll_pwait": (281, 22, ()),
    "recvfrom": (45, 207, ()),
    "read": (0, 63, ()),
    "sendto": (44, 206, ((3, _MSG_FASTOPEN, (0,)),)),
    "epoll_ctl": (233, 21, ()),
    "write": (1, 64, ()),
    "close": (3, 57, ()),
    "sendmsg": (46, 211, ((2, _MSG_FASTOPEN, (0,)),)),
    "recvmsg": (47, 212, ()),
    "readv": (19, 65, ()),
    "writev": (20, 66, ()),
    "shutdown": (48, 210, ()),
    "getsockname": (51, 204, ()),
    "getpeername": (52, 205, ()),
    "getsockopt": (55, 209, ((1, _ALL_BITS, (1,)),)),  # SOL_SOCKET
    "setsockopt": (54, 208, ((1, _ALL_BITS, (1, 6)), (2, _ALL_BITS, (9, 1)))),  # SO_KEEPALIVE, TCP_NODELAY
    "socketpair": (53, 199, ((0, _ALL_BITS, (1,)), (1, 0xF, (1,)))),  # Unix stream sockets only
    "ioctl": (16, 29, ((1, _ALL_BITS, (0x5421, 0x5450, 0x5451)),)),  # FIONBIO, FIONCLEX, FIOCLEX
    "fcntl": (72, 25, ((1, _ALL_BITS, (1, 2, 3, 4, 1030)),)),  # flags and duplication, but no signal setup
    # waiting
    "futex": (202, 98, ()),
    "epoll_create1": (291, 20, ()),
    "epoll_pwait2": (441, 441, ()),
    "poll": (7, _UNAVAILABLE, ()),
    "ppoll": (271, 73, ()),
    "select": (23, _UNAVAILABLE, ()),
    "pselect6": (270, 72, ()),
    "nanosleep": (35, 101, ()),
    "clock_nanosleep": (230, 115, ()),
    "restart_syscall": (219, 128, ()),
    "sched_yield": (24, 124, ()),
    # time, process information and randomness
    "clock_gettime": (228, 113, ()),
    "clock_getres": (229, 114, ()),
    "gettimeofday": (96, 169, ()),
    "time": (201, _UNAVAILABLE, ()),
    "getrusage": (98, 165, ()),
    "getpid": (39, 172, ()),
    "gettid": (186, 178, ()),
    "getrandom": (318, 278, ()),
    # memory
    "mmap": (9, 222, ()),
    "munmap": (11, 215, ()),
    "mremap": (25, 216, ()),
    "mprotect": (10, 226, ()),
    "madvise": (28, 233, ()),
    "brk": (12, 214, ()),
    # signal handling, timers and exit
    "rt_sigaction": (13, 134, ()),
    "rt_sigprocmask": (14, 135, ()),
    "rt_sigreturn": (15, 139, ()),
    "sigaltstack": (131, 132, ()),
    "getitimer": (36, 102, ()),
    "setitimer": (38, 103, ()),
    "set_robust_list": (273, 99, ()),
    "rseq": (334, 293, ()),
    "exit": (60, 93, ()),
    "exit_group": (231, 94, ()),
}
"""The allowed system calls, each with its numbers on x86_64 and aarch64 and the conditions on its arguments."""

# BPF opcodes from linux/filter.h
_BPF_LOAD = 0x20
_BPF_AND = 0x54
_BPF_JUMP_IF_EQUAL = 0x15
_BPF_RETURN = 0x06
# Offsets in struct seccomp_data
_SYSCALL_NUMBER_OFFSET = 0
_ARCH_OFFSET = 4
_ARGUMENTS_OFFSET = 16
# Return values of the filter
_RET_ALLOW = 0x7FFF_0000
_RET_USER_NOTIF = 0x7FC0_0000
_RET_KILL_PROCESS = 0x8000_0000
_RET_ENOSYS = 0x0005_0000 | 38  # SECCOMP_RET_ERRNO | ENOSYS

_INSTRUCTION_BYTES: Final = 8
_ARGUMENT_BYTES: Final = 8


def install_filter() -> None:
    """Irreversibly restrict all threads of this process to the allowed system calls. Raises OSError."""
    load_program(b"".join(_build_program(_require_architecture())), _SECCOMP_FILTER_FLAG_TSYNC)


def current_architecture() -> _Architecture | None:
    """Return the architecture of this process, or None if its system call numbers are unknown."""
    return _ARCHITECTURES.get(platform.machine()) if struct.calcsize("P") == 8 else None


def _require_architecture() -> _Architecture:
    architecture = current_architecture()
    if architecture is None:
        raise OSError(0, f"raftchaos has no list of system calls for {platform.machine()}")
    return architecture


def notifying_program(system_calls: Iterable[tuple[int, int, ArgumentConditions]]) -> bytes:
    """Return a filter that reports some system calls to a supervisor. Each has the form of `ALLOWED_SYSCALLS`."""
    architecture = _require_architecture()
    instructions = (
        _instruction(_BPF_LOAD, _ARCH_OFFSET),
        _instruction(_BPF_JUMP_IF_EQUAL, architecture.audit_arch, jump_if_true=1),
        _instruction(_BPF_RETURN, _RET_ALLOW),
        *_select_calls(system_calls, architecture, selected=_RET_USER_NOTIF, otherwise=_RET_ALLOW),
    )
    return b"".join(instructions)


def load_program(program: bytes, flags: int) -> int:
    """Install a filter, and return the descriptor for its notifications if `flags` ask for one. Raises OSError."""
    program_buffer = ctypes.create_string_buffer(program, len(program))
    instruction_count = len(program) // _INSTRUCTION_BYTES
    sock_fprog = ctypes.create_string_buffer(
        struct.pack("HxxxxxxP", instruction_count, ctypes.addressof(program_buffer))
    )
    libc = ctypes.CDLL(None, use_errno=True)
    seccomp_number = _SYS_SECCOMP[_require_architecture().column]
    result: int = libc.syscall(seccomp_number, _SECCOMP_SET_MODE_FILTER, flags, sock_fprog)
    # With TSYNC, a positive result is the ID of a thread that did not get the filter.
    if result < 0 or (result > 0 and flags & _SECCOMP_FILTER_FLAG_TSYNC):
        error_number = ctypes.get_errno()
        raise OSError(error_number, f"seccomp: {os.strerror(error_number)}")
    return result


def _build_program(architecture: _Architecture) -> Iterator[bytes]:
    yield _instruction(_BPF_LOAD, _ARCH_OFFSET)
    yield _instruction(_BPF_JUMP_IF_EQUAL, architecture.audit_arch, jump_if_true=1)
    yield _instruction(_BPF_RETURN, _RET_KILL_PROCESS)  # Another architecture numbers its calls differently.
    yield from _select_calls(ALLOWED_SYSCALLS.values(), architecture, selected=_RET_ALLOW, otherwise=_RET_ENOSYS)


def _select_calls(
    system_calls: Iterable[tuple[int, int, ArgumentConditions]],
    architecture: _Architecture,
    *,
    selected: int,
    otherwise: int,
) -> Iterator[bytes]:
    """Yield instructions that return one value for some system calls, and another for the rest."""
    yield _instruction(_BPF_LOAD, _SYSCALL_NUMBER_OFFSET)
    for *numbers, conditions in system_calls:
        number = numbers[architecture.column]
        if number == _UNAVAILABLE:
            continue
        argument_checks = [each for condition in conditions for each in _check_argument(*condition, otherwise)]
        yield _instruction(_BPF_JUMP_IF_EQUAL, number, jump_if_false=len(argument_checks) + 1)
        yield from argument_checks
        yield _instruction(_BPF_RETURN, selected)
    yield _instruction(_BPF_RETURN, otherwise)


def _check_argument(argument: int, mask: int, values: tuple[int, ...], otherwise: int) -> Iterator[bytes]:
    """Yield instructions that return `otherwise` unless the argument at an index has one of `values` after masking.

    Only the lower 32 bits are compared, because the kernel ignores the upper bits of every argument that is checked
    here.
    """
    yield _instruction(_BPF_LOAD, _ARGUMENTS_OFFSET + _ARGUMENT_BYTES * argument)
    yield _instruction(_BPF_AND, mask)
    for index, value in enumerate(values):
        yield _instruction(_BPF_JUMP_IF_EQUAL, value, jump_if_true=len(values) - index)
    yield _instruction(_BPF_RETURN, otherwise)


def _instruction(opcode: int, operand: int, jump_if_true: int = 0, jump_if_false: int = 0) -> bytes:
    return struct.pack("HBBI", opcode, jump_if_true, jump_if_false, operand)
