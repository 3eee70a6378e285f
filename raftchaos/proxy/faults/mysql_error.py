"""The `mysql_error` fault, which rejects MySQL or MariaDB statements with the server's own errors."""

from __future__ import annotations

import re
from typing import ClassVar, Final

from raftchaos.model.faults.proxy.mysql_error import ERROR_NUMBERS, MySqlErrorParameters
from raftchaos.proxy.faults.base import StatementFault
from raftchaos.proxy.protocols.mysql.filter import error_packet

_ERRORS: Final = {
    "read_only": (
        "HY000",
        "The MariaDB server is running with the --read-only option so it cannot execute this statement",
    ),
    "deadlock": ("40001", "Deadlock found when trying to get lock; try restarting transaction"),
    "lock_wait_timeout": ("HY000", "Lock wait timeout exceeded; try restarting transaction"),
    "interrupted": ("70100", "Query execution was interrupted"),
    "disk_full": ("HY000", "Disk full; waiting for someone to free some space..."),
    "too_many_connections": ("08004", "Too many connections"),
}
"""The SQLSTATE and message of each error, as MariaDB 10.11 sends them."""
_SHOW_READ_ONLY: Final = re.compile(r"\s*show\s+(global\s+)?variables\s+like\s+'read_only'[\s;]*", re.IGNORECASE)
_SELECT_READ_ONLY: Final = re.compile(r"\s*select\s+(@@(?:global\.)?read_only)[\s;]*", re.IGNORECASE)


class MySqlError(StatementFault):
    """Rejects statements or logins. In all methods, `request` is the text of a statement, or "" for a login."""

    type: ClassVar[str] = "mysql_error"
    protocol: ClassVar[str] = "mysql"

    def __init__(self, parameters: MySqlErrorParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self._error_packet = error_packet(ERROR_NUMBERS[parameters.error], *_ERRORS[parameters.error])
        self.refuses_logins = parameters.error == "too_many_connections"
        # If the fault is limited to certain queries, the server keeps reporting its real `read_only` setting.
        self._imitates_replica = parameters.error == "read_only" and not self.has_query_matcher

    def error_reply(self, request: str) -> bytes | None:
        if self.refuses_logins:
            return None if request else self._error_packet
        return self._error_packet if request and self.command_to_refuse(request) else None

    def override_state_query(self, request: str) -> bytes | None:
        """If `request` queries the variable `read_only`, return a replacement query that reports it as enabled.

        Return None for other requests, or if the fault does not imitate a read-only replica.
        """
        if self._imitates_replica and _SHOW_READ_ONLY.fullmatch(request):
            return b"SELECT 'read_only' AS Variable_name, 'ON' AS Value"
        match = _SELECT_READ_ONLY.fullmatch(request) if self._imitates_replica else None
        return None if match is None else f"SELECT 1 AS `{match[1]}`".encode()

    def counter_name(self, request: str) -> str:
        return "statements" if request else "connections"
