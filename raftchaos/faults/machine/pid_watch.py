"""Watches and kills a process. Because PIDs are reused, the process is identified by both PID and start time."""

import contextlib
import os
import select
import signal
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftchaos.common.system import portability, syscalls

# Positions among the fields of /proc/PID/stat that follow the process's name.
_FLAGS_INDEX: Final = 6
_CPU_TIME_INDEXES: Final = slice(11, 15)
_START_TIME_INDEX: Final = 19
_PENDING_SIGNALS_INDEX: Final = 28

_SIGKILL_BIT: Final = 1 << (signal.SIGKILL - 1)
_EXITED_STATES: Final = "ZX"
"""The state letters of a zombie and a dead process."""


@dataclass(frozen=True, slots=True)
class ProcessStat:
    """The fields of /proc/PID/stat that raftchaos uses."""

    pid: int
    state: str
    parent: int
    group: int
    session: int
    start_ticks: int
    """The start time in clock ticks since boot. Together with the PID, it identifies the process."""
    name: str
    """The command name as `ps` shows it, at most 15 characters long."""
    flags: int
    """The PF_* flags from linux/sched.h."""
    cpu_ticks: int
    """The CPU time of the process and its exited children, in clock ticks."""
    has_pending_sigkill: bool
    """Whether SIGKILL is pending. If so, the process runs no more code, but cannot exit while blocked on disk I/O."""


def read_stat(pid: int) -> ProcessStat | None:
    """Parse /proc/PID/stat as proc_pid_stat(5) describes it, or return None if there is no such process."""
    if not portability.IS_LINUX:
        process = portability.inspect_process(pid)
        return None if process is None else ProcessStat(pid, flags=0, has_pending_sigkill=False, **process._asdict())
    try:
        text = Path(f"/proc/{pid}/stat").read_text(errors="replace")
    except FileNotFoundError, ProcessLookupError:
        return None
    head, _, tail = text.rpartition(")")
    fields = tail.split()
    flags = int(fields[_FLAGS_INDEX])
    state, parent, group, session = fields[:4]
    pending_signals = int(fields[_PENDING_SIGNALS_INDEX])
    return ProcessStat(
        pid,
        state=state,
        parent=int(parent),
        group=int(group),
        session=int(session),
        start_ticks=int(fields[_START_TIME_INDEX]),
        name=head.partition("(")[2],
        flags=flags,
        cpu_ticks=sum(map(int, fields[_CPU_TIME_INDEXES])),
        has_pending_sigkill=bool(pending_signals & _SIGKILL_BIT),
    )


def process_start_time(pid: int) -> int:
    """Return the start time of a process in clock ticks, or 0 if it has exited or is a zombie."""
    stat = read_stat(pid)
    return 0 if stat is None or stat.state in _EXITED_STATES else stat.start_ticks


class WatchedProcess:
    """A handle on a process that is safe against PID reuse. `start` is the start time in clock ticks."""

    def __init__(self, pid: int, start: int) -> None:
        self.pid = pid
        self.start = start
        self._pidfd = -1
        self._is_group_leader = False
        self._session = -1
        if portability.IS_LINUX:
            with contextlib.suppress(OSError):
                self._pidfd = syscalls.pidfd_open(pid)
        stat = read_stat(pid)
        if stat is None or stat.start_ticks != start:
            self.close()
            return
        self._is_group_leader = stat.group == pid
        self._session = stat.session

    @property
    def fd(self) -> int:
        """A pidfd that becomes readable on exit, or -1 if pidfds are unsupported or the process was already gone."""
        return self._pidfd

    def alive(self) -> bool:
        """Return whether the process is running.

        The result is False for a zombie, and for a process that was killed but is still blocked on disk I/O.
        """
        if self._pidfd >= 0:
            poll = select.poll()
            poll.register(self._pidfd, select.POLLIN)
            if poll.poll(0):
                return False
        stat = read_stat(self.pid)
        return (
            stat is not None
            and self.start != 0
            and stat.start_ticks == self.start
            and stat.state not in _EXITED_STATES
            and not stat.has_pending_sigkill
        )

    def kill(self) -> None:
        """Send SIGKILL to the process and, if it is a process group leader, to its whole group.

        If the process is not the leader, the group belongs to the shell or script that started it. In that case, only
        the process and its descendants within the group are killed.
        """
        victims = [stat.pid for stat in self._group_members()]
        if self.alive():
            victims.insert(0, self.pid)
        for pid in dict.fromkeys(victims):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    def close(self) -> None:
        """Close the pidfd."""
        if self._pidfd >= 0:
            os.close(self._pidfd)
            self._pidfd = -1

    def _group_members(self) -> list[ProcessStat]:
        """Return the members of the process group that `kill` should signal."""
        stat_by_pid = {stat.pid: stat for stat in _live_processes()}
        if self._is_group_leader:
            return [stat for stat in stat_by_pid.values() if stat.group == self.pid and stat.session == self._session]
        watched_stat = stat_by_pid.get(self.pid)
        if watched_stat is None or watched_stat.start_ticks != self.start:
            return []
        return [
            stat
            for stat in stat_by_pid.values()
            if stat.group == watched_stat.group and _is_descendant(stat, self.pid, stat_by_pid)
        ]


def _is_descendant(stat: ProcessStat, ancestor: int, stat_by_pid: dict[int, ProcessStat]) -> bool:
    depth = 0
    while stat.parent in stat_by_pid and depth < len(stat_by_pid):
        if stat.parent == ancestor:
            return True
        stat = stat_by_pid[stat.parent]
        depth += 1
    return False


def _live_processes() -> Iterator[ProcessStat]:
    for pid in portability.process_ids():
        with contextlib.suppress(OSError, ValueError, IndexError):
            stat = read_stat(pid)
            if stat is not None and stat.state not in _EXITED_STATES:
                yield stat
