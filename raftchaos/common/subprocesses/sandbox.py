"""The sandbox for processes that handle untrusted input, such as responses from the services under test.

A peer uses the sandbox for the child processes that run health checks, hooks, load generators and notifiers.

A sandboxed process gives up its privileges in two steps. After `drop_privileges`, it runs as an unprivileged user and
can open only what any user can. After `seal`, it cannot open anything, and can use only the file descriptors that it
already has. Helper processes open whatever it needs later (privilege separation). The sandboxed process creates these
helpers with `fork_helper` before it calls `seal`. Each helper keeps the privileges that its parent had at the time of
the fork.

`python -m raftchaos.common.subprocesses.sandbox` prints which protections work on this machine. This module loads no
third-party package. The sandbox needs Linux: elsewhere, `drop_privileges` and `seal` change nothing and say so.
"""

import contextlib
import ctypes
import json
import os
import resource
import signal
import socket
import struct
import subprocess
import sys
import types
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Final

from raftchaos.common.subprocesses import seccomp, spawn
from raftchaos.common.system import portability

SANDBOX_UID: Final = 61_000
"""The user and group ID of sandboxed processes when the peer runs as root.

No Linux distribution or container assigns this ID, so a firewall rule that matches it applies only to the sandbox.
"""

Protections = dict[str, str | None]
"""A mapping from the name of each protection to the reason why it is unavailable, or to None if it is active."""

_MAX_MEMORY_BYTES: Final = 2 * 1024**3  # Ten load generators at their limit of open requests use about half.
_REQUIRED_CAPABILITIES: Final = {"CAP_KILL": 5, "CAP_SETGID": 6, "CAP_SETUID": 7}
"""The capabilities that the peer needs in order to use the sandbox user, each with its bit number."""
# Descriptors up to this one are the standard streams.
_STDERR_FD: Final = 2
_SELF_TEST_TIMEOUT_SECONDS: Final = 20.0
_NEEDS_LINUX: Final = "the sandbox needs Linux"

# ---- constants from linux/prctl.h, linux/capability.h and linux/landlock.h
_PR_SET_PDEATHSIG = 1
_PR_SET_NO_NEW_PRIVS = 38
_LINUX_CAPABILITY_VERSION_3 = 0x2008_0522
_SYS_LANDLOCK_CREATE_RULESET = 444
_SYS_LANDLOCK_RESTRICT_SELF = 446
_LANDLOCK_CREATE_RULESET_VERSION = 1
_LANDLOCK_FILE_ACCESS_MASKS: Final = (0x1FFF, 0x3FFF, 0x7FFF, 0x7FFF, 0xFFFF)
"""The mask of all file access rights that Landlock can deny, for ABI versions 1, 2 and so on."""
_LANDLOCK_NETWORK_ABI: Final = 4
_LANDLOCK_TCP_BIND_AND_CONNECT: Final = 0b11
_LANDLOCK_SCOPE_ABI: Final = 6
_LANDLOCK_ABSTRACT_SOCKETS_AND_SIGNALS: Final = 0b11


def drop_privileges() -> Protections:
    """Irreversibly turn this process into an unprivileged one.

    Import all modules first, because the sandbox user may be unable to read them. This completes their lazy imports.
    """
    if not portability.IS_LINUX:
        return {"any protection": _NEEDS_LINUX}
    _complete_lazy_imports()
    return _apply_protections(
        {
            "separate user": _switch_to_sandbox_user,
            "dropped capabilities": _drop_capabilities,
            "protection against privilege escalation": lambda: _prctl(_PR_SET_NO_NEW_PRIVS, 1),
            "resource limits": _set_resource_limits,
        }
    )


def seal() -> Protections:
    """Restrict this process so that it can only compute and use the file descriptors that are already open.

    The process must have a single thread. After this call, the kernel kills the process when its parent exits.
    """
    if not portability.IS_LINUX:
        return {"any protection": _NEEDS_LINUX}
    _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, 0))
    resource.setrlimit(resource.RLIMIT_NPROC, (0, 0))
    return _apply_protections(
        {"isolation of files, ports and signals": _apply_landlock, "system call filter": seccomp.install_filter}
    )


def fork_helper(serve: Callable[[socket.socket], None], keep: Collection[int] = ()) -> socket.socket:
    """Fork a helper process, and return a socket to it that preserves message boundaries.

    The helper has the current privileges of this process.

    Args:
        serve: The helper's main function. It receives the other end of the socket and runs until that closes.
        keep: The file descriptors that the helper inherits. All others except the standard streams are closed.
    """
    parent_end, child_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    if os.fork():
        child_end.close()
        return parent_end
    try:
        close_fds_except([child_end.fileno(), *keep])
        serve(child_end)
    except BaseException:  # noqa: BLE001 - the child must never return into the parent's code
        sys.excepthook(*sys.exc_info())
    finally:
        os._exit(0)


def close_fds_except(keep: Collection[int]) -> None:
    """Close all file descriptors except the standard streams and those in `keep`."""
    for fd in portability.open_descriptors():
        if fd > _STDERR_FD and fd not in keep:
            with contextlib.suppress(OSError):  # The descriptor of the directory listing is already closed.
                os.close(fd)


