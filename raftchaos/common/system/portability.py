"""The Linux-only calls that a proxy experiment needs, each with a fallback for other POSIX systems.

On Linux the Linux call is always used, and its errors are raised: a fallback is never chosen silently. Features that
have no fallback, such as host faults, capture and the sandbox, test `IS_LINUX` themselves. docs/reference/platforms.md
lists what differs for users.

Short commands and the reaper import this module, so psutil and tempfile are imported only when a fallback runs.
"""

import contextlib
import errno
import os
import resource
import signal
import socket
import struct
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol
lazy import tempfile
lazy from asyncio import AbstractEventLoop, BaseTransport

lazy import psutil

from raftchaos.common.system import syscalls

IS_LINUX: Final = sys.platform == "linux"

BOOT_CLOCK: Final = time.CLOCK_BOOTTIME if IS_LINUX else time.CLOCK_MONOTONIC
"""The ID of the clock for leases. It is the same in all processes, and keeps counting while the machine sleeps.

On macOS, CLOCK_MONOTONIC has these properties. `time.monotonic` does not use it there, and stops during sleep.
"""

_MAX_SOCKET_PATH_BYTES: Final = 107 if IS_LINUX else 103  # The size of `sun_path`, without the final null byte.
_MAX_PORTABLE_OPEN_FILES: Final = 10_240  # OPEN_MAX of macOS, which refuses its own hard limit as a soft limit.
_UCRED: Final = struct.Struct("3i")  # The C `struct ucred`: a process ID, a user ID and a group ID.
_TICKS_PER_SECOND: Final = 100  # The unit of the times in /proc/PID/stat.
_STATE_LETTERS: Final = {"running": "R", "disk-sleep": "D", "stopped": "T", "zombie": "Z", "dead": "X"}
"""The letters of proc_pid_stat(5) by psutil's status. Any other status counts as sleeping."""
_EXIT_POLL_SECONDS: Final = 0.05


# ---- Files


def fdatasync(fd: int) -> None:
    """Write the data of an open file to its disk. Raises OSError."""
    if IS_LINUX:
        os.fdatasync(fd)
    else:
        os.fsync(fd)


def allocate(fd: int, size_bytes: int) -> None:
    """Reserve disk space for an empty file. Raises OSError, for example if the disk is full."""
    if IS_LINUX:
        os.posix_fallocate(fd, 0, size_bytes)
        return
    with open(fd, "wb", closefd=False) as file:
        file.write(bytes(size_bytes))


def reserve(fd: int, offset: int, size_bytes: int) -> None:
    """Allocate disk space for later appends to a file, without changing its size.

    This does nothing on other systems than Linux, and on file systems that do not support it. Raises OSError, for
    example if the disk is full.
    """
    if not IS_LINUX:
        return
    try:
        syscalls.fallocate(fd, syscalls.FALLOC_FL_KEEP_SIZE, offset, size_bytes)
    except OSError as error:
        if error.errno != errno.EOPNOTSUPP:
            raise


def open_unnamed_file(directory: Path) -> int:
    """Return a writable descriptor of a file that disappears when it is closed. Raises OSError."""
    if IS_LINUX:
        return os.open(directory, os.O_WRONLY | os.O_TMPFILE, 0o600)
    with tempfile.TemporaryFile(dir=directory) as file:
        return os.dup(file.fileno())


def open_descriptors() -> list[int]:
    """Return the open file descriptors of this process. The list includes one that is already closed again."""
    return [int(name) for name in os.listdir("/proc/self/fd" if IS_LINUX else "/dev/fd")]


def raise_open_file_limit() -> None:
    """Let this process open as many files as it may."""
    soft_limit, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    is_capped = not IS_LINUX and hard_limit == resource.RLIM_INFINITY
    highest_limit = _MAX_PORTABLE_OPEN_FILES if is_capped else hard_limit
    if soft_limit < highest_limit:
        resource.setrlimit(resource.RLIMIT_NOFILE, (highest_limit, hard_limit))


# ---- Sockets


