"""The `mysql_error` fault, which rejects MySQL or MariaDB statements with the server's own errors."""

import re
from typing import ClassVar, Final

from raftchaos.proxy.catalog.mysql_error import ERROR_NUMBERS, MySqlErrorParameters
from raftchaos.proxy.faults.base.sql import StatementFault
from raftchaos.proxy.protocols.mysql.codec import error_payload, read_only_error
from raftchaos.proxy.protocols.mysql.filter import MySqlRequest
from raftchaos.proxy.protocols.sql_statements import split_statements

_ERRORS: Final = {
    "deadlock": ("40001", "Deadlock found when trying to get lock; try restarting transaction"),
    "lock_wait_timeout": ("HY000", "Lock wait timeout exceeded; try restarting transaction"),
    "interrupted": ("70100", "Query execution was interrupted"),
    "disk_full": ("HY000", "Disk full; waiting for someone to free some space..."),
    "too_many_connections": ("08004", "Too many connections"),
}
"""The SQLSTATE and message of each error whose text does not name the product."""
_SHOW_READ_ONLY: Final = re.compile(
    r"\s*show\s+(?:global\s+)?variables\s+like\s+'((super_)?read_only)'[\s;]*", re.IGNORECASE
)
_SELECT_READ_ONLY: Final = re.compile(r"\s*select\s+(@@(?:global\.)?(super_)?read_only)[\s;]*", re.IGNORECASE)
_REFUSED_BY_REPLICA: Final = re.compile(
    r"start transaction\b.*\bread write|lock tables?\b.* write\b|(?:analyze|optimize) tables?\b"
)
"""The statements that a replica refuses although they succeed after `SET TRANSACTION READ ONLY`."""


class MySqlError(StatementFault):
    """Rejects statements or logins."""

    type: ClassVar[str] = "mysql_error"
    protocol: ClassVar[str] = "mysql"

    def __init__(self, parameters: MySqlErrorParameters, seed: int) -> None:
        super().__init__(parameters, seed, is_read_only=parameters.error == "read_only")
        self._error = parameters.error
        self.refuses_logins = parameters.error == "too_many_connections"

    def error_reply(self, request: MySqlRequest) -> bytes | None:
        is_login = not request.statement
        if is_login != self.refuses_logins or not (is_login or self._refuses(request.statement)):
            return None
        if self._error == "read_only":
            return read_only_error(is_mariadb=request.is_mariadb)
        return error_payload(ERROR_NUMBERS[self._error], *_ERRORS[self._error])

    def _refuses(self, query: str) -> bool:
        if self.imitates_replica:
            statements = split_statements(query.encode(), mysql=True)
            if any(_REFUSED_BY_REPLICA.match(statement.text) for statement in statements):
                return True
        return self.command_to_refuse(query) is not None

    def override_state_query(self, request: MySqlRequest) -> bytes | None:
        """If `request` queries `read_only` or `super_read_only`, return a query that reports it as enabled.

        Return None for other requests, or if the fault does not imitate a read-only replica.
        """
        match = _SHOW_READ_ONLY.fullmatch(request.statement) or _SELECT_READ_ONLY.fullmatch(request.statement)
        if not self.imitates_replica or match is None or (match[2] and request.is_mariadb):
            return None
        if match.re is _SHOW_READ_ONLY:
            return f"SELECT '{match[1].lower()}' AS Variable_name, 'ON' AS Value".encode()
        return f"SELECT 1 AS `{match[1]}`".encode()

    def counter_name(self, request: MySqlRequest) -> str:
        return "statements" if request.statement else "connections"
