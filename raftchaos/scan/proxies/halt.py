"""Lets `raftchaos halt` end the scans of its user on this machine.

Each scan listens at a Unix socket in its folder. A connection halts the scan, which answers once its faults have ended.
"""

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final

from raftchaos.common.errors import HostEnvironmentError
from raftchaos.common.system.portability import short_socket_path
from raftchaos.scan.proxies.folder import ScanFolder

CONFIRMATION_SECONDS: Final = 5.0
"""The time that a scan has to confirm its reverts, which is the same as that of a node."""
_CONFIRMATION: Final = b"reverted\n"


@contextlib.asynccontextmanager
async def accepting_halts(folder: ScanFolder, halt: Callable[[], Awaitable[None]]) -> AsyncIterator[None]:
    """Call `halt` for each halt during a block. That function must return once the scan's faults have ended.

    Raises:
        HostEnvironmentError: The socket cannot be created.
    """

    async def serve(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            await halt()
            writer.write(_CONFIRMATION)

    try:
        with short_socket_path(folder.halt_socket) as path:
            server = await asyncio.start_unix_server(serve, path, cleanup_socket=False)
    except OSError as error:
        raise HostEnvironmentError(f"cannot listen at {folder.halt_socket}: {error.strerror}") from None
    with contextlib.closing(server):
        yield


def halt_scan(folder: ScanFolder) -> bool | None:
    """Halt a scan. Return whether it has confirmed its reverts in time, or None if it was not running."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(CONFIRMATION_SECONDS)
        try:
            with short_socket_path(folder.halt_socket) as path:
                connection.connect(path)
            return connection.recv(len(_CONFIRMATION)) == _CONFIRMATION
        except FileNotFoundError, ConnectionRefusedError:
            return None
        except OSError:  # This includes the timeout. A frozen scan finds the halt when it runs again.
            return False
