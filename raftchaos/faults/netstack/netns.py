"""Find and enter network namespaces, and run `nft`, `tc` and `ip` in them.

A namespace is identified by its inode, so a fault can be reverted even after the namespace's name or original process
is gone. The undo step then looks for another way in, through mounts and other processes. If there is none, the
namespace and its rules are gone. All functions are blocking.

The reaper, a watchdog process that reverts faults, imports this module. The module must therefore stay small and use no
third-party libraries.
"""

import contextlib
import ctypes
import errno
import fcntl
import os
import subprocess
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from contextvars import ContextVar, copy_context
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from raftchaos.common.errors import TargetNoLongerExists
from raftchaos.common.subprocesses import spawn

NAMED_NAMESPACES_DIR: Final = "/run/netns"
"""The directory in which `ip netns` keeps named namespaces."""
_OWN_NAMESPACE_PATH: Final = "/proc/self/ns/net"
COMMAND_TIMEOUT_SECONDS: Final = 1.0
"""The timeout of one command. Commands normally take a few milliseconds."""
_CLONE_NEWNET: Final = 0x4000_0000
_NS_GET_USERNS: Final = 0xB701
"""The ioctl that opens the user namespace which owns a namespace (ioctl_ns(2))."""
_NOT_FOUND_MESSAGES: Final = ("No such file or directory", "Cannot find device", "No such device")
_CIRCUMSTANTIAL_ERRORS: Final = (
    *(errno.EPERM, errno.EACCES),
    *(errno.ENOMEM, errno.ENOBUFS, errno.EMFILE, errno.ENFILE),
    *(errno.EAGAIN, errno.EINTR, errno.ETIMEDOUT),
)
"""The errors that are due to a lack of permissions, resources or time, and not to the request."""


@dataclass(frozen=True, slots=True)
class CommandLimit:
    """For how long a network tool may run."""

    time_factor: float = 1.0
    """The multiple of `COMMAND_TIMEOUT_SECONDS` that the tool gets."""
    is_cancelled: Callable[[], bool] = lambda: False
    """Whether the tool must end at once. Any thread may call this."""


COMMAND_LIMIT: Final = ContextVar("COMMAND_LIMIT", default=CommandLimit())  # noqa: B039 - the default is immutable
"""The limit of the injection in progress. The main process holds the undo journal's lock while such a tool runs, so a
tool that gets more time must end with its injection."""


class CommandError(Exception):
    """A network tool or a netlink request failed. The message includes the error from the tool or the kernel."""

    def __init__(self, message: str, *, output: str = "") -> None:
        """Create the error. `output` is the tool's complete output, if the tool ran."""
        super().__init__(message)
        self._output = output

    @property
    def is_not_found(self) -> bool:
        """Whether the command failed because the object that it refers to does not exist."""
        return any(text in self._output for text in _NOT_FOUND_MESSAGES)

    @property
    def is_refusal(self) -> bool:
        """Whether the tool or the kernel has examined the request, and cannot do what it asks for."""
        return bool(self._output) and not any(os.strerror(number) in self._output for number in _CIRCUMSTANTIAL_ERRORS)


class NamespaceGoneError(TargetNoLongerExists):
    """The network namespace no longer exists. If this ends an injection, the run may move to a replacement."""


@dataclass(frozen=True, slots=True)
class NetNamespace:
    """A network namespace, together with the path through which it was found."""

    inode: int
    path: str
    pod: str = ""
    """The Kubernetes pod through which the namespace was found, if any."""

    @property
    def is_own(self) -> bool:
        """Whether this is the namespace of the current process."""
        return self.inode == _inode(_OWN_NAMESPACE_PATH)


def own_namespace() -> NetNamespace:
    """Return the namespace of the current process."""
    return NetNamespace(_inode(_OWN_NAMESPACE_PATH), _OWN_NAMESPACE_PATH)


def named_namespace(name: str) -> NetNamespace:
    """Return the namespace that `ip netns` lists as `name`. Raises `NamespaceGoneError` or `PermissionError`."""
    path = f"{NAMED_NAMESPACES_DIR}/{name}"
    status = _stat_namespace(path)
    if status.st_dev != os.stat(_OWN_NAMESPACE_PATH).st_dev:
        raise NamespaceGoneError(f"{path} appears to this process as an empty file, not as a network namespace")
    return NetNamespace(status.st_ino, path)


def namespace_of_process(pid: int) -> NetNamespace:
    """Return the namespace of a process. Raises `NamespaceGoneError` or `PermissionError`."""
    path = f"/proc/{pid}/ns/net"
    return NetNamespace(_stat_namespace(path).st_ino, path)


def list_processes(namespace: NetNamespace) -> frozenset[int]:
    """Return the IDs of the processes in a namespace, as far as this process may inspect them."""
    pids = set()
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with contextlib.suppress(NamespaceGoneError, PermissionError):
            if namespace_of_process(pid).inode == namespace.inode:
                pids.add(pid)
    return frozenset(pids)


