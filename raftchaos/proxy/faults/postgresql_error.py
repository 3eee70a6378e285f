"""postgresql_error: PostgreSQL refuses statements or connections, in its own words."""

from __future__ import annotations

import re
from typing import ClassVar, Final, NamedTuple

from raftchaos.model.proxy_faults.postgresql_error import CODES, PostgreSqlErrorParameters
from raftchaos.proxy.pgwire import error
from raftchaos.proxy.postgresql import Asked
from raftchaos.proxy.statement_fault import StatementFault


class _Failure(NamedTuple):
    """An error of PostgreSQL 15."""

    words: str
    """{} is the command, such as UPDATE."""
    of: str = "statements"
    """What fails: `sessions` that are there, or `logins`."""


_FAILURES: Final = {
    "read_only_sql_transaction": _Failure("cannot execute {} in a read-only transaction"),
    "serialization_failure": _Failure("could not serialize access due to concurrent update"),
    "deadlock_detected": _Failure("deadlock detected"),
    "lock_not_available": _Failure("canceling statement due to lock timeout"),
    "query_canceled": _Failure("canceling statement due to statement timeout"),
    "disk_full": _Failure("could not extend file: No space left on device"),
    "admin_shutdown": _Failure("terminating connection due to administrator command", "sessions"),
    "cannot_connect_now": _Failure("the database system is starting up", "logins"),
    "too_many_connections": _Failure("sorry, too many clients already", "logins"),
}
_SHOWS: Final = re.compile(r"\s*show\s+(transaction_read_only|in_hot_standby)[\s;]*", re.IGNORECASE)
_RECOVERS: Final = re.compile(r"\b(?:pg_catalog\.)?pg_is_in_recovery\(\)", re.IGNORECASE)


class PostgreSqlError(StatementFault):
    """`error`."""

    type: ClassVar[str] = "postgresql_error"
    protocol: ClassVar[str] = "postgresql"

    def __init__(self, parameters: PostgreSqlErrorParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self._code, self._failure = CODES[parameters.error], _FAILURES[parameters.error]
        self._replica = parameters.error == "read_only_sql_transaction" and not self.chooses

    def answer(self, request: Asked) -> bytes | None:
        code, (words, of) = self._code, self._failure
        if request.begins or request.rests:
            return error("FATAL", code, words) if of == ("logins" if request.begins else "sessions") else None
        command = None if of == "logins" else self.command(request.statement, reads=of == "sessions")
        return error("FATAL" if of == "sessions" else "ERROR", code, words.format(command)) if command else None

    def amend(self, request: Asked) -> bytes | None:
        """The statement that the server gets instead; for none, whether it is a replica."""
        if not self._replica:
            return None
        if request.rests:
            return b"on"
        if found := _SHOWS.fullmatch(request.statement):
            return f"SELECT 'on'::text AS {found[1]}".encode()
        if "'" in request.statement or not request.statement.lstrip().lower().startswith("select"):
            return None  # the name may be data
        text, count = _RECOVERS.subn("(SELECT true AS pg_is_in_recovery)", request.statement)
        return text.encode() if count else None

    def kind(self, request: Asked) -> str:
        return "statements" if request.statement else "connections"
