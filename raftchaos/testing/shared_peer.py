"""Reference-counted sharing of one peer among the processes of a test run.

The first process that needs the peer starts a *keeper* process (`raftchaos.testing.__main__`), which starts the peer.
Each test process stays connected to the keeper for as long as it needs the peer. If a test process is killed, the
kernel closes its connection. When the last connection closes, the keeper stops the peer, and all faults are reverted.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import socket
import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftchaos.errors import HostEnvironmentError
from raftchaos.identity.unix_socket import RUNTIME_DIR_VARIABLE
from raftchaos.subprocesses import spawn
from raftchaos.subprocesses.local_peer import HELPER_GRACE_SECONDS, READY_TIMEOUT, STOP_TIMEOUT
from raftchaos.system.portability import short_socket_path

NODE_NAME: Final = "tests"
"""The name of the shared peer, which experiments use to target it."""
_LOG_TAIL_CHARACTERS: Final = 2_000


@dataclass(frozen=True, slots=True)
class Member:
    """A test process that uses the shared peer."""

    peer: str
    """The address of the peer's API."""
    number: int
    """A number that is unique among the processes that use this peer."""

    @property
    def task_id_prefix(self) -> str:
        """The prefix of the IDs of this process's tasks, which are the experiments that it submits to the peer.

        When the process ends, the keeper cancels all tasks that have this prefix.
        """
        return f"test-{self.number}-"


@contextlib.contextmanager
def join_shared_peer(folder: Path) -> Iterator[Member]:
    """Use the shared peer for the duration of the block, starting the peer and its keeper if necessary.

    `folder` holds the keeper's socket and files. If this process is the last user of the peer, exiting the block waits
    until the peer has stopped.

    Raises:
        HostEnvironmentError: The peer does not start.
    """
    if runtime_folder := os.environ.get(RUNTIME_DIR_VARIABLE):
        # Only processes with the same runtime folder can reach the same peer.
        folder = folder.with_name(f"{folder.name}-{zlib.crc32(os.fsencode(runtime_folder)):x}")
    folder.mkdir(mode=0o700, exist_ok=True)
    connection, member = _join(folder)
    # A forked child that outlives this process must not keep the peer alive.
    os.register_at_fork(after_in_child=connection.close)
    with connection:
        yield member
        connection.shutdown(socket.SHUT_WR)
        connection.settimeout(STOP_TIMEOUT + 2 * HELPER_GRACE_SECONDS)
        with contextlib.suppress(OSError):
            connection.recv(1)  # Wait until the keeper closes the connection.


def _join(folder: Path) -> tuple[socket.socket, Member]:
    while True:
        connection, started_keeper = _connect_to_keeper(folder)
        connection.settimeout(READY_TIMEOUT + STOP_TIMEOUT + 2 * HELPER_GRACE_SECONDS)
        try:
            greeting = connection.recv(200).decode()
        except OSError:
            greeting = ""
        if greeting:
            peer_address, number = greeting.split()
            return connection, Member(peer_address, int(number))
        connection.close()
        if started_keeper:
            log_path = folder / "keeper.log"
            log_tail = log_path.read_text(errors="replace")[-_LOG_TAIL_CHARACTERS:].strip()
            raise HostEnvironmentError(
                f"the peer for the tests did not start: {log_tail}", hint=f"the log is {log_path}"
            )
        # The keeper was shutting down because all other processes had left, so try again.


def _connect_to_keeper(folder: Path) -> tuple[socket.socket, bool]:
    """Connect to the keeper, starting it if necessary.

    Return the connection, and whether this call started the keeper.
    """
    socket_path = folder / "keeper"
    with contextlib.ExitStack() as stack:
        folder_fd = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
        stack.callback(os.close, folder_fd)
        fcntl.flock(folder_fd, fcntl.LOCK_EX)
        connection = socket.socket(socket.AF_UNIX)
        stack.callback(connection.close)
        socket_address = stack.enter_context(short_socket_path(socket_path))
        try:
            connection.connect(socket_address)
            started_keeper = False
        except (FileNotFoundError, ConnectionRefusedError):
            started_keeper = True
            socket_path.unlink(missing_ok=True)
            listener = stack.enter_context(socket.socket(socket.AF_UNIX))
            listener.bind(socket_address)
            listener.listen()
            connection.connect(socket_address)
            _start_keeper(folder, listener)
        # Return a duplicate, because leaving this block closes `connection`.
        return connection.dup(), started_keeper


def _start_keeper(folder: Path, listener: socket.socket) -> None:
    command = spawn.python_command("-m", "raftchaos.testing", str(listener.fileno()), str(folder))
    with (folder / "keeper.log").open("ab") as log:
        process = spawn.start(
            command,
            spawn.inherited_environment(),
            stdout=log,
            stderr=log,
            pass_fds=[listener.fileno()],
            start_new_session=True,
        )
        # The process forks and exits at once. Its child is the keeper, which may outlive the test process.
        process.wait()