def detect_protections() -> Protections:
    """Return which protections work for this user on this machine, by sandboxing a test process.

    Raises OSError, ValueError or `subprocess.TimeoutExpired` if the test process fails.
    """
    command = spawn.python_command("-m", "raftchaos.common.subprocesses.sandbox")
    with spawn.start(command, spawn.sandbox_environment(), stdout=subprocess.PIPE) as process:
        try:
            output, _ = process.communicate(timeout=_SELF_TEST_TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            process.kill()
            raise
    protections: Protections = json.loads(output)
    return protections


def _complete_lazy_imports() -> None:
    """Load what the loaded modules would import on first use, such as the part of `traceback` that formats errors."""
    completed = {
        # These start or inspect threads and processes, which a sandboxed process cannot do.
        "concurrent.futures",
        "raftchaos.common.subprocesses.spawn",
        "raftchaos.common.system.portability",
        # These offer the public classes, which would load nearly all of raftchaos, and numpy.
        "raftchaos",
        "raftchaos.scan",
    }
    while pending := sys.modules.keys() - completed:
        completed |= pending
        for module in map(sys.modules.get, pending):
            for name, value in list(getattr(module, "__dict__", {}).items()):
                if type(value) is types.LazyImportType:
                    with contextlib.suppress(ImportError):  # The module may be an optional one.
                        getattr(module, name)


def _apply_protections(steps: dict[str, Callable[[], None]]) -> Protections:
    protections: Protections = dict.fromkeys(steps)
    for name, apply_protection in steps.items():
        try:
            apply_protection()
        except OSError as error:
            protections[name] = error.strerror or str(error)
    return protections


def _switch_to_sandbox_user() -> None:
    """Switch to the sandbox user, provided that the peer has the capabilities to do so and to kill this process."""
    if os.geteuid() != 0:
        raise OSError(0, "the peer is not root, so sandboxed processes run as the peer's user")
    effective_capabilities = int(Path("/proc/self/status").read_text().partition("CapEff:")[2].split()[0], 16)
    if missing := [name for name, bit in _REQUIRED_CAPABILITIES.items() if not effective_capabilities & (1 << bit)]:
        raise OSError(0, f"the peer lacks {', '.join(missing)}")
    try:
        os.setgroups([])
        os.setresgid(SANDBOX_UID, SANDBOX_UID, SANDBOX_UID)
        os.setresuid(SANDBOX_UID, SANDBOX_UID, SANDBOX_UID)
    except OSError as error:
        raise OSError(error.errno, f"this container has no user {SANDBOX_UID}: {error.strerror}") from None


def _drop_capabilities() -> None:
    """Drop the capabilities that systemd or a container may have granted to a user other than root.

    Clearing the effective, permitted and inheritable sets is enough. The remaining capability sets cannot grant
    anything on their own.
    """
    _call_libc(
        "capset",
        ctypes.create_string_buffer(struct.pack("Ii", _LINUX_CAPABILITY_VERSION_3, 0)),
        ctypes.create_string_buffer(24),  # Two `__user_cap_data_struct`s in which every set is empty.
    )


def _set_resource_limits() -> None:
    for limit, value in (
        (resource.RLIMIT_CORE, 0),
        (resource.RLIMIT_MEMLOCK, 0),
        (resource.RLIMIT_DATA, _MAX_MEMORY_BYTES),
    ):
        _, hard = resource.getrlimit(limit)
        capped_value = value if hard == resource.RLIM_INFINITY else min(value, hard)
        resource.setrlimit(limit, (capped_value, capped_value))
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    # A load generator needs thousands of connections.
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def _apply_landlock() -> None:
    """Deny everything that this kernel's Landlock can deny, as a second line of defense behind seccomp."""
    libc = ctypes.CDLL(None, use_errno=True)
    abi_version = libc.syscall(_SYS_LANDLOCK_CREATE_RULESET, None, 0, _LANDLOCK_CREATE_RULESET_VERSION)
    if abi_version < 1:
        raise OSError(0, "this kernel has no Landlock")
    file_access = _LANDLOCK_FILE_ACCESS_MASKS[min(abi_version, len(_LANDLOCK_FILE_ACCESS_MASKS)) - 1]
    network_access = _LANDLOCK_TCP_BIND_AND_CONNECT if abi_version >= _LANDLOCK_NETWORK_ABI else 0
    scopes = _LANDLOCK_ABSTRACT_SOCKETS_AND_SIGNALS if abi_version >= _LANDLOCK_SCOPE_ABI else 0
    ruleset_attributes = struct.pack("QQQ", file_access, network_access, scopes)
    ruleset_fd = _call_libc(
        "syscall",
        _SYS_LANDLOCK_CREATE_RULESET,
        ctypes.create_string_buffer(ruleset_attributes),
        len(ruleset_attributes),
        0,
    )
    try:
        _call_libc("syscall", _SYS_LANDLOCK_RESTRICT_SELF, ruleset_fd, 0)
    finally:
        os.close(ruleset_fd)


def _prctl(option: int, value: int) -> None:
    _call_libc("prctl", option, value, 0, 0, 0)


def _call_libc(name: str, *arguments: object) -> int:
    libc = ctypes.CDLL(None, use_errno=True)
    result = int(getattr(libc, name)(*arguments))
    if result < 0:
        error_number = ctypes.get_errno()
        raise OSError(error_number, f"{name}: {os.strerror(error_number)}")
    return result


if __name__ == "__main__":
    all_protections = drop_privileges() | seal()
    sys.stdout.write(json.dumps(all_protections))
    sys.stdout.flush()
    os._exit(0)
