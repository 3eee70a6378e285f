"""Inspect this machine's processes through /proc, and send them signals safely.

The kernel reuses PIDs, so a process is identified by its PID and its start time. `ProcessHandle` holds a pidfd, which
guarantees that a signal never reaches a later process with the same PID.

The sockets on which processes listen are found through /proc/PID/net and /proc/PID/fd.
"""

import contextlib
import os
import select
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from raftchaos.common.errors import Refused
from raftchaos.common.system import syscalls
from raftchaos.common.system.users import User
from raftchaos.faults.machine.pid_watch import read_stat
from raftchaos.faults.machine.scan_cache import SharedScan

_PF_KTHREAD: Final = 0x0020_0000
"""The flag of a kernel thread in /proc/PID/stat (see linux/sched.h)."""
_MAX_COMMAND_LINE_BYTES: Final = 16 * 1024
"""Longer command lines are truncated."""

# Columns of /proc/net/tcp and /proc/net/udp.
_LOCAL_ADDRESS_COLUMN: Final = 1
_STATE_COLUMN: Final = 3
_INODE_COLUMN: Final = 9
# Columns of /proc/net/unix.
_UNIX_FLAGS_COLUMN: Final = 3
_UNIX_INODE_COLUMN: Final = 6

_TCP_LISTEN: Final = "0A"
"""The state of a listening socket in /proc/net/tcp (see include/net/tcp_states.h)."""
_TCP_CLOSE: Final = "07"
"""The state that /proc/net/udp shows for an unconnected socket, which accepts packets from any sender.

The kernel reuses the TCP state numbers for UDP.
"""
_SO_ACCEPTCON: Final = 1 << 16
"""The flag of a listening socket in /proc/net/unix (see include/linux/net.h)."""
_JAVA_ATTACH_SOCKET: Final = "/.java_pid"
"""Part of the path of a JVM's attach socket.

This socket is not reported as a listener, because a JVM opens it only when a tool attaches, not at startup.
"""


@dataclass(frozen=True, slots=True)
class ProcessStatus:
    """The state of a process at the time when it was read."""

    pid: int
    start_ticks: int
    """The start time in clock ticks since boot. Together with the PID it identifies the process uniquely."""
    state: str
    """The state letter of proc(5), such as T for stopped and Z for zombie."""
    name: str
    """The name that `ps` shows, at most 15 characters."""
    argv: tuple[str, ...] = ()
    """The command line, which is empty for a kernel thread."""
    is_kernel_thread: bool = False
    parent: int = 0
    """The PID of the parent process."""
    session: int = 0
    """The session ID, which is the PID of the session leader.

    The leader may have exited. The ID is 0 if the leader is outside this PID namespace.
    """

    @property
    def is_stopped(self) -> bool:
        """Whether the process was stopped by a signal or a tracer."""
        return self.state in "Tt"

    @property
    def has_exited(self) -> bool:
        """Whether the process has exited but has not been reaped by its parent."""
        return self.state in "ZX"

    def is_still_running(self) -> bool:
        """Read /proc again, and return whether this same process is still running."""
        return read_running_process(self.pid, self.start_ticks) is not None

    def __str__(self) -> str:
        return f"{self.pid} ({self.name})"


def read_running_process(pid: int, start_ticks: int) -> ProcessStatus | None:
    """Return the process with this PID and start time, or None if it has exited."""
    process = read_process(pid)
    if process is None or process.has_exited or process.start_ticks != start_ticks:
        return None
    return process


def read_process(pid: int) -> ProcessStatus | None:
    """Return the process with this PID, without its command line, or None if there is none."""
    stat = read_stat(pid)
    if stat is None:
        return None
    is_kernel_thread = bool(stat.flags & _PF_KTHREAD)
    return ProcessStatus(
        pid,
        stat.start_ticks,
        stat.state,
        stat.name,
        is_kernel_thread=is_kernel_thread,
        parent=stat.parent,
        session=stat.session,
    )


