"""Follows the processes of one instance through /proc, and learns their exit statuses from the kernel."""

import contextlib
import os
import socket
import struct
import time
from collections.abc import Callable, Mapping, Sequence, Set
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Final, NamedTuple

from raftchaos.faults.discovery.naming import program_name
from raftchaos.faults.machine.containers import read_cgroup_file
from raftchaos.faults.machine.procfs import ProcessStatus, read_command_line, read_process
from raftchaos.faults.netstack import netns
from raftchaos.faults.netstack.netns import CommandError, NamespaceGoneError
from raftchaos.faults.selection.follower import is_running
from raftchaos.probes.results.service_activity import LASTING_PROCESS_MS, MAX_PROCESS_EVENTS, ProcessEvent

_MAX_PROCESSES: Final = 4_096
_MAX_COUNTED_PROCESSES: Final = 256
_MAX_LISTED_DESCRIPTORS: Final = 10_000
"""The descriptors and threads of a larger service are not counted, since that is done each second."""
_MAX_EVENTS_PER_READING: Final = 5_000
"""This bounds the work on a host that starts very many processes. Some statuses then stay unknown."""

# From linux/proc_ns.h, linux/netlink.h, linux/connector.h and linux/cn_proc.h.
_PROC_PID_INIT_INO: Final = 0xEFFF_FFFC
_NETLINK_CONNECTOR: Final = 11
_NLMSG_DONE: Final = 3
_CN_IDX_PROC: Final = 1
_CN_VAL_PROC: Final = 1
_PROC_CN_MCAST_LISTEN: Final = 1
_PROC_CN_MCAST_IGNORE: Final = 2
_PROC_EVENT_EXIT: Final = 0x8000_0000
_SO_RCVBUFFORCE: Final = 33
_BUFFER_BYTES: Final = 2 * 1024 * 1024
_SUBSCRIPTION: Final = struct.Struct("=IH10xII8xH2xI")  # length, type, connector's index and value, length, operation
_EVENT: Final = struct.Struct("=36xI12xI4xI")  # type and, for an exit, the thread and its wait status


class ExitStatuses:
    """A subscription to the kernel's process events (the *proc connector*), which ends with its socket.

    It needs CAP_NET_ADMIN and the machine's own PID and user namespaces. Without them, it reports nothing.
    """

    def __init__(self) -> None:
        self._socket: socket.socket | None = None
        with contextlib.suppress(OSError, CommandError, NamespaceGoneError), contextlib.ExitStack() as on_error:
            if os.stat("/proc/self/ns/pid").st_ino != _PROC_PID_INIT_INO:
                return  # The events that another subscriber causes would name other processes than /proc does.
            sock = on_error.enter_context(_open_connector())
            sock.setblocking(False)
            sock.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _BUFFER_BYTES)
            sock.bind((0, _CN_IDX_PROC))
            sock.send(_subscription(_PROC_CN_MCAST_LISTEN))
            on_error.pop_all()
            self._socket = sock

    def read(self) -> dict[int, int]:
        """Return the exit status or the negated signal of each process or thread that has ended since the last call."""
        statuses: dict[int, int] = {}
        if self._socket is None:
            return statuses
        for _ in range(_MAX_EVENTS_PER_READING):
            try:
                event_type, pid, wait_status = _EVENT.unpack(self._socket.recv(_EVENT.size))
            except BlockingIOError:
                break
            except OSError, struct.error:  # Events were lost, or this one is of another kind.
                continue
            if event_type == _PROC_EVENT_EXIT:
                with contextlib.suppress(ValueError, OverflowError):
                    statuses[pid] = os.waitstatus_to_exitcode(wait_status)
        return statuses

    def close(self) -> None:
        """End the subscription."""
        if self._socket is not None:
            with self._socket, contextlib.suppress(OSError):
                self._socket.send(_subscription(_PROC_CN_MCAST_IGNORE))


def _open_connector() -> socket.socket:
    """Open the socket in the network namespace of PID 1, since the connector exists only in the machine's first one."""
    open_socket = partial(socket.socket, socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_CONNECTOR)
    try:
        return netns.call_in(netns.namespace_of_process(1), open_socket)
    except PermissionError:
        return open_socket()


def _subscription(operation: int) -> bytes:
    return _SUBSCRIPTION.pack(_SUBSCRIPTION.size, _NLMSG_DONE, _CN_IDX_PROC, _CN_VAL_PROC, 4, operation)


@dataclass(slots=True)
class _Process:
    pid: int
    name: str
    is_main: bool
    started_at: float
    """The time of its start, in seconds since boot."""
    is_visitor: bool = False
    """Whether it belongs to a command that has entered the container from outside, such as a health check."""
    ended_at: float | None = None
    status: int | None = None

    def age_ms(self, now: float) -> int:
        return max(0, round(1000 * ((self.ended_at or now) - self.started_at)))


class ProcessReport(NamedTuple):
    """The processes of an instance, and the changes since the previous report."""

    total_count: int
    lasting_count: int
    started: tuple[ProcessEvent, ...]
    ended: tuple[ProcessEvent, ...]
    uptime_ms: int | None
    descriptors: int | None
    threads: int | None


