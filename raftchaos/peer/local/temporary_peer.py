"""The locking with which commands and test processes start or join a temporary peer; see `usage_lock`."""

import contextlib
import fcntl
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from raftchaos.common.errors import HostEnvironmentError, Unreachable
from raftchaos.common.identity.unix_socket import server_socket_path, usage_lock_path
from raftchaos.common.identity.usage_lock import UsageLock
from raftchaos.common.limits import SHUTDOWN_TIMEOUT
from raftchaos.common.system.files import open_lock

_STARTUP_LOCK_SECONDS: Final = 180.0  # Several commands may be ahead, each of which starts a peer.
_POLL_INTERVAL_SECONDS: Final = 0.02


@contextlib.contextmanager
def startup_lock(folder: Path) -> Iterator[None]:
    """Hold a lock so that the processes that share a folder start only one peer. Raises `HostEnvironmentError`."""

    lock = open_lock(folder / "starting")
    try:
        deadline = time.monotonic() + _STARTUP_LOCK_SECONDS
        while True:
            with contextlib.suppress(BlockingIOError):
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            if time.monotonic() > deadline:
                raise HostEnvironmentError(
                    f"another raftchaos command has been starting a peer for over {_STARTUP_LOCK_SECONDS:g} s",
                    hint="resume or end that command, and try again",
                )
            time.sleep(_POLL_INTERVAL_SECONDS)
        yield
    finally:
        os.close(lock)


def use_temporary_peer(listen: str) -> UsageLock | None:
    """Become a user of the temporary peer at this address, if there is one. If it is stopping, wait for its exit."""

    usage_lock = UsageLock.open(usage_lock_path(server_socket_path(listen)))
    deadline = time.monotonic() + SHUTDOWN_TIMEOUT
    while usage_lock is not None and not usage_lock.try_share():
        if time.monotonic() > deadline:
            usage_lock.close()
            raise Unreachable(f"the peer at {listen} did not stop within {SHUTDOWN_TIMEOUT} s", hint="try again")
        time.sleep(_POLL_INTERVAL_SECONDS)
    return usage_lock
