"""Find, kill and measure the processes of a stressor.

These processes are identified by a token in an environment variable, which all descendants inherit. Their PIDs cannot
be used, because the instructions for reverting the fault are recorded before the first process starts.

`descendants_cpu_ms` and `total_disk_bytes` are called in the stressor's top-level process. They sum the CPU time and
disk I/O of its descendants, including those that have exited.
"""

import contextlib
import hashlib
import os
import resource
import select
import signal
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from raftchaos.faults.machine.pid_watch import read_stat
from raftchaos.faults.machine.procfs import ProcessHandle, read_process
from raftchaos.faults.machine.scan_cache import SharedScan

TOKEN_VARIABLE: Final = "RAFTCHAOS_LOAD"
"""The environment variable that holds the token of the stressor to which a process belongs."""
_POLL_INTERVAL_SECONDS: Final = 0.01

_TICKS_PER_SECOND: Final = os.sysconf("SC_CLK_TCK")


def make_token(owner: str, key: str, target: str) -> str:
    """Return the token that identifies one fault on one target.

    The token is used in the environment variable, in file names and in cgroup names.

    `key` identifies the fault, and contains the ID of the task. Clients can choose task IDs, so two clusters on one
    machine might use the same key. The token therefore also depends on `owner`, the ID of the peer.
    """
    return hashlib.sha256(f"{owner} {key}@{target}".encode()).hexdigest()[:24]


def read_token(pid: int) -> str | None:
    """Return a process's stressor token, or None if it has none or has exited."""
    try:
        environment = Path(f"/proc/{pid}/environ").read_bytes()
    except OSError:
        return None
    prefix = f"{TOKEN_VARIABLE}=".encode()
    assignment = next((entry for entry in environment.split(b"\0") if entry.startswith(prefix)), prefix)
    return assignment.removeprefix(prefix).decode(errors="replace") or None


def _scan_tokens() -> dict[str, list[int]]:
    pids_by_token: dict[str, list[int]] = {}
    for name in os.listdir("/proc"):
        if name.isdigit() and (token := read_token(int(name))):
            pids_by_token.setdefault(token, []).append(int(name))
    return pids_by_token


scan_stressors: Final = SharedScan(_scan_tokens)
"""A callable that returns the PIDs of all stressors on this machine, by token."""


def stressor_pids(token: str) -> list[int]:
    """Return the PIDs of the stressor with this token."""
    return scan_stressors().get(token, [])


def kill_stressor(token: str, timeout: float) -> list[int]:
    """Kill all processes of a stressor, including any that they start in the meantime.

    A process counts as ended only when its memory and files have been released.

    Returns:
        The PIDs that remain after `timeout` seconds.
    """
    deadline = time.monotonic() + timeout
    with contextlib.ExitStack() as stack:
        dying: dict[int, ProcessHandle] = {}
        while True:
            for pid in stressor_pids(token):
                proc = read_process(pid)
                if pid not in dying and proc is not None:
                    handle = stack.enter_context(ProcessHandle(pid, proc.start_ticks))
                    if read_token(pid) == token:  # Check again, now that the handle rules out PID reuse.
                        handle.send_signal(signal.SIGKILL)
                        dying[pid] = handle
            survivors = [pid for pid, handle in dying.items() if not handle.has_ended()]
            if not survivors and not stressor_pids(token):
                return []
            if time.monotonic() > deadline:
                return survivors or stressor_pids(token)  # New processes may start faster than they are killed.
            _wait_for_any_exit([dying[pid].fd for pid in survivors])


def _wait_for_any_exit(pidfds: list[int]) -> None:
    if not pidfds:
        time.sleep(_POLL_INTERVAL_SECONDS)
        return
    poll = select.poll()
    for fd in pidfds:
        poll.register(fd, select.POLLIN)
    poll.poll(_POLL_INTERVAL_SECONDS * 1000)


def descendants(pid: int) -> Iterator[int]:
    """Yield the PIDs of all descendants of a process."""
    with contextlib.suppress(OSError):
        for task in os.listdir(f"/proc/{pid}/task"):
            with contextlib.suppress(OSError):
                for child in Path(f"/proc/{pid}/task/{task}/children").read_text().split():
                    yield int(child)
                    yield from descendants(int(child))


def descendants_cpu_ms() -> int:
    """Return the CPU time of all descendants of this process, in milliseconds."""
    exited_usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    ticks = sum(_cpu_ticks(pid) for pid in descendants(os.getpid()))
    return int((exited_usage.ru_utime + exited_usage.ru_stime) * 1000) + ticks * 1000 // _TICKS_PER_SECOND


def total_disk_bytes() -> tuple[int, int]:
    """Return the bytes that this process and its descendants have read from and written to disks."""
    per_process = [_read_disk_bytes(pid) for pid in ("self", *map(str, descendants(os.getpid())))]
    return sum(read for read, _ in per_process), sum(written for _, written in per_process)


def _cpu_ticks(pid: int) -> int:
    stat = read_stat(pid)
    return 0 if stat is None else stat.cpu_ticks


def _read_disk_bytes(pid: str) -> tuple[int, int]:
    with contextlib.suppress(OSError):
        lines = (line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
        counters = {fields[0]: int(fields[1]) for fields in lines}
        return counters.get("read_bytes", 0), counters.get("write_bytes", 0)
    return 0, 0
