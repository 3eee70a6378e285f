"""The paths of the control sockets of a peer's proxy processes.

The process that accepts new connections always listens at the same path. When another process replaces it, its socket
is renamed, so that it can still be reached for as long as it is draining. The reaper imports this module, which
therefore needs only the standard library.
"""

import os
from pathlib import Path


def draining_socket_path(socket_path: Path, pid: int) -> Path:
    """Return the path to which the control socket at `socket_path` moves when its process begins to drain."""
    return socket_path.with_name(f"{_draining_prefix(socket_path)}{pid}")


def draining_socket_paths(socket_path: Path) -> list[Path]:
    """Return the control sockets of the processes that the one at `socket_path` has replaced. Some may have exited.

    Raises:
        OSError: The directory exists, but cannot be read.
    """
    try:
        names = os.listdir(socket_path.parent)
    except FileNotFoundError:
        return []
    return [socket_path.with_name(name) for name in sorted(names) if name.startswith(_draining_prefix(socket_path))]


def _draining_prefix(socket_path: Path) -> str:
    return f"{socket_path.name}-draining-"