def oldest_pid(pids: Iterable[int]) -> int:
    """Return the PID of the process that started first, or 0 if all of the processes are gone.

    In a container, that process is the init process. Its PID need not be the lowest, because PIDs wrap around.
    """
    existing = [proc for pid in pids if (proc := read_process(pid)) is not None]
    return min(existing, key=lambda proc: (proc.start_ticks, proc.pid)).pid if existing else 0


def iter_processes() -> Iterator[ProcessStatus]:
    """Yield every running process with its command line, in PID order."""
    for pid in sorted(int(name) for name in os.listdir("/proc") if name.isdigit()):
        with contextlib.suppress(OSError):
            proc = read_process(pid)
            if proc is not None and not proc.has_exited:
                argv = () if proc.is_kernel_thread else read_command_line(pid)
                yield replace(proc, argv=argv)


def _scan_process_tree() -> tuple[dict[int, ProcessStatus], dict[int, list[int]]]:
    """Return two dictionaries keyed by PID: each process's status, and the PIDs of its children.

    Kernel threads and exited processes are omitted.
    """
    by_pid: dict[int, ProcessStatus] = {}
    children: dict[int, list[int]] = {}
    for name in os.listdir("/proc"):
        proc = read_process(int(name)) if name.isdigit() else None
        if proc is not None and not proc.has_exited and not proc.is_kernel_thread:
            by_pid[proc.pid] = proc
            children.setdefault(proc.parent, []).append(proc.pid)
    return by_pid, children


_shared_process_tree = SharedScan(_scan_process_tree)


def find_descendants(pid: int, start: int, session: int) -> list[ProcessStatus]:
    """Return the descendants of a process, even if that process has exited.

    `start` is the process's start time in clock ticks, and `session` is its session ID. Orphans no longer have the
    process as their parent, so the result also includes every process in the session that started at `start` or later.
    """
    by_pid, children = _shared_process_tree()
    roots = [
        proc.pid for proc in by_pid.values() if session > 0 and proc.session == session and proc.start_ticks >= start
    ]
    if pid in by_pid and by_pid[pid].start_ticks == start:
        roots.append(pid)
    return [by_pid[member_pid] for member_pid in sorted(_collect_subtrees(roots, children) - {pid})]


def with_descendants(pids: Iterable[int]) -> set[int]:
    """Return the given PIDs together with those of all their descendants."""
    _, children = _shared_process_tree()
    return _collect_subtrees(pids, children)


def _collect_subtrees(pids: Iterable[int], children: Mapping[int, list[int]]) -> set[int]:
    pending = list(pids)
    visited = set[int]()
    while pending:
        pid = pending.pop()
        if pid not in visited:
            visited.add(pid)
            pending.extend(children.get(pid, []))
    return visited


def read_command_line(pid: int) -> tuple[str, ...]:
    """Return the command line of a process, which is empty if the process is gone or has none."""
    with contextlib.suppress(OSError), open(f"/proc/{pid}/cmdline", "rb") as file:
        text = file.read(_MAX_COMMAND_LINE_BYTES).decode(errors="replace").rstrip("\0")
        return tuple(text.split("\0")) if text else ()
    return ()


def read_user(pid: int) -> User | None:
    """Return the user and the group to whom a process's new sockets and files belong, or None if it has exited."""
    try:
        lines = Path(f"/proc/{pid}/status").read_text(errors="replace").splitlines()
    except OSError:
        return None
    # Each of these lines has the real, effective, saved and file system ID.
    uid, gid = (int(line.split()[-1]) for line in lines if line.startswith(("Uid:", "Gid:")))
    return User(uid, gid)


