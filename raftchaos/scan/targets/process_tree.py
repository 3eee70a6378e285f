"""Finds the main process of a command, which may run below wrappers such as `sh -c`, `npm start` or `go run`."""

import contextlib
import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import psutil

_SHELLS: Final = frozenset({"sh", "bash", "dash", "ash", "zsh", "busybox"})
_EVENT_LOOP_RUNTIMES: Final = re.compile(r"node|bun|deno|python|pypy")
"""The starts of the names of the programs whose main thread runs all of an event loop's code.

Go uses epoll too, and may run a request on its main thread. But it runs the next one on another thread, in parallel.
"""


def main_processes(process: psutil.Process) -> list[psutil.Process]:
    """Return the topmost processes of a tree that are not wrappers.

    A wrapper leaves the network to another program that it has started. The master of a preforking server is no
    wrapper, since it holds the listening socket or runs the same program as its children.
    """
    try:
        program = process.exe()
        children = process.children()
        networked = [child for child in children if _tree_uses_network(child)]
        if os.path.basename(program) in _SHELLS:
            wrapped = networked or children
        elif process.net_connections() or any(child.exe() == program for child in networked):
            wrapped = []
        else:
            wrapped = networked
    except psutil.NoSuchProcess, psutil.AccessDenied:
        return [process]
    return [main for child in wrapped for main in main_processes(child)] or [process]


def _tree_uses_network(root: psutil.Process) -> bool:
    with contextlib.suppress(psutil.NoSuchProcess):
        return bool(root.net_connections()) or any(map(_tree_uses_network, root.children()))
    return False


def is_alive(process: psutil.Process) -> bool:
    """Return whether a process has not exited yet."""
    with contextlib.suppress(psutil.NoSuchProcess):
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    return False


def command_lines(processes: Iterable[psutil.Process]) -> list[list[str]]:
    """Return the arguments of those processes that are still running, and that this user may inspect."""
    lines = []
    for process in processes:
        with contextlib.suppress(psutil.NoSuchProcess, psutil.AccessDenied):
            lines.append(process.cmdline())
    return lines


def listening_ports(processes: Iterable[psutil.Process]) -> set[int]:
    """Return the TCP ports at which any of the processes listens."""
    ports: set[int] = set()
    for process in processes:
        with contextlib.suppress(psutil.NoSuchProcess, psutil.AccessDenied):
            sockets = process.net_connections("tcp")
            ports.update(each.laddr.port for each in sockets if each.laddr and each.status == psutil.CONN_LISTEN)
    return ports


def is_only_event_loop(process_id: int, thread_id: int) -> bool:
    """Return whether a thread is an event loop that serves all requests at its ports, as in one process of Node.js.

    That is the main thread of a known runtime that uses epoll, and that has no sibling or child at the same ports.
    """
    if thread_id != process_id:
        return False
    try:
        process = psutil.Process(process_id)
        siblings = [other for other in psutil.Process(process.ppid()).children() if other != process]
        relatives = [*siblings, *process.children(recursive=True)]
        is_known_runtime = _EVENT_LOOP_RUNTIMES.match(Path(process.exe()).name) is not None
        descriptors = list(Path(f"/proc/{process_id}/fd").iterdir())
    except psutil.Error, OSError:
        return False
    ports = listening_ports([process])
    is_only_listener = bool(ports) and ports.isdisjoint(listening_ports(relatives))
    return is_known_runtime and is_only_listener and any(map(_is_epoll, descriptors))


def _is_epoll(descriptor: Path) -> bool:
    try:
        return os.readlink(descriptor) == "anon_inode:[eventpoll]"
    except OSError:  # It has been closed.
        return False
