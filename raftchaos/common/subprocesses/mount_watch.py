"""Kills the processes of a mount namespace once a file that was mounted for them is gone.

The kernel removes a bind mount when a process in another namespace replaces or deletes the file beneath it. Nothing can
prevent that, but a poll of `/proc/self/mountinfo` reports it at once (proc_pid_mounts(5)).
"""

import contextlib
import os
import select
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from raftchaos.common.system import syscalls

_STDERR: Final = 2
_RECHECK_MILLISECONDS: Final = 1_000
"""How often the watcher looks whether any process is left, once the main one has exited."""


def kill_namespace_if_unmounted(file: Path, message: str) -> None:
    """Start a watcher, which lasts as long as any other process in this mount namespace.

    The caller must have created the namespace for itself, and must have only one thread.

    Args:
        file: The mount point to watch.
        message: The line that the watcher writes to stderr when it kills the processes.
    """
    mounted = file.stat()
    main_process = syscalls.pidfd_open(os.getpid())
    if (child := os.fork()) != 0:
        os.close(main_process)
        os.waitpid(child, 0)
        return
    try:
        os.setsid()  # The signals of the terminal are meant for the program.
        if os.fork() == 0:  # A program that waits for all of its children must not find the watcher among them.
            _close_descriptors(keep=(_STDERR, main_process))
            if _wait_for_unmount(file, mounted, main_process):
                _kill_namespace(main_process, message)
    finally:
        os._exit(0)


def _close_descriptors(keep: tuple[int, ...]) -> None:
    for descriptor in set(map(int, os.listdir("/proc/self/fd"))).difference(keep):
        with contextlib.suppress(OSError):  # That of the listing is closed already.
            os.close(descriptor)


def _wait_for_unmount(file: Path, mounted: os.stat_result, main_process: int) -> bool:
    """Return True once the mount is gone, or False once all other processes are."""
    events = select.poll()
    events.register(os.open("/proc/self/mountinfo", os.O_RDONLY), select.POLLPRI)
    events.register(main_process, select.POLLIN)
    timeout = None
    while _is_same_file(file, mounted):
        if timeout is not None and not any(_other_processes()):
            return False
        if main_process in dict(events.poll(timeout)):
            events.unregister(main_process)
            os.dup2(os.open(os.devnull, os.O_WRONLY), _STDERR)  # The reader of a pipe waits for its last writer.
            timeout = _RECHECK_MILLISECONDS
    return True


def _is_same_file(file: Path, status: os.stat_result) -> bool:
    try:
        return os.path.samestat(file.stat(), status)
    except FileNotFoundError:
        return False


def _kill_namespace(main_process: int, message: str) -> None:
    with contextlib.suppress(OSError):
        syscalls.pidfd_send_signal(main_process, signal.SIGKILL)
    killed: set[int] = set()
    while remaining := set(_other_processes()) - killed:  # One may have forked just before its end.
        for pid in remaining:
            with contextlib.suppress(OSError):
                os.kill(pid, signal.SIGKILL)
        killed |= remaining
    os.write(_STDERR, f"{message}\n".encode())


def _other_processes() -> Iterator[int]:
    """Yield the IDs of the other processes in this mount namespace."""
    namespace = os.readlink("/proc/self/ns/mnt")
    for name in filter(str.isdecimal, os.listdir("/proc")):
        with contextlib.suppress(OSError):  # The process has ended, or belongs to another user.
            if int(name) != os.getpid() and os.readlink(f"/proc/{name}/ns/mnt") == namespace:
                yield int(name)
