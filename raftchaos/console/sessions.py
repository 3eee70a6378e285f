"""Who may use the console of `raftchaos console`: browsers of its user that were opened by a link of it."""

from __future__ import annotations

import hmac
import os
import secrets
import socket
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

LINK: Final = 300.0  # seconds that a link is good for
_TABLES: Final = {Path("/proc/net/tcp"): "", Path("/proc/net/tcp6"): "0000000000000000FFFF0000"}
"""Where the kernel lists connections, and what is before an IPv4 address there."""
_OPEN: Final = "01"  # the state of a connection there; one that its program has closed is listed as root's


class Sessions:
    """Links, each good for one browser, and the secrets that were given for them. A page keeps its secret for its own
    origin: neither a page of another port nor a proxy gets it."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._links: dict[str, float] = {}  # and when each ends
        self._secrets: list[str] = []

    def link(self) -> str:
        """The code of a new link."""
        code = secrets.token_urlsafe()
        self._links[code] = self._now() + LINK
        return code

    def open(self, link: str) -> str | None:
        """The secret for the holder of the code of a link; None if it is unknown, was used, or is too old."""
        known = _same(link, self._links)
        if known is None or self._links.pop(known) < self._now():
            return None
        self._secrets.append(secrets.token_urlsafe())
        return self._secrets[-1]

    def knows(self, secret: str) -> bool:
        """Whether it was given for a link."""
        return _same(secret, self._secrets) is not None


def _same(text: str, known: list[str] | dict[str, float]) -> str | None:
    """The known secret that this is; how long that takes says nothing of the others."""
    return next((one for one in known if hmac.compare_digest(one.encode(), text.encode("utf-8", "replace"))), None)


def is_ours(client: tuple[str, int], server: tuple[str, int]) -> bool:
    """Whether the program at the other end of this IPv4 connection within the machine is of this user, or of root.

    That keeps others out, but not what comes through a proxy of this user, which is his program as well.
    """
    for table, mark in _TABLES.items():
        ends = f" {mark}{_written(*client)} {mark}{_written(*server)} {_OPEN} "
        _, _, found = (table.read_text() if table.exists() else "").partition(ends)
        if found:
            return int(found.split(maxsplit=4)[3]) in (0, os.geteuid())
    return False


def _written(host: str, port: int) -> str:
    """An address as the kernel lists it."""
    return f"{int.from_bytes(socket.inet_aton(host), sys.byteorder):08X}:{port:04X}"