class ProcessHandle:
    """A context manager that holds a pidfd, so that a signal never reaches a later process with the same PID."""

    def __init__(self, pid: int, start: int) -> None:
        """Open the process that has this PID and the start time `start`, in clock ticks.

        If the PID now belongs to a process with another start time, the handle treats the original process as gone.
        """
        self.pid = pid
        self._start_ticks = start
        self._fd = -1
        with contextlib.suppress(ProcessLookupError):
            self._fd = syscalls.pidfd_open(pid)

    def __enter__(self) -> ProcessHandle:
        return self

    def __exit__(self, *_: object) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    @property
    def fd(self) -> int:
        """The pidfd, which becomes readable when the process ends, or -1 if the process was already gone."""
        return self._fd

    def has_ended(self) -> bool:
        """Return whether the process has ended and released its memory and files."""
        if self._fd < 0:
            return True
        poll = select.poll()
        poll.register(self._fd, select.POLLIN)
        return bool(poll.poll(0))

    def read_info(self) -> ProcessStatus | None:
        """Return the current state of the process, or None if it is gone."""
        current = read_process(self.pid) if self._fd >= 0 else None
        return None if current is None or current.has_exited or current.start_ticks != self._start_ticks else current

    def send_signal(self, signal_number: int) -> bool:
        """Send a signal, and return False if the process is gone. Raises `PermissionError`."""
        if self.read_info() is None:
            return False
        try:
            syscalls.pidfd_send_signal(self._fd, signal_number)
        except ProcessLookupError:
            return False
        return True


def pids_listening_on_port(port: int, candidates: Iterable[ProcessStatus], namespace_pid: int = 0) -> frozenset[int]:
    """Return the PIDs of the candidates that listen on a TCP port. See `pids_listening_on_ports`."""
    return pids_listening_on_ports([(port, port)], candidates, namespace_pid)


def find_socket_owners(inodes: Iterable[int], pids: Iterable[int] | None = None) -> dict[int, int]:
    """Return the PID of a process that holds each socket, by inode, as far as the current user may see it.

    Args:
        pids: The processes to inspect. None means all of them.
    """
    inode_by_file = {f"socket:[{inode}]": inode for inode in inodes}
    if not inode_by_file:
        return {}
    if pids is None:
        # Begin with the newest processes. They are more likely to be applications than system services.
        pids = sorted((int(name) for name in os.listdir("/proc") if name.isdigit()), reverse=True)
    owners: dict[int, int] = {}
    for pid in pids:
        if not inode_by_file:
            break
        with contextlib.suppress(OSError):  # The process has exited, or belongs to another user.
            for file in inode_by_file.keys() & set(_open_files(pid)):
                owners[inode_by_file.pop(file)] = pid
    return owners


def pids_listening_on_ports(
    ports: Sequence[tuple[int, int]], candidates: Iterable[ProcessStatus], namespace_pid: int = 0
) -> frozenset[int]:
    """Return the PIDs of the candidates that listen on a TCP port in one of the inclusive ranges.

    Args:
        namespace_pid: The PID of any process in the network namespace to search. 0 means the current process.

    Raises:
        Refused: A socket is listening, but its owner was not found, and some processes could not be inspected.
    """
    reference_pid = namespace_pid or os.getpid()
    sockets = {
        f"socket:[{inode}]" for first, last in ports for inode in _read_listening_inodes(first, last, reference_pid)
    }
    if not sockets:
        return frozenset()
    pids = set()
    unreadable_count = 0
    namespace = _network_namespace(reference_pid)
    for proc in candidates:
        if proc.is_kernel_thread:
            continue
        try:
            if _network_namespace(proc.pid) == namespace and sockets.intersection(_open_files(proc.pid)):
                pids.add(proc.pid)
        except PermissionError:
            unreadable_count += 1
        except OSError:
            continue  # The process has exited.
    if not pids and unreadable_count:
        raise Refused(
            f"a process listens on port {ports[0][0]}, but {unreadable_count} processes cannot be inspected: "
            "this peer lacks the capability CAP_SYS_PTRACE",
            hint="start the peer as root, or select the process by its name",
        )
    return frozenset(pids)


