"""The temporary peer of a test run; see `raftchaos.common.identity.usage_lock`.

The first process that needs the peer starts it, and writes its address to a folder that all processes of the run share.
"""

import asyncio
import contextlib
import os
import zlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import psutil

from raftchaos.common.identity.unix_socket import remove_stale_socket
from raftchaos.common.identity.usage_lock import TaskOwners, UsageLock
from raftchaos.common.subprocesses import spawn
from raftchaos.common.subprocesses.ports import free_ports
from raftchaos.common.system.files import is_locked
from raftchaos.common.system.runtime_directory import RUNTIME_DIR_VARIABLE
from raftchaos.peer.local import local_peer
from raftchaos.peer.local.temporary_peer import startup_lock, use_temporary_peer

NODE_NAME: Final = "tests"
"""The name of the shared peer, which experiments use to target it."""
_DETACH_SCRIPT: Final = """\
import os, pathlib, sys
pid_file, *command = sys.argv[1:]
pathlib.Path(pid_file).write_text(str(os.posix_spawn(command[0], command, os.environ)))
"""
"""Runs a command outside of the process tree. The peer must revert faults even if pytest's whole tree is killed.

The script reports the process ID, because the mark of a process cannot be read while it is in execve(2).
"""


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

        When the process ends, the peer cancels all tasks that have this prefix.
        """
        return f"test-{self.number}-"


class _UsedPeer(NamedTuple):
    address: str
    mark: str
    """The mark of its processes, after which its data directory is named."""
    usage_lock: UsageLock
    owners_lock: UsageLock


@contextlib.contextmanager
def join_shared_peer(folder: Path) -> Iterator[Member]:
    """Use the shared peer for the duration of the block, starting it if necessary.

    `folder` holds the peer's files. If this process is the last one of the run, exiting the block waits until the
    peer has stopped.

    Raises:
        HostEnvironmentError: The peer does not start.
    """
    if runtime_folder := os.environ.get(RUNTIME_DIR_VARIABLE):
        # Only processes with the same runtime folder can reach the same peer.
        folder = folder.with_name(f"{folder.name}-{zlib.crc32(os.fsencode(runtime_folder)):x}")
    folder.mkdir(mode=0o700, exist_ok=True)
    with contextlib.ExitStack() as locks:
        with startup_lock(folder):
            peer = _use_running_peer(folder) or _start_peer(folder)
            locks.callback(peer.usage_lock.close)
            locks.callback(peer.owners_lock.close)
            owners = TaskOwners(folder / peer.mark)
            member = Member(peer.address, owners.count() + 1)
            locks.callback(owners.register(member.task_id_prefix).close)
        # A forked child that outlives this process must keep neither the peer nor the faults alive.
        os.register_at_fork(after_in_child=locks.close)
        member_pid = os.getpid()
        yield member
        if os.getpid() != member_pid:
            return
        with startup_lock(folder):  # Nobody may join a peer whose exit is awaited.
            is_last_owner = peer.owners_lock.try_exclude()
            locks.close()
            if is_last_owner:
                _wait_for_exit(peer)


def _use_running_peer(folder: Path) -> _UsedPeer | None:
    for address_file in folder.glob("*.address"):
        address = address_file.read_text()
        mark = address_file.stem
        if usage_lock := use_temporary_peer(address):
            owners_lock = TaskOwners(folder / mark).open_lock()
            # The peer may be stopping. Or it has ended, and another peer has its address.
            if owners_lock.try_share() and is_locked(folder / mark / "lock"):
                return _UsedPeer(address, mark, usage_lock, owners_lock)
            owners_lock.close()
            usage_lock.close()
    return None


def _start_peer(folder: Path) -> _UsedPeer:
    mark = local_peer.new_mark()
    data_dir = folder.absolute() / mark
    data_dir.mkdir(mode=0o700)
    owners = TaskOwners(data_dir)
    owners.enable()
    address, raft_address = (f"127.0.0.1:{port}" for port in free_ports(2))
    command = spawn.python_command(
        *("-m", "raftchaos.cli.main", "peer", "--name", NODE_NAME, "--data-dir", str(data_dir)),
        *("--listen", address, "--raft-listen", raft_address),
    )
    log_path = data_dir.with_suffix(".log")
    pid_path = data_dir.with_suffix(".pid")
    with contextlib.ExitStack() as on_error:
        owners_lock = owners.open_lock()
        on_error.callback(owners_lock.close)
        owners_lock.try_share()  # This succeeds, because nobody else knows the folder yet.
        detached_command = spawn.python_command("-c", _DETACH_SCRIPT, str(pid_path), *command)
        launcher, usage_lock = local_peer.start_temporary_peer(
            detached_command, address, log_path, cwd=Path("/"), mark=mark
        )
        on_error.callback(usage_lock.close)
        on_error.callback(local_peer.kill_marked, mark)
        if launcher.wait() != 0 or not _becomes_ready(address, int(pid_path.read_text())):
            raise local_peer.peer_startup_error(NODE_NAME, log_path)
        data_dir.with_suffix(".address").write_text(address)
        on_error.pop_all()
    return _UsedPeer(address, mark, usage_lock, owners_lock)


def _becomes_ready(address: str, pid: int) -> bool:
    try:
        process = psutil.Process(pid)
    except psutil.NoSuchProcess:
        return False
    return local_peer.becomes_ready(address, lambda: local_peer.is_running(process))


def _wait_for_exit(peer: _UsedPeer) -> None:
    """Wait for an unused peer and its helpers, and stop what remains, such as the proxy process of a killed peer."""
    with ThreadPoolExecutor(1) as pool:  # The calling thread may already run an event loop.
        pool.submit(asyncio.run, local_peer.terminate_marked(peer.mark)).result()
    remove_stale_socket(peer.address)