def nonblocking_unix_socket() -> socket.socket:
    """Return a new Unix stream socket in non-blocking mode. Raises OSError."""
    if IS_LINUX:
        return socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    sock.setblocking(False)
    return sock


@contextlib.contextmanager
def short_socket_path(path: Path) -> Iterator[str]:
    """Yield a path to the Unix socket at `path` that is short enough for the kernel. Raises OSError.

    A path that is too long is replaced with one through a link to its directory, which is valid only within the
    context.
    """
    if len(os.fsencode(path)) <= _MAX_SOCKET_PATH_BYTES:
        yield str(path)
    elif IS_LINUX:
        directory_fd = os.open(path.parent, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            yield f"/proc/self/fd/{directory_fd}/{path.name}"
        finally:
            os.close(directory_fd)
    else:
        # TMPDIR is not used, because it may be too long itself.
        with tempfile.TemporaryDirectory(prefix="raftchaos-link-", dir="/tmp") as private_directory:
            link = Path(private_directory, "d")
            link.symlink_to(path.parent.absolute())
            yield str(link / path.name)


class PeerCredentials(NamedTuple):
    """The process at the other end of a Unix socket."""

    pid: int
    """The process ID, or 0 if it is not known."""
    uid: int


def open_socket_of(transport: BaseTransport | None) -> socket.socket | None:
    """Return the socket of a transport, or None if it has been closed.

    A socket can be closed before its protocol learns of that. A TLS transport then has no socket, whereas uvloop
    returns one whose methods raise ValueError instead of OSError.
    """
    sock: socket.socket | None = None if transport is None else transport.get_extra_info("socket")
    return None if sock is None or sock.fileno() < 0 else sock


def private_socket_credentials(sock: socket.socket) -> PeerCredentials:
    """Return who is at the other end of a connection to a Unix socket whose file has mode 600. Raises OSError.

    POSIX has no call for this. The fallback relies on the file's mode, which admits only this user and root, and
    reports this user. It must therefore not be used for a socket that others can open.
    """
    return peer_credentials(sock) if IS_LINUX else PeerCredentials(0, os.geteuid())


def peer_credentials(sock: socket.socket) -> PeerCredentials:
    """Return who is at the other end of a connection to any Unix socket. Raises OSError, as it does without Linux."""
    if not IS_LINUX:
        raise OSError("only Linux reports who is at the other end of a socket")
    pid, uid, _ = _UCRED.unpack(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size))
    return PeerCredentials(pid, uid)


def receive_with_fds(sock: socket.socket, max_bytes: int, max_ancillary_bytes: int) -> tuple[bytes, list[int]]:
    """Receive data and the descriptors sent with it, which child processes will not inherit. Raises OSError."""
    data, ancillary, _, _ = sock.recvmsg(max_bytes, max_ancillary_bytes, socket.MSG_CMSG_CLOEXEC if IS_LINUX else 0)
    fds: list[int] = []
    for level, message_type, payload in ancillary:
        if level == socket.SOL_SOCKET and message_type == socket.SCM_RIGHTS:
            fds += struct.unpack_from(f"{len(payload) // struct.calcsize('i')}i", payload)
    if not IS_LINUX:
        for fd in fds:
            os.set_inheritable(fd, False)
    return data, fds


class TcpConnection(NamedTuple):
    """A TCP socket as psutil describes it. An address is a host and a port, or empty if there is none."""

    local: tuple[Any, ...]
    remote: tuple[Any, ...]
    status: str
    pid: int | None


def tcp_connections() -> list[TcpConnection]:
    """Return the TCP sockets of this machine. The fallback sees only the processes that this user may inspect.

    Raises:
        OSError, psutil.Error: The system does not list its sockets.
    """
    if IS_LINUX:
        return [TcpConnection(row.laddr, row.raddr, row.status, row.pid) for row in psutil.net_connections("tcp")]
    connections = []
    for process in psutil.process_iter():  # On macOS, only root may ask for all sockets at once.
        with contextlib.suppress(psutil.Error):
            rows = process.net_connections("tcp")
            connections += [TcpConnection(row.laddr, row.raddr, row.status, process.pid) for row in rows]
    return connections