def shares_user_namespace(namespace: NetNamespace) -> bool:
    """Return whether user IDs mean the same in a namespace's firewall as in this process.

    Raises `NamespaceGoneError`, `CommandError` or `OSError`.
    """
    with contextlib.ExitStack() as stack:
        fd = open_namespace(namespace)
        stack.callback(os.close, fd)
        owner_fd = fcntl.ioctl(fd, _NS_GET_USERNS)
        stack.callback(os.close, owner_fd)
        return os.fstat(owner_fd).st_ino == _inode("/proc/self/ns/user")


def run(namespace: NetNamespace, command: Sequence[str], text: str = "", fds: Sequence[int] = ()) -> str:
    """Run a tool in a namespace and return its standard output.

    The tool receives `text` on standard input and inherits the file descriptors `fds`.

    Raises:
        NamespaceGoneError: The namespace no longer exists.
        CommandError: The tool failed.
    """
    argv = [find_tool(command[0]), *command[1:]]
    return call_in(namespace, lambda: _run_command(argv, text, fds))


def call_in[T](namespace: NetNamespace, function: Callable[[], T]) -> T:
    """Call a function in a namespace and return its result.

    For any namespace other than that of the current process, the call runs in a new thread that enters the namespace.
    Subprocesses that the function starts inherit the namespace.

    Raises `NamespaceGoneError`, `CommandError`, or any exception that the function raises.
    """
    return function() if namespace.is_own else _call_in_new_thread(partial(enter, namespace), function)


def call_in_empty_namespace[T](function: Callable[[], T]) -> T:
    """Call a function in a new network namespace that exists only during the call.

    Raises `CommandError` if the namespace cannot be created. Exceptions from the function are propagated.
    """
    return _call_in_new_thread(_unshare_network, function)


def _call_in_new_thread[T](switch_namespace: Callable[[], None], function: Callable[[], T]) -> T:
    future: Future[T] = Future()

    def work() -> None:
        try:
            switch_namespace()
            future.set_result(function())
        except BaseException as error:  # noqa: BLE001 - raised again in the calling thread
            future.set_exception(error)

    thread = threading.Thread(target=work, context=copy_context())
    thread.start()
    thread.join()
    return future.result()


def _unshare_network() -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(_CLONE_NEWNET) != 0:
        raise CommandError(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())} (CAP_SYS_ADMIN)")


def enter(namespace: NetNamespace) -> None:
    """Move the calling thread into a namespace with setns(2). Raises `NamespaceGoneError` or `CommandError`."""
    fd = open_namespace(namespace)
    try:
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.setns(fd, _CLONE_NEWNET) != 0:
            raise CommandError(f"{namespace.path} cannot be entered: {os.strerror(ctypes.get_errno())} (CAP_SYS_ADMIN)")
    finally:
        os.close(fd)


def find_tool(name: str) -> str:
    """Return the path of a program. Raises `CommandError` if it is not installed."""
    path = spawn.find_program(name)
    if path is None:
        raise CommandError(f"{name} is not installed")
    return path


def _run_command(argv: list[str], text: str, fds: Sequence[int]) -> str:
    limit = COMMAND_LIMIT.get()
    timeout = limit.time_factor * COMMAND_TIMEOUT_SECONDS
    try:
        completed = spawn.run(argv, timeout=timeout, text=text, fds=fds, is_cancelled=limit.is_cancelled)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise CommandError(f"{Path(argv[0]).name} failed to run: {error}") from None
    if completed.returncode < 0:
        raise CommandError(f"{Path(argv[0]).name} was ended by signal {-completed.returncode}")
    if completed.returncode != 0:
        output = completed.stderr.strip() or completed.stdout.strip() or f"exit code {completed.returncode}"
        raise CommandError(f"{Path(argv[0]).name}: {output.splitlines()[0]}", output=output)
    return completed.stdout


def open_namespace(namespace: NetNamespace) -> int:
    """Open a namespace and return the file descriptor.

    The recorded path is tried first. If it no longer leads to the namespace, all other namespace paths are searched for
    the same inode.
    """
    for path in (namespace.path, *_namespace_paths()):
        try:
            fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        except PermissionError:
            if path == namespace.path:
                raise CommandError(f"cannot open {path}: raftchaos lacks the capability CAP_SYS_PTRACE") from None
            continue
        except OSError:
            continue
        if os.fstat(fd).st_ino == namespace.inode:
            return fd
        os.close(fd)
    name = f"of the pod {namespace.pod}" if namespace.pod else namespace.path
    raise NamespaceGoneError(f"the network namespace {name} is gone")


def _namespace_paths() -> Iterator[str]:
    """Yield the paths of all network namespaces.

    Mount points, which include those of named namespaces, come first. The /proc path of each process follows.
    """
    with contextlib.suppress(OSError):
        for line in Path("/proc/self/mountinfo").read_text().splitlines():
            _, _, _, root, mount_point, *_ = line.split(" ")
            if root.startswith("net:["):
                yield mount_point.replace("\\040", " ")
    for name in os.listdir("/proc"):
        if name.isdigit():
            yield f"/proc/{name}/ns/net"


def _stat_namespace(path: str) -> os.stat_result:
    try:
        return os.stat(path)
    except FileNotFoundError, ProcessLookupError:
        raise NamespaceGoneError(f"found no network namespace {path}") from None


def _inode(path: str) -> int:
    return os.stat(path).st_ino
