"""The TCP ports that are in use on this machine, and the well-known services, such as Redis, that listen on them."""

from __future__ import annotations

import contextlib
from typing import Final

import psutil

from raftchaos.common.network.address import is_loopback, is_wildcard
from raftchaos.common.network.well_known_services import SERVICES_BY_PORT, service_for_server
from raftchaos.common.system import portability

_MIN_PROGRAM_NAME_LENGTH: Final = 4
"""The minimum length of a program name that is compared with the names of well-known services.

A shorter name could match by chance.
"""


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


def service_for_program(program: str) -> str | None:
    """Return the well-known service that a program provides, such as "Redis" for redis-server, or None if unknown."""
    program_name = program.lower()
    if service := service_for_server([program_name]):
        return service
    matches = (
        service
        for service in SERVICES_BY_PORT.values()
        if program_name.startswith(service.lower()) or service.lower().startswith(program_name)
    )
    return next(matches, None) if len(program_name) >= _MIN_PROGRAM_NAME_LENGTH else None


def service_at(host: str, port: int) -> str | None:
    """Guess the well-known service at an address from its port, or else from the local program that listens there.

    The result is None if neither is recognized.
    """
    if port in SERVICES_BY_PORT or not (is_loopback(host) or is_wildcard(host)):
        return SERVICES_BY_PORT.get(port)
    program = listening_programs().get(port)
    return None if program is None else service_for_program(program)
