"""The TCP ports that are in use on this machine, and the programs that listen on them."""

import contextlib

import psutil

from raftchaos.common.system import portability


def listening_programs() -> dict[int, str | None]:
    """Return the name of the program at each listening port. It is None if this user may not see it."""
    programs: dict[int, str | None] = {}
    with contextlib.suppress(OSError, psutil.Error):
        for connection in portability.tcp_connections():
            if connection.local and connection.status == psutil.CONN_LISTEN:
                _, port = connection.local
                programs[port] = programs.get(port) or _program_name(connection.pid)
    return programs


def _program_name(pid: int | None) -> str | None:
    with contextlib.suppress(psutil.Error):
        return None if pid is None else psutil.Process(pid).name()
    return None