def listeners_by_pid(procs: Iterable[ProcessStatus]) -> dict[int, frozenset[str]]:
    """Describe the listening sockets of each process, with strings such as `tcp 6379`, `udp 53` or `unix`.

    Details that may change with a restart are omitted: a socket on an ephemeral port is just `tcp`, and every Unix
    socket is `unix`. The set is empty if the process has exited or raftchaos lacks permission to inspect it.
    """
    sockets_by_namespace: dict[str, dict[str, str]] = {}
    by_pid = {}
    for proc in procs:
        listeners: set[str] = set()
        with contextlib.suppress(OSError):
            namespace = _network_namespace(proc.pid)
            if namespace not in sockets_by_namespace:
                sockets_by_namespace[namespace] = _listening_sockets(proc.pid)
            listeners = {sockets_by_namespace[namespace].get(file, "") for file in _open_files(proc.pid)} - {""}
        by_pid[proc.pid] = frozenset(listeners)
    return by_pid


def _listening_sockets(pid: int) -> dict[str, str]:
    """Describe the listening sockets in a process's network namespace, keyed by `socket:[inode]`."""
    lowest, highest = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
    descriptions = {}
    for table, state in (("tcp", _TCP_LISTEN), ("tcp6", _TCP_LISTEN), ("udp", _TCP_CLOSE), ("udp6", _TCP_CLOSE)):
        for fields in _read_socket_table(pid, table):
            if fields[_STATE_COLUMN] == state:
                port = _local_port(fields)
                protocol = table.removesuffix("6")
                is_ephemeral = lowest <= port <= highest
                # A UDP socket on an ephemeral port is skipped, because it may belong to a client.
                if not is_ephemeral or protocol == "tcp":
                    inode = fields[_INODE_COLUMN]
                    descriptions[f"socket:[{inode}]"] = protocol if is_ephemeral else f"{protocol} {port}"
    for fields in _read_socket_table(pid, "unix"):
        is_listening = int(fields[_UNIX_FLAGS_COLUMN], 16) & _SO_ACCEPTCON
        if is_listening and _JAVA_ATTACH_SOCKET not in fields[-1]:
            descriptions[f"socket:[{fields[_UNIX_INODE_COLUMN]}]"] = "unix"
    return descriptions


def _local_port(fields: Sequence[str]) -> int:
    return int(fields[_LOCAL_ADDRESS_COLUMN].rpartition(":")[2], 16)


def _read_socket_table(pid: int, table: str) -> Iterator[list[str]]:
    # The files tcp6 and udp6 are missing if the kernel lacks IPv6.
    with contextlib.suppress(FileNotFoundError), open(f"/proc/{pid}/net/{table}") as file:
        # Skip the header line.
        next(file)
        yield from map(str.split, file)


def listening_inodes(table: str, port: int, last: int = 0) -> set[str]:
    """Return the inodes of the sockets that listen on `port`, or on any port from `port` to `last`.

    `table` is the contents of /proc/net/tcp or /proc/net/tcp6.
    """
    inodes = set()
    for line in table.splitlines()[1:]:
        fields = line.split()
        is_listening = len(fields) > _INODE_COLUMN and fields[_STATE_COLUMN] == _TCP_LISTEN
        if is_listening and port <= _local_port(fields) <= (last or port):
            inodes.add(fields[_INODE_COLUMN])
    return inodes


def _read_listening_inodes(port: int, last: int, pid: int) -> set[str]:
    inodes: set[str] = set()
    for table in ("tcp", "tcp6"):
        with contextlib.suppress(OSError):  # The kernel may lack IPv6, or the process may have exited.
            inodes |= listening_inodes(Path(f"/proc/{pid}/net/{table}").read_text(), port, last)
    return inodes


def _network_namespace(pid: int) -> str:
    return os.readlink(f"/proc/{pid}/ns/net")


def _open_files(pid: int) -> Iterable[str]:
    folder = f"/proc/{pid}/fd"
    for name in os.listdir(folder):
        with contextlib.suppress(FileNotFoundError):
            yield os.readlink(f"{folder}/{name}")
