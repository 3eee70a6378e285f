"""The `postgresql_error` fault, which rejects PostgreSQL statements or sessions with the server's own errors."""

import re
from typing import ClassVar, Final, NamedTuple

from raftchaos.proxy.catalog.postgresql_error import SQLSTATE_CODES, PostgreSqlErrorParameters
from raftchaos.proxy.faults.base.sql import StatementFault
from raftchaos.proxy.protocols.postgres.codec import encode_error_response
from raftchaos.proxy.protocols.postgres.filter import PostgresRequest
from raftchaos.proxy.protocols.sql_statements import split_statements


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
_SHOW_HOT_STANDBY: Final = re.compile(r"\s*show\s+(in_hot_standby)[\s;]*", re.IGNORECASE)
_IS_IN_RECOVERY_CALL: Final = re.compile(r"\b(?:pg_catalog\.)?pg_is_in_recovery\(\)", re.IGNORECASE)
_REFUSED_DURING_RECOVERY: Final = re.compile(
    r"(listen|notify|vacuum|analy[sz]e|cluster|reindex|prepare transaction|(?:commit|rollback) prepared)\b"
    r"|select\b.*\bpg_(notify) ?\("
    r"|(copy) [^ (]++(?: ?\([^()]*+\))? from\b"
    r"|(lock)\b(?!.* in (?:access share|row share|row exclusive) mode)"
)
"""The statements that a standby refuses although a read-only transaction allows them."""
_COMMAND_NAMES: Final = {"lock": "LOCK TABLE", "analyse": "ANALYZE"}


class PostgreSqlError(StatementFault):
    """Rejects statements, terminates sessions or refuses logins, depending on the error."""

    type: ClassVar[str] = "postgresql_error"
    protocol: ClassVar[str] = "postgresql"

    def __init__(self, parameters: PostgreSqlErrorParameters, seed: int) -> None:
        super().__init__(parameters, seed, is_read_only=parameters.error == "read_only_sql_transaction")
        self._sqlstate = SQLSTATE_CODES[parameters.error]
        self._failure = _FAILURES[parameters.error]
        self.refuses_logins = self._failure.scope == "logins"

    def error_reply(self, request: PostgresRequest) -> bytes | None:
        code = self._sqlstate
        message, scope = self._failure
        if request.is_startup or request.is_idle:
            request_scope = "logins" if request.is_startup else "sessions"
            return encode_error_response("FATAL", code, message) if scope == request_scope else None
        if scope == "logins":
            return None
        if self.imitates_replica:
            return self._standby_error(request.statement)
        ends_session = scope == "sessions"
        command = self.command_to_refuse(request.statement, include_reads=ends_session)
        if not command:
            return None
        return encode_error_response("FATAL" if ends_session else "ERROR", code, message.format(command))

    def _standby_error(self, query: str) -> bytes | None:
        """Return the error for a query that a read-only transaction might not refuse, and otherwise None."""
        for statement in split_statements(query.encode()):
            if match := _REFUSED_DURING_RECOVERY.match(statement.text):
                word = next(filter(None, match.groups()))
                message = f"cannot execute {_COMMAND_NAMES.get(word, word.upper())} during recovery"
                return encode_error_response("ERROR", self._sqlstate, message)
        return None

    def override_state_query(self, request: PostgresRequest) -> bytes | None:
        """Return a replacement query that makes the server appear to be a replica, or None to change nothing.

        Only queries that ask whether the server is a replica are replaced. The protocol filter also calls this method
        for an idle session, which has no query. In that case, the result b"on" tells the filter to report
        `in_hot_standby = on` to the client.
        """
        if not self.imitates_replica:
            return None
        if request.is_idle:
            return b"on"
        if match := _SHOW_HOT_STANDBY.fullmatch(request.statement):
            return f"SELECT 'on'::text AS {match[1]}".encode()
        if "'" in request.statement or not request.statement.lstrip().lower().startswith("select"):
            return None  # Here `pg_is_in_recovery()` might be data, such as part of a string, and not a call.
        text, replacement_count = _IS_IN_RECOVERY_CALL.subn("(SELECT true AS pg_is_in_recovery)", request.statement)
        return text.encode() if replacement_count else None

    def counter_name(self, request: PostgresRequest) -> str:
        return "statements" if request.statement else "connections"
