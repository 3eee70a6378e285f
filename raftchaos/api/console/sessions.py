"""Access control for `raftchaos console`: single-use links, session secrets, and the user behind a local connection.

The page exchanges the single-use code in a link for a session secret, which it then sends with every request.
"""

import contextlib
import hmac
import os
import secrets
import socket
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

import psutil

from raftchaos.common.system import portability

LINK_LIFETIME_SECONDS: Final = 300.0
_TCP_TABLES: Final = {Path("/proc/net/tcp"): "", Path("/proc/net/tcp6"): "0000000000000000FFFF0000"}
"""The kernel's tables of TCP connections, each with the prefix that the table puts before an IPv4 address."""
_ESTABLISHED: Final = "01"
"""The code of the TCP state ESTABLISHED in those tables.

Only in this state is the listed uid reliable. For example, the kernel lists a closed connection as owned by root.
"""
_UID_COLUMN: Final = 3  # The index of the uid among the columns that follow the state.


class Sessions:
    """The unused links, and the session secrets that were issued in exchange for links.

    The browser makes a stored secret available only to the console's origin. The secret therefore does not reach a page
    or a proxy that is served on another port.
    """

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._link_expiry: dict[str, float] = {}
        self._secrets: list[str] = []

    def create_link(self) -> str:
        """Return the code of a new single-use link."""
        code = secrets.token_urlsafe()
        self._link_expiry[code] = self._now() + LINK_LIFETIME_SECONDS
        return code

    def redeem_link(self, link: str) -> str | None:
        """Exchange the code of a link for a session secret. Return None if the code is unknown, used or expired."""
        code = _find_secret(link, self._link_expiry)
        if code is None or self._link_expiry.pop(code) < self._now():
            return None
        self._secrets.append(secrets.token_urlsafe())
        return self._secrets[-1]

    def end(self, secret: str) -> None:
        """End the session with this secret, if there is one."""
        if (known_secret := _find_secret(secret, self._secrets)) is not None:
            self._secrets.remove(known_secret)

    def is_valid(self, secret: str) -> bool:
        """Return whether the secret belongs to a session."""
        return _find_secret(secret, self._secrets) is not None


def _find_secret(text: str, candidates: list[str] | dict[str, float]) -> str | None:
    """Return the candidate that equals `text`. Constant-time comparison prevents timing attacks."""
    return next(
        (secret for secret in candidates if hmac.compare_digest(secret.encode(), text.encode("utf-8", "replace"))), None
    )


def is_same_user(client: tuple[str, int], server: tuple[str, int]) -> bool:
    """Return whether the client of a local IPv4 connection runs as root or as the same OS user as this process.

    Another user can still pass this check by connecting through a proxy that this process's user runs.
    """
    if not portability.IS_LINUX:
        return _is_client_of_same_user(client, server)
    for table, prefix in _TCP_TABLES.items():
        row_key = f" {prefix}{_format_proc_address(*client)} {prefix}{_format_proc_address(*server)} {_ESTABLISHED} "
        _, _, rest_of_row = (table.read_text() if table.exists() else "").partition(row_key)
        if rest_of_row:
            uid = int(rest_of_row.split(maxsplit=_UID_COLUMN + 1)[_UID_COLUMN])
            return uid in (0, os.geteuid())
    return False


def _is_client_of_same_user(client: tuple[str, int], server: tuple[str, int]) -> bool:
    """Look up the process of the client, on a system that does not list the owners of sockets."""
    for connection in portability.tcp_connections():
        if (connection.local, connection.remote) == (client, server):
            with contextlib.suppress(psutil.Error):
                return psutil.Process(connection.pid).uids().effective in (0, os.geteuid())
    return False


def _format_proc_address(host: str, port: int) -> str:
    """Format an IPv4 address and a port as `/proc/net/tcp` does."""
    return f"{int.from_bytes(socket.inet_aton(host), sys.byteorder):08X}:{port:04X}"
