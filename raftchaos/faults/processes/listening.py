"""The sockets on which processes listen are found through /proc/PID/net and /proc/PID/fd."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

from raftchaos.errors import Refused
from raftchaos.faults.processes.proc import ProcessStatus

_TCP_LISTEN: Final = "0A"
"""The state of a listening socket in /proc/net/tcp (see include/net/tcp_states.h)."""
_TCP_CLOSE: Final = "07"
"""The state of an unconnected UDP socket, which accepts packets from any sender."""
_SO_ACCEPTCON: Final = 1 << 16
"""The flag of a listening socket in /proc/net/unix (see include/linux/net.h)."""
_JAVA_ATTACH_SOCKET: Final = "/.java_pid"
"""Part of the name of a socket that a JVM opens only when a tool attaches to it, not at startup."""


def pids_listening_on_port(port: int, candidates: Iterable[ProcessStatus], namespace_pid: int = 0) -> frozenset[int]:
    """Return the PIDs of the candidates that listen on a TCP port. See `pids_listening_on_ports`."""
    return pids_listening_on_ports([(port, port)], candidates, namespace_pid)


def pids_listening_on_ports(
    ports: Sequence[tuple[int, int]], candidates: Iterable[ProcessStatus], namespace_pid: int = 0
) -> frozenset[int]:
    """Return the PIDs of the candidates that listen on a TCP port in one of the inclusive ranges.

    Args:
        namespace_pid: A process in the network namespace to search, or 0 for the current process.

    Raises:
        Refused: No listener was found, but some processes could not be inspected.
    """
    reference = namespace_pid or os.getpid()
    sockets = {f"socket:[{inode}]" for first, last in ports for inode in _read_listening_inodes(first, last, reference)}
    if not sockets:
        return frozenset()
    pids = set()
    unreadable_count = 0
    network = _network_namespace(reference)
    for proc in candidates:
        if proc.is_kernel_thread:
            continue
        try:
            if _network_namespace(proc.pid) == network and sockets.intersection(_open_files(proc.pid)):
                pids.add(proc.pid)
        except PermissionError:
            unreadable_count += 1
        except OSError:
            continue  # The process has exited.
    if not pids and unreadable_count:
        raise Refused(
            f"a process listens on port {ports[0][0]}, but this peer may not inspect {unreadable_count} processes: "
            "it lacks the capability CAP_SYS_PTRACE",
            hint="start the peer as root, or select the process by its name",
        )
    return frozenset(pids)


def listeners_by_pid(procs: Iterable[ProcessStatus]) -> dict[int, frozenset[str]]:
    """Describe the listening sockets of each process, such as `tcp 6379`, `udp 53` or `unix`.

    Details that may change with a restart are omitted: an ephemeral port is just `tcp`, and every Unix socket is
    `unix`. The set is empty for a process that has exited or that this peer may not inspect.
    """
    sockets_by_namespace: dict[str, dict[str, str]] = {}
    by_pid = {}
    for proc in procs:
        listeners: set[str] = set()
        with contextlib.suppress(OSError):
            network = _network_namespace(proc.pid)
            if network not in sockets_by_namespace:
                sockets_by_namespace[network] = _listening_sockets(proc.pid)
            listeners = {sockets_by_namespace[network].get(file, "") for file in _open_files(proc.pid)} - {""}
        by_pid[proc.pid] = frozenset(listeners)
    return by_pid


def _listening_sockets(pid: int) -> dict[str, str]:
    """Describe the listening sockets in a process's network namespace, keyed by `socket:[inode]`."""
    lowest, highest = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
    descriptions = {}
    for table, state in (("tcp", _TCP_LISTEN), ("tcp6", _TCP_LISTEN), ("udp", _TCP_CLOSE), ("udp6", _TCP_CLOSE)):
        for fields in _read_socket_table(pid, table):
            if fields[3] == state:
                port = int(fields[1].rpartition(":")[2], 16)
                protocol = table[:3]
                is_ephemeral = lowest <= port <= highest
                if not is_ephemeral or protocol == "tcp":  # UDP clients have ephemeral ports too.
                    descriptions[f"socket:[{fields[9]}]"] = protocol if is_ephemeral else f"{protocol} {port}"
    for fields in _read_socket_table(pid, "unix"):
        if int(fields[3], 16) & _SO_ACCEPTCON and _JAVA_ATTACH_SOCKET not in fields[-1]:
            descriptions[f"socket:[{fields[6]}]"] = "unix"
    return descriptions


def _read_socket_table(pid: int, table: str) -> Iterator[list[str]]:
    # The kernel may lack IPv6.
    with contextlib.suppress(FileNotFoundError), open(f"/proc/{pid}/net/{table}") as file:
        next(file)
        yield from map(str.split, file)


def listening_inodes(table: str, port: int, last: int = 0) -> set[str]:
    """Return the inodes of the sockets that listen on `port`, or on any port from `port` to `last`.

    `table` is the contents of /proc/net/tcp or /proc/net/tcp6.
    """
    inodes = set()
    for line in table.splitlines()[1:]:
        fields = line.split()
        if (
            len(fields) > 9
            and fields[3] == _TCP_LISTEN
            and port <= int(fields[1].rpartition(":")[2], 16) <= (last or port)
        ):
            inodes.add(fields[9])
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
