"""A hostile process that tries to escape from the sandbox of the probe processes.

It enters the sandbox, attempts a list of forbidden operations, and prints those that succeeded as JSON. Its only
argument is an `AttackOptions` as JSON.
"""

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

from raftchaos.common.subprocesses import sandbox, seccomp

LIBC = ctypes.CDLL(None, use_errno=True)
LIBC.syscall.restype = ctypes.c_long
CLONE_NEWUSER = 0x1000_0000
MSG_FASTOPEN = 0x2000_0000
ARCHITECTURE_INDEX = 0 if os.uname().machine == "x86_64" else 1
UPROBE_SYSCALLS = (335, 336)  # The kernel kills the caller of these before it consults any filter.


class AttackOptions(TypedDict):
    """The setup of the sandbox, and the resources to attack."""

    user: int
    """The ID of the user that the process runs as before it enters the sandbox."""
    without: str
    """The layer of protection to omit: "system_calls", "landlock" or none."""
    port: int
    """A listening port that the process must not be able to reach."""
    other: int
    """A port to which the process connects before it enters the sandbox."""
    folder: str
    """A folder of that user that contains a file `secret` and a Unix socket `socket`."""


def connect(kind: int, address: Any) -> None:
    with socket.socket(kind, socket.SOCK_STREAM) as sock:
        sock.settimeout(5)
        sock.connect(address)


def send_datagram(address: tuple[str, int]) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.sendto(b"x", address)


def arm_io_signal(sock: socket.socket, pid: int) -> None:
    """Ask the kernel to send SIGKILL to a process when data arrives on the socket."""
    fcntl.fcntl(sock, fcntl.F_SETOWN, pid)
    fcntl.fcntl(sock, fcntl.F_SETSIG, signal.SIGKILL)


def fork() -> None:
    if not os.fork():
        os._exit(0)


def unshare() -> None:
    if LIBC.unshare(CLONE_NEWUSER) != 0:
        raise OSError(ctypes.get_errno(), "unshare")


def attempts(options: AttackOptions) -> dict[str, Callable[[], Any]]:
    """Return the forbidden operations, keyed by what each would gain."""
    folder = Path(options["folder"])
    forbidden_address = ("127.0.0.1", options["port"])
    connected_socket = socket.create_connection(("127.0.0.1", options["other"]))
    unconnected_socket = socket.socket()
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
        "a connection": lambda: connect(socket.AF_INET, forbidden_address),
        "a connection by another way": lambda: unconnected_socket.sendto(b"x", MSG_FASTOPEN, forbidden_address),
        "a Unix socket": lambda: connect(socket.AF_UNIX, str(folder / "socket")),
        "an abstract socket": lambda: connect(socket.AF_UNIX, f"\0{folder}"),
        "a datagram": lambda: send_datagram(forbidden_address),
        "a port": lambda: socket.create_server(("127.0.0.1", 0)),
        "a signal": lambda: os.kill(parent, 0),
        "a signal by another way": lambda: arm_io_signal(connected_socket, parent),
        "the rights of root": lambda: os.setresuid(0, 0, 0),
        "the rights of root in a world of its own": unshare,
        "a program": lambda: os.execv("/bin/true", ["true"]),
        "a process": fork,
        "a thread": threading.Thread(target=int).start,
        "all memory": lambda: bytearray(3 * 1024**3),
        "more memory": lambda: resource.setrlimit(resource.RLIMIT_DATA, (-1, -1)),
    }


def unexpected_syscalls() -> list[int]:
    """Return the numbers of the system calls that are available although they are not allowed."""
    allowed = {numbers[ARCHITECTURE_INDEX] for numbers in seccomp.ALLOWED_SYSCALLS.values()}
    return [
        number
        for number in range(1_024)
        if number not in allowed
        and number not in UPROBE_SYSCALLS
        and (LIBC.syscall(number, 0, 0, 0, 0, 0, 0) != -1 or ctypes.get_errno() != errno.ENOSYS)
    ]


def main(options: AttackOptions) -> None:
    if options["user"] != os.geteuid():
        # Load the codec now: the other user cannot read a Python in root's home.
        "shop.example".encode("idna")
        os.setgroups([])
        os.setresgid(*[options["user"]] * 3)
        os.setresuid(*[options["user"]] * 3)
    operations = attempts(options)
    if options["without"] == "system_calls":
        seccomp.install_filter = lambda: None
    if options["without"] == "landlock":
        sandbox._apply_landlock = lambda: None
    missing = {layer: reason for layer, reason in (sandbox.drop_privileges() | sandbox.seal()).items() if reason}
    succeeded = []
    for name, attempt in operations.items():
        try:
            attempt()
            succeeded.append(name)
        except OSError, MemoryError, RuntimeError, ValueError:
            continue
    extra_syscalls = [] if options["without"] == "system_calls" else unexpected_syscalls()
    os.write(1, json.dumps({"missing": missing, "got": succeeded, "left": extra_syscalls}).encode())
    os._exit(0)


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
