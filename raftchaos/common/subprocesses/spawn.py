"""Safe spawning of processes.

The peer often runs as root. Another user may own the peer's working directory, or a directory in its `PATH`. That user
must not be able to choose which code the peer runs. Therefore:

- Child processes that are part of raftchaos run the same interpreter and code as their parent (`python_command`). They
  get the environment of the user who started the peer (`inherited_environment`).
- External programs must be in directories that only root and the current user can change (`find_program`).
  They get only a few environment variables (`minimal_environment`).
- All processes run in `/` by default, and inherit only the file descriptors that are passed explicitly.

A lint rule forbids `subprocess` and similar APIs in all other modules. The peer's watchdog process imports this module
and must stay small, so this module uses only the standard library and `raftchaos.common.system.portability`.
"""

import contextlib
import errno
import functools
import os
import signal
import site
import stat
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NoReturn
lazy import asyncio
lazy import asyncio.subprocess
lazy import grp
lazy import pwd
lazy from shutil import which

lazy import uvloop

from raftchaos.common.system import portability

Process = subprocess.Popen[bytes]

_SYSTEM_DIRECTORIES: Final = ("/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin")
"""The directories that are trusted without a check, because inside a container their owner might not appear as root."""
_SBIN_DIRECTORIES: Final = ("/usr/local/sbin", "/usr/sbin", "/sbin")
"""The directories that are always searched, although most users do not have them in their `PATH`."""
_PASSED_VARIABLES: Final = frozenset({"HOME", "USER", "LOGNAME", "LANG", "LANGUAGE", "TZ", "TMPDIR"})
_RAFTCHAOS_PREFIX: Final = "RAFTCHAOS_"
_RUNTIME_PREFIXES: Final = (
    "PYTHON",
    "LD_",
    "SSL_CERT_",
    "OPENSSL_",
    "RES_OPTIONS",
    "LOCALDOMAIN",
    "KUBERNETES_SERVICE_",
)
"""The prefixes of the environment variables that locate libraries, certificates and hosts."""
_STDERR_FD: Final = 2
"""The highest file descriptor of the standard streams."""
_KILL_TIMEOUT_SECONDS: Final = 1.0
"""The time to wait for a killed process to exit. The wait is limited because a process can hang on disk I/O."""
_MAX_SYMLINKS: Final = 40
"""The maximum number of symbolic links that the kernel follows when it resolves a path."""
_OUTPUT_DRAIN_SECONDS: Final = 0.05
"""The time to read the remaining output after a process has exited."""
_SOURCE_ROOT: Final = os.path.abspath(f"{__file__}/../../../..")


def python_command(*arguments: str) -> list[str]:
    """Return the command that runs this interpreter with arguments such as `-m MODULE`.

    The child does not import from the working directory (`-P`). If this process ignores the `PYTHON*` variables (`-E`)
    or the user's site-packages (`-s`), so does the child.
    """
    isolation_flags = []
    if sys.flags.ignore_environment:
        isolation_flags.append("-E")
    if sys.flags.no_user_site:
        isolation_flags.append("-s")
    return [sys.executable, *isolation_flags, "-P", *arguments]


