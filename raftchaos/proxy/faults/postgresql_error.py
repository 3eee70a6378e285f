"""The `postgresql_error` fault, which rejects PostgreSQL statements or sessions with the server's own errors."""

from __future__ import annotations

import re
from typing import ClassVar, Final, NamedTuple

from raftchaos.model.faults.proxy.postgresql_error import SQLSTATE_CODES, PostgreSqlErrorParameters
from raftchaos.proxy.faults.base import StatementFault
from raftchaos.proxy.protocols.postgres.codec import encode_error_response
from raftchaos.proxy.protocols.postgres.filter import PostgresRequest


class _Failure(NamedTuple):
    """An error as PostgreSQL 15 reports it."""

    message: str
    """The error message, in which {} stands for the SQL command, such as UPDATE."""
    scope: str = "statements"
    """The target of the error: "statements", "sessions" (open connections) or "logins" (new connections)."""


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
_SHOW_READ_ONLY: Final = re.compile(r"\s*show\s+(transaction_read_only|in_hot_standby)[\s;]*", re.IGNORECASE)
_IS_IN_RECOVERY_CALL: Final = re.compile(r"\b(?:pg_catalog\.)?pg_is_in_recovery\(\)", re.IGNORECASE)


class PostgreSqlError(StatementFault):
    """Rejects statements, terminates sessions or refuses logins, depending on the error."""

    type: ClassVar[str] = "postgresql_error"
    protocol: ClassVar[str] = "postgresql"

    def __init__(self, parameters: PostgreSqlErrorParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        self._sqlstate = SQLSTATE_CODES[parameters.error]
        self._failure = _FAILURES[parameters.error]
        self.refuses_logins = self._failure.scope == "logins"
        # If the fault is limited to certain queries, the server keeps reporting its real role.
        self._imitates_replica = parameters.error == "read_only_sql_transaction" and not self.has_query_matcher

    def error_reply(self, request: PostgresRequest) -> bytes | None:
        code = self._sqlstate
        message, scope = self._failure
        if request.is_startup or request.is_idle:
            request_scope = "logins" if request.is_startup else "sessions"
            return encode_error_response("FATAL", code, message) if scope == request_scope else None
        if scope == "logins":
            return None
        ends_session = scope == "sessions"
        command = self.command_to_refuse(request.statement, include_reads=ends_session)
        if not command:
            return None
        return encode_error_response("FATAL" if ends_session else "ERROR", code, message.format(command))

    def override_state_query(self, request: PostgresRequest) -> bytes | None:
        """Return a replacement query that makes the server appear to be a replica, or None to change nothing.

        Only queries that ask whether the server is a replica are replaced. The protocol filter also calls this method
        for an idle session, which has no query. In that case, the result b"on" tells the filter to report
        `in_hot_standby = on` to the client.
        """
        if not self._imitates_replica:
            return None
        if request.is_idle:
            return b"on"
        if match := _SHOW_READ_ONLY.fullmatch(request.statement):
            return f"SELECT 'on'::text AS {match[1]}".encode()
        if "'" in request.statement or not request.statement.lstrip().lower().startswith("select"):
            return None  # Here `pg_is_in_recovery()` might be data, such as part of a string, and not a call.
        text, replacement_count = _IS_IN_RECOVERY_CALL.subn("(SELECT true AS pg_is_in_recovery)", request.statement)
        return text.encode() if replacement_count else None

    def counter_name(self, request: PostgresRequest) -> str:
        return "statements" if request.statement else "connections"