# ---- Processes


def drop_realtime_priority() -> None:
    """Give up a real-time priority that this process has inherited. Raises PermissionError."""
    if IS_LINUX and os.sched_getscheduler(0) != os.SCHED_OTHER:
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))


def process_ids() -> list[int]:
    """Return the IDs of all processes that this process can see."""
    if IS_LINUX:
        return [int(name) for name in os.listdir("/proc") if name.isdigit()]
    return psutil.pids()


class ProcessInfo(NamedTuple):
    """The fields of /proc/PID/stat that every POSIX system provides. Times are in hundredths of a second."""

    state: str
    """A letter from proc_pid_stat(5)."""
    parent: int
    group: int
    session: int
    start_ticks: int
    """The start time since the Unix epoch."""
    name: str
    cpu_ticks: int


def inspect_process(pid: int) -> ProcessInfo | None:
    """Describe a process without /proc. Return None if it does not exist, or if this user may not inspect it."""
    if pid <= 0:
        return None
    try:
        process = psutil.Process(pid)
        with process.oneshot():
            cpu_times = process.cpu_times()
            return ProcessInfo(
                state=_STATE_LETTERS.get(process.status(), "S"),
                parent=process.ppid(),
                group=os.getpgid(pid),
                session=os.getsid(pid),
                start_ticks=round(process.create_time() * _TICKS_PER_SECOND),
                name=process.name(),
                cpu_ticks=round((cpu_times.user + cpu_times.system) * _TICKS_PER_SECOND),
            )
    except psutil.Error, ProcessLookupError, PermissionError:
        return None


class ExitWatch(Protocol):
    """A handle on a process, whose signals do not reach a later process with the same ID."""

    def kill(self) -> None:
        """Send SIGKILL, unless the process is gone."""

    def close(self) -> None:
        """Stop watching, whether or not the process has exited. Idempotent."""


def watch_exit(loop: AbstractEventLoop, pid: int, on_exit: Callable[[], None]) -> ExitWatch:
    """Have the event loop call `on_exit` once when a process has exited. The process need not be a child.

    Raises:
        ProcessLookupError: The process does not exist.
    """
    return _PidfdWatch(loop, pid, on_exit) if IS_LINUX else _PollingWatch(loop, pid, on_exit)


class _PidfdWatch:
    def __init__(self, loop: AbstractEventLoop, pid: int, on_exit: Callable[[], None]) -> None:
        self._loop = loop
        self._on_exit = on_exit
        self._pidfd = syscalls.pidfd_open(pid)
        loop.add_reader(self._pidfd, self._on_readable)

    def kill(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            syscalls.pidfd_send_signal(self._pidfd, signal.SIGKILL)

    def close(self) -> None:
        if self._pidfd >= 0:
            self._loop.remove_reader(self._pidfd)
            os.close(self._pidfd)
            self._pidfd = -1

    def _on_readable(self) -> None:
        self._loop.remove_reader(self._pidfd)
        self._on_exit()


class _PollingWatch:
    """psutil tells a process from a later one with the same ID by its start time."""

    def __init__(self, loop: AbstractEventLoop, pid: int, on_exit: Callable[[], None]) -> None:
        self._loop = loop
        self._on_exit = on_exit
        try:
            self._process = psutil.Process(pid)
        except psutil.NoSuchProcess:
            raise ProcessLookupError(f"there is no process {pid}") from None
        self._timer = loop.call_later(_EXIT_POLL_SECONDS, self._poll)

    def kill(self) -> None:
        with contextlib.suppress(psutil.NoSuchProcess):
            self._process.kill()

    def close(self) -> None:
        self._timer.cancel()

    def _poll(self) -> None:
        # The next poll is scheduled first, so that a passing error, such as a lack of descriptors, does not end them.
        self._timer = self._loop.call_later(_EXIT_POLL_SECONDS, self._poll)
        with contextlib.suppress(psutil.NoSuchProcess):
            if self._process.is_running() and self._process.status() != psutil.STATUS_ZOMBIE:
                return
        self.close()
        self._on_exit()