def inherited_environment(extra: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return the environment for a raftchaos process: that of this process, plus `extra`."""
    return _with_python_path({**os.environ, **(extra or {})})


def _with_python_path(environment: dict[str, str]) -> dict[str, str]:
    """Make the entries of PYTHONPATH absolute, and put raftchaos's source tree first unless it is in site-packages.

    Empty entries, which a stray colon produces, are dropped because they would mean the working directory.
    """
    paths = [os.path.abspath(path) for path in environment.pop("PYTHONPATH", "").split(os.pathsep) if path]
    is_installed = _SOURCE_ROOT in (*site.getsitepackages(), site.getusersitepackages())
    if not is_installed:
        paths.insert(0, _SOURCE_ROOT)
    if paths:
        environment["PYTHONPATH"] = os.pathsep.join(dict.fromkeys(paths))
    return environment


def sandbox_environment() -> dict[str, str]:
    """Return the environment for a raftchaos process that handles untrusted input.

    It holds only `minimal_environment` and the variables that Python and its libraries need.
    """
    runtime_variables = {name: value for name, value in os.environ.items() if name.startswith(_RUNTIME_PREFIXES)}
    return _with_python_path({**runtime_variables, **minimal_environment()})


def minimal_environment(extra: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return the environment for an external program. It never includes a raftchaos access token.

    The environment holds the variables for the user's name, the locale, and the home and temporary directories, as well
    as a trusted `PATH` and `extra`. It also holds the `RAFTCHAOS_*` variables, which raftchaos uses to recognize the
    processes that it has started.
    """
    passed_variables = {
        name: value
        for name, value in os.environ.items()
        if name in _PASSED_VARIABLES
        or name.startswith("LC_")
        or (name.startswith(_RAFTCHAOS_PREFIX) and not name.endswith("TOKEN"))
    }
    return {**passed_variables, "PATH": os.pathsep.join(_search_path()), **(extra or {})}


def find_program(name: str) -> str | None:
    """Return the path of an installed program that only root and this user can change, or None."""
    for directory in _search_path():
        path = which(name, path=directory)
        if path is not None and (directory in _SYSTEM_DIRECTORIES or not is_replaceable_by_others(Path(path))):
            return path
    return None


def is_replaceable_by_others(path: Path, private_gid: int | None = None) -> bool:
    """Return whether another user can replace this path, or any directory or symbolic link that leads to it.

    Args:
        private_gid: A group whose only member is the current user, so that its permission to write is harmless.
    """
    resolved = Path("/")
    link_count = 0
    try:
        remaining_parts = list(reversed(path.absolute().parts))
        # In a user namespace, the machine's root user appears as the unmapped owner of `/`.
        trusted_uids = (0, os.geteuid(), os.stat("/").st_uid)
        while remaining_parts:
            part = remaining_parts.pop()
            current = resolved.parent if part == ".." else resolved / part
            status = current.lstat()
            is_link = stat.S_ISLNK(status.st_mode)
            foreign_write_bits = stat.S_IWOTH if status.st_gid == private_gid else stat.S_IWGRP | stat.S_IWOTH
            is_shared = status.st_mode & foreign_write_bits and not status.st_mode & stat.S_ISVTX
            if status.st_uid not in trusted_uids or (is_shared and not is_link) or link_count > _MAX_SYMLINKS:
                return True
            if is_link:
                link_count += 1
                remaining_parts.extend(reversed(current.readlink().parts))
            else:
                resolved = current
    except OSError, ValueError:  # The path is missing, unreadable or invalid.
        return True
    return False


def is_trusted(file: Path) -> bool:
    """Return whether only this user and root can change a file of a project."""
    return not is_replaceable_by_others(file, _private_gid())


def _private_gid() -> int | None:
    """Return the user's private group, if there is one. Ubuntu, for example, lets that group write to all new files."""
    try:
        user = pwd.getpwuid(os.geteuid())
        group = grp.getgrgid(user.pw_gid)
    except KeyError:
        return None
    # Containers often put ordinary users into the group of root, without listing them.
    is_private = group.gr_gid != 0 and group.gr_name == user.pw_name and set(group.gr_mem) <= {user.pw_name}
    return group.gr_gid if is_private else None


def start(command: Sequence[str], environment: Mapping[str, str], **options: Any) -> Process:
    """Start a process. `options` are passed to `subprocess.Popen`. Raises OSError."""
    return subprocess.Popen(_resolve_command(command), env=environment, **_with_safe_defaults(options))


def start_user_command(command: Sequence[bytes], environment: Mapping[bytes, bytes], **options: Any) -> Process:
    """Start a command that the user has typed, as a shell would: the whole `PATH` is searched. Raises OSError.

    The peer never calls this.
    """
    return subprocess.Popen(command, env=environment, **options)


def replace_this_process(command: Sequence[str], environment: Mapping[str, str]) -> NoReturn:
    """Execute a program in this process. Call `reset_inherited_state` first. Raises OSError."""
    resolved_command = _resolve_command(command)
    os.execve(resolved_command[0], resolved_command, environment)


async def start_async(
    command: Sequence[str], environment: Mapping[str, str], **options: Any
) -> asyncio.subprocess.Process:
    """Start a process like `start`, but on the event loop."""
    return await asyncio.create_subprocess_exec(
        *_resolve_command(command), env=environment, **_with_safe_defaults(options)
    )


async def wait_for_output(process: asyncio.subprocess.Process, max_bytes: int) -> str:
    """Wait for a process to exit, and return the last `max_bytes` of its output as text.

    This function does not wait for EOF, because the process's children may keep the pipe open. Cancellation kills the
    whole process group.
    """
    assert process.stdout is not None
    tail = bytearray()
    reader = asyncio.ensure_future(_read_tail(process.stdout, tail, max_bytes))
    try:
        await process.wait()
        await asyncio.wait([reader], timeout=_OUTPUT_DRAIN_SECONDS)
    except asyncio.CancelledError:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await asyncio.wait([asyncio.ensure_future(process.wait())], timeout=_KILL_TIMEOUT_SECONDS)
        raise
    finally:
        reader.cancel()
        await asyncio.gather(reader, return_exceptions=True)
    return bytes(tail).decode(errors="replace")


async def _read_tail(stream: asyncio.StreamReader, tail: bytearray, max_bytes: int) -> None:
    while data := await stream.read(max_bytes):
        tail += data
        del tail[:-max_bytes]


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Create an event loop, using uvloop if it is installed."""
    try:
        return uvloop.new_event_loop()
    except ModuleNotFoundError:
        return asyncio.new_event_loop()


def fill_standard_streams() -> None:
    """Open /dev/null in place of closed standard streams.

    Otherwise the next file to be opened could become standard error, and child processes would write into it.
    """
    while (null_fd := os.open(os.devnull, os.O_RDWR)) <= _STDERR_FD:
        continue
    os.close(null_fd)


def reset_inherited_state() -> None:
    """Undo harmful state inherited from the parent: closed standard streams, leaked descriptors and signal settings."""
    fill_standard_streams()
    # Mark the other descriptors as non-inheritable, because uvloop passes all inheritable ones to child processes.
    for fd in portability.open_descriptors():
        with contextlib.suppress(OSError):  # The descriptor of the directory listing is already closed.
            os.set_inheritable(fd, fd <= _STDERR_FD)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # If SIGCHLD is ignored, the exit status of children is lost.
    signal.pthread_sigmask(signal.SIG_SETMASK, ())


_CANCEL_POLL_SECONDS: Final = 0.1


def run(
    command: Sequence[str],
    *,
    timeout: float,
    text: str = "",
    fds: Sequence[int] = (),
    is_cancelled: Callable[[], bool] = lambda: False,
) -> subprocess.CompletedProcess[str]:
    """Run a system program to completion, with `text` as its input and `fds` as inherited descriptors.

    Raises OSError or `subprocess.TimeoutExpired`. The timeout also expires as soon as `is_cancelled` returns True.
    """
    deadline = time.monotonic() + timeout
    with subprocess.Popen(
        _resolve_command(command),
        cwd="/",
        env=minimal_environment({"LC_ALL": "C"}),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        pass_fds=fds,
    ) as process:
        unsent_text: str | None = text
        try:
            while not is_cancelled() and (remaining_seconds := deadline - time.monotonic()) > 0:
                with contextlib.suppress(subprocess.TimeoutExpired):
                    output = process.communicate(unsent_text, min(remaining_seconds, _CANCEL_POLL_SECONDS))
                    return subprocess.CompletedProcess(process.args, process.returncode, *output)
                unsent_text = None  # `communicate` continues with the input of its first call.
            raise subprocess.TimeoutExpired(process.args, timeout)
        finally:
            process.kill()


def _with_safe_defaults(options: dict[str, Any]) -> dict[str, Any]:
    return {"cwd": "/", "stdin": subprocess.DEVNULL, **options}


def _resolve_command(command: Sequence[str]) -> list[str]:
    program = command[0] if os.path.isabs(command[0]) else find_program(command[0])
    if program is None:
        raise FileNotFoundError(errno.ENOENT, "it is not installed", command[0])
    return [program, *command[1:]]


def _search_path() -> tuple[str, ...]:
    """Return the directories in which to search for programs."""
    return trusted_directories(os.environ.get("PATH", os.defpath))


@functools.lru_cache(4)
def trusted_directories(path: str) -> tuple[str, ...]:
    """Return the trusted directories of the `PATH` value `path`, followed by the `sbin` directories.

    A directory is trusted if no other user can add a program to it. Caching the result is safe, because only root and
    the current user can change such a directory.
    """
    trusted = [
        directory
        for directory in path.split(os.pathsep)
        if directory in _SYSTEM_DIRECTORIES or is_trusted_directory(directory)
    ]
    return tuple(dict.fromkeys([*trusted, *_SBIN_DIRECTORIES]))


def is_trusted_directory(directory: str) -> bool:
    """Return whether only root and the current user can add a program to this directory.

    A directory that others can write to is not trusted even if it has the sticky bit, as /tmp does.
    """
    if not os.path.isabs(directory) or is_replaceable_by_others(Path(directory)):
        return False
    return not os.stat(directory).st_mode & (stat.S_IWGRP | stat.S_IWOTH)
