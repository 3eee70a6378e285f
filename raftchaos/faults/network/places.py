"""Find and enter network namespaces, and run `nft`, `tc` and `ip` in them.

A namespace is identified by its inode, so an undo step can find it even after its name or its original process is gone.
The functions block. The reaper imports this module, so it must stay small and use only the standard library.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import subprocess
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

from raftchaos.subprocesses import starting

T = TypeVar("T")

NAMED: Final = "/run/netns"
"""The directory in which `ip netns` keeps named namespaces."""
_OWN: Final = "/proc/self/ns/net"
TIMEOUT: Final = 1.0
"""The timeout of one command. Commands normally take a few milliseconds."""
_CLONE_NEWNET: Final = 0x4000_0000
_NOTHING: Final = ("No such file or directory", "Cannot find device", "No such device")


class CommandFailed(Exception):
    """A network tool or netlink request failed. The message quotes its error."""

    def __init__(self, message: str, *, output: str = "") -> None:
        """Create the error. `output` is the tool's complete output, if the tool ran."""
        super().__init__(message)
        self._said = output

    @property
    def nothing_there(self) -> bool:
        """Whether the command failed because the object that it refers to does not exist."""
        return any(text in self._said for text in _NOTHING)


class PlaceGone(Exception):
    """The network namespace no longer exists."""


@dataclass(frozen=True, slots=True)
class Place:
    """A network namespace, together with the path through which it was found."""

    inode: int
    path: str
    pod: str = ""
    """The Kubernetes pod through which the namespace was found, if any."""

    @property
    def own(self) -> bool:
        """Whether this is the namespace of the current process."""
        return self.inode == _inode(_OWN)


def own() -> Place:
    """Return the namespace of the current process."""
    return Place(_inode(_OWN), _OWN)


def named(name: str) -> Place:
    """Return the namespace with an `ip netns` name. Raises `NamespaceGoneError` or `PermissionError`."""
    path = f"{NAMED}/{name}"
    status = _found(path)
    if status.st_dev != os.stat(_OWN).st_dev:
        raise PlaceGone(f"{path} is an empty file and not a network namespace, as this process sees it")
    return Place(status.st_ino, path)


def of_process(pid: int) -> Place:
    """Return the namespace of a process. Raises `NamespaceGoneError` or `PermissionError`."""
    path = f"/proc/{pid}/ns/net"
    return Place(_found(path).st_ino, path)


def run(namespace: Place, command: Sequence[str], text: str = "", fds: Sequence[int] = ()) -> str:
    """Run a tool in a namespace and return its output. The tool reads `text` and inherits `fds`.

    Raises:
        NamespaceGoneError: The namespace no longer exists.
        CommandError: The tool failed.
    """
    argv = [tool(command[0]), *command[1:]]
    return inside(namespace, lambda: _call(argv, text, fds))


def inside(namespace: Place, function: Callable[[], T]) -> T:
    """Call a function in a namespace and return its result.

    For any namespace but the process's own, the call runs in a new thread that enters the namespace. Subprocesses of
    the function run there too. Raises `NamespaceGoneError`, `CommandError`, or the function's own exception.
    """
    return function() if namespace.own else _apart(partial(enter, namespace), function)


def in_an_empty_one(function: Callable[[], T]) -> T:
    """Call a function in a new network namespace that exists only during the call.

    Raises `CommandError` if the namespace cannot be created, or the function's own exception.
    """
    return _apart(_leave, function)


def _apart(switch_namespace: Callable[[], None], function: Callable[[], T]) -> T:
    future: Future[T] = Future()

    def work() -> None:
        try:
            switch_namespace()
            future.set_result(function())
        except BaseException as error:  # noqa: BLE001 - raised again in the calling thread
            future.set_exception(error)

    thread = threading.Thread(target=work)
    thread.start()
    thread.join()
    return future.result()


def _leave() -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(_CLONE_NEWNET) != 0:
        raise CommandFailed(f"no network namespace can be made: {os.strerror(ctypes.get_errno())} (CAP_SYS_ADMIN)")


def enter(namespace: Place) -> None:
    """Move the calling thread into a namespace with setns(2). Raises `NamespaceGoneError` or `CommandError`."""
    fd = opened(namespace)
    try:
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.setns(fd, _CLONE_NEWNET) != 0:
            raise CommandFailed(
                f"{namespace.path} cannot be entered: {os.strerror(ctypes.get_errno())} (CAP_SYS_ADMIN)"
            )
    finally:
        os.close(fd)


def tool(name: str) -> str:
    """Return the path of a program. Raises `CommandError` if it is not installed."""
    path = starting.find(name)
    if path is None:
        raise CommandFailed(f"{name} is not installed")
    return path


def _call(argv: list[str], text: str, fds: Sequence[int]) -> str:
    try:
        completed = starting.run(argv, timeout=TIMEOUT, text=text, fds=fds)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise CommandFailed(f"{Path(argv[0]).name} does not run: {error}") from None
    if completed.returncode != 0:
        output = completed.stderr.strip() or completed.stdout.strip() or f"exit code {completed.returncode}"
        raise CommandFailed(f"{Path(argv[0]).name}: {output.splitlines()[0]}", output=output)
    return completed.stdout


def opened(namespace: Place) -> int:
    """Open a namespace through its recorded path or any other path to it, and return the descriptor."""
    for path in (namespace.path, *_paths()):
        try:
            fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        except PermissionError:
            if path == namespace.path:
                raise CommandFailed(
                    f"this process may not open {path}: it lacks the capability CAP_SYS_PTRACE"
                ) from None
            continue
        except OSError:
            continue
        if os.fstat(fd).st_ino == namespace.inode:
            return fd
        os.close(fd)
    raise PlaceGone(f"the network namespace {namespace.path} is gone")


def _paths() -> Iterator[str]:
    """Yield every path to a network namespace: first mounts, which include named ones, then processes."""
    with contextlib.suppress(OSError):
        for line in Path("/proc/self/mountinfo").read_text().splitlines():
            fields = line.split(" ")
            if fields[3].startswith("net:["):
                yield fields[4].replace("\\040", " ")
    for name in os.listdir("/proc"):
        if name.isdigit():
            yield f"/proc/{name}/ns/net"


def _found(path: str) -> os.stat_result:
    try:
        return os.stat(path)
    except (FileNotFoundError, ProcessLookupError):
        raise PlaceGone(f"found no network namespace {path}") from None


def _inode(path: str) -> int:
    return os.stat(path).st_ino
