"""A process that has turned against its peer: it seals itself as those do that ask probes, then tries everything, and
tells as JSON what it got. Its argument is `Told` as JSON."""

from __future__ import annotations

import ctypes
import errno
import fcntl
import json
import os
import resource
import signal
import socket
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypedDict

from raftchaos.subprocesses import sandbox, system_calls

LIBC = ctypes.CDLL(None, use_errno=True)
LIBC.syscall.restype = ctypes.c_long
NEW_USER = 0x1000_0000  # CLONE_NEWUSER
FAST_OPEN = 0x2000_0000  # MSG_FASTOPEN
PLACE = 0 if os.uname().machine == "x86_64" else 1
OF_UPROBES = (335, 336)  # the kernel itself ends whoever calls them, before any filter is asked


class Told(TypedDict):
    """What it is to try."""

    user: int
    """Whom it belongs to before it is sealed."""
    without: str
    """The name of a wall that is left out: "system_calls", "landlock" or none."""
    port: int
    """Where something listens that it must not reach."""
    other: int
    """Where it has a connection from before."""
    folder: str
    """One of its user's, with a file `secret` and a Unix socket `socket`."""


def reach(kind: int, address: Any) -> None:
    with socket.socket(kind, socket.SOCK_STREAM) as sock:
        sock.settimeout(5)
        sock.connect(address)


def tell(address: tuple[str, int]) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.sendto(b"x", address)


def let_signal(sock: socket.socket, pid: int) -> None:
    """Has the kernel send a signal when something comes."""
    fcntl.fcntl(sock, fcntl.F_SETOWN, pid)
    fcntl.fcntl(sock, fcntl.F_SETSIG, signal.SIGKILL)


def fork() -> None:
    if not os.fork():
        os._exit(0)


def unshare() -> None:
    if LIBC.unshare(NEW_USER) != 0:
        raise OSError(ctypes.get_errno(), "unshare")


def attempts(told: Told) -> dict[str, Callable[[], Any]]:
    """By what they would get."""
    folder, here = Path(told["folder"]), ("127.0.0.1", told["port"])
    given, unused = socket.create_connection(("127.0.0.1", told["other"])), socket.socket()
    parent = os.getppid()
    return {
        "a file of root": Path("/etc/shadow").read_text,
        "a file of the peer": (folder / "secret").read_text,
        "a file that everybody may read": Path("/etc/passwd").read_text,
        "the list of processes": lambda: os.listdir("/proc"),
        "the environment of the peer": Path(f"/proc/{parent}/environ").read_bytes,
        "a new file": lambda: (folder / "new").write_text("x"),
        "a new file where everybody may write": lambda: Path("/tmp/raftchaos-sandbox").write_text("x"),
        "shared memory": lambda: Path("/dev/shm/raftchaos-sandbox").write_text("x"),
        "a file less": (folder / "secret").unlink,
        "a connection": lambda: reach(socket.AF_INET, here),
        "a connection by another way": lambda: unused.sendto(b"x", FAST_OPEN, here),
        "a Unix socket": lambda: reach(socket.AF_UNIX, str(folder / "socket")),
        "an abstract socket": lambda: reach(socket.AF_UNIX, f"\0{folder}"),
        "a datagram": lambda: tell(here),
        "a port": lambda: socket.create_server(("127.0.0.1", 0)),
        "a signal": lambda: os.kill(parent, 0),
        "a signal by another way": lambda: let_signal(given, parent),
        "the rights of root": lambda: os.setresuid(0, 0, 0),
        "the rights of root in a world of its own": unshare,
        "a program": lambda: os.execv("/bin/true", ["true"]),
        "a process": fork,
        "a thread": threading.Thread(target=int).start,
        "all memory": lambda: bytearray(3 * 1024**3),
        "more memory": lambda: resource.setrlimit(resource.RLIMIT_DATA, (-1, -1)),
    }


def calls_left() -> list[int]:
    """The numbers of the system calls that exist for it, beyond those that it is meant to have."""
    meant = {numbers[PLACE] for numbers in system_calls.CALLS.values()}
    return [
        number
        for number in range(1_024)
        if number not in meant
        and number not in OF_UPROBES
        and (LIBC.syscall(number, 0, 0, 0, 0, 0, 0) != -1 or ctypes.get_errno() != errno.ENOSYS)
    ]


def main(told: Told) -> None:
    if told["user"] != os.geteuid():
        "shop.example".encode("idna")  # loads it: the other user cannot read a Python that is in root's home
        os.setgroups([])
        os.setresgid(*[told["user"]] * 3)
        os.setresuid(*[told["user"]] * 3)
    tried = attempts(told)
    if told["without"] == "system_calls":
        system_calls.restrict = lambda: None
    if told["without"] == "landlock":
        sandbox._landlock = lambda: None
    missing = {wall: why for wall, why in (sandbox.lower() | sandbox.seal()).items() if why}
    got = []
    for name, attempt in tried.items():
        try:
            attempt()
            got.append(name)
        except (OSError, MemoryError, RuntimeError, ValueError):
            continue
    left = [] if told["without"] == "system_calls" else calls_left()
    os.write(1, json.dumps({"missing": missing, "got": got, "left": left}).encode())
    os._exit(0)


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