class ProcessTracker:
    """The processes of one instance: those that discovery gives its name, and their descendants.

    The start and the end of a visitor are not reported. A health check that a fault delays would look like a crash.
    """

    def __init__(self) -> None:
        self._running: dict[int, _Process] = {}
        self._started: list[_Process] = []
        self._ended: list[_Process] = []
        self._examined: Set[int] = frozenset()
        self._named: Set[int] = frozenset()

    @property
    def pids(self) -> Set[int]:
        """The processes that were running at the last update."""
        return self._running.keys()

    def update(self, named_pids: Set[int], statuses: Mapping[int, int]) -> bool:
        """Look for new and ended processes, and return whether a main process has ended.

        Args:
            named_pids: The processes of the instance at the latest discovery.
            statuses: The statuses of the processes of this machine that have ended since the last update.
        """
        now = _now()
        for process in (*self._running.values(), *self._ended):
            process.status = statuses.get(process.pid, process.status)
        ended = [process for pid, process in self._running.items() if process.status is not None or not is_running(pid)]
        for process in ended:
            process.ended_at = now
            del self._running[process.pid]
        ended = [process for process in ended if not process.is_visitor]
        self._ended = _most_important([*self._ended, *ended])
        for process in self._running.values():
            if process.age_ms(now) < LASTING_PROCESS_MS and (status := read_process(process.pid)):
                process.name = _name_of(status)  # It may have been seen between its fork and its exec.
        all_pids = {int(name) for name in os.listdir("/proc") if name.isdigit()}
        self._add_new((all_pids - self._examined) | (named_pids - self._named), named_pids)
        self._examined = all_pids
        self._named = named_pids
        return any(process.is_main for process in ended)

    def report(self) -> ProcessReport:
        """Return the state at the last update, and the changes since the previous report."""
        now = _now()
        lasting = [process for process in self._running.values() if process.age_ms(now) >= LASTING_PROCESS_MS]
        own_pids = [process.pid for process in lasting if not process.is_visitor]
        report = ProcessReport(
            total_count=len(self._running),
            lasting_count=len(lasting),
            started=tuple(ProcessEvent(process.name, process.is_main) for process in self._started),
            ended=tuple(
                ProcessEvent(process.name, process.is_main, process.age_ms(now), process.status)
                for process in self._ended
            ),
            uptime_ms=max((process.age_ms(now) for process in self._running.values()), default=None),
            descriptors=_sum_counts(count_descriptors, own_pids),
            threads=_sum_counts(count_threads, own_pids),
        )
        self._started = []
        self._ended = []
        return report

    def _add_new(self, candidates: Set[int], named_pids: Set[int]) -> None:
        statuses = filter(None, map(read_process, candidates - self._running.keys()))
        # A parent has started before its children.
        for status in sorted(statuses, key=lambda status: (status.start_ticks, status.pid)):
            is_child = status.parent in self._running
            if status.has_exited or not (is_child or status.pid in named_pids) or len(self._running) >= _MAX_PROCESSES:
                continue
            started_at = status.start_ticks / os.sysconf("SC_CLK_TCK")
            process = _Process(status.pid, _name_of(status), is_main=not is_child, started_at=started_at)
            if self._examined:
                process.is_visitor = self._running[status.parent].is_visitor if is_child else self._has_entered(status)
                if not process.is_visitor:
                    self._started = _most_important([*self._started, process])
            self._running[status.pid] = process

    def _has_entered(self, status: ProcessStatus) -> bool:
        """Return whether a process has joined a container that was running already, as with `docker exec`."""
        try:
            if os.path.samefile(f"/proc/{status.pid}/ns/pid", f"/proc/{status.parent}/ns/pid"):
                return False
        except OSError:
            return False
        cgroups = read_cgroup_file(status.pid)
        return any(process.is_main and read_cgroup_file(pid) == cgroups for pid, process in self._running.items())


def _sum_counts(count: Callable[[int], int], pids: Sequence[int]) -> int | None:
    """Return the sum over some processes, or None if one of them has just ended, or if they are too many."""
    if not 0 < len(pids) <= _MAX_COUNTED_PROCESSES:
        return None
    try:
        return sum(map(count, pids))
    except OSError, OverflowError:
        return None


def count_descriptors(pid: int) -> int:
    """Return the number of a process's open file descriptors. Raises `OSError`, or `OverflowError` for too many."""
    # Since Linux 6.2, that is the size of the directory.
    if size := os.stat(f"/proc/{pid}/fd").st_size:
        return size
    with os.scandir(f"/proc/{pid}/fd") as entries:
        count = sum(1 for _ in islice(entries, _MAX_LISTED_DESCRIPTORS))
    if count == _MAX_LISTED_DESCRIPTORS:
        raise OverflowError(f"the process {pid} has too many descriptors to list")
    return count


def count_threads(pid: int) -> int:
    """Return the number of a process's threads. Raises `OSError`."""
    return os.stat(f"/proc/{pid}/task").st_nlink - 2  # A directory has two links, and one for each subdirectory.


def _most_important(processes: list[_Process]) -> list[_Process]:
    return sorted(processes, key=lambda process: (not process.is_main, process.started_at))[:MAX_PROCESS_EVENTS]


def _name_of(status: ProcessStatus) -> str:
    return program_name(status.name, read_command_line(status.pid))


def _now() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)
