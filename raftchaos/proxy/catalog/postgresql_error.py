"""The `postgresql_error` fault: a proxy rejects PostgreSQL statements or sessions with the server's own errors."""

from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal

from raftchaos.common.schema.base import Shorthand
from raftchaos.proxy.spec.fault_parameters import ProxyFaultType
from raftchaos.proxy.spec.sql_parameters import StatementFaultParameters

SQLSTATE_CODES: Final = {
    "read_only_sql_transaction": "25006",
    "serialization_failure": "40001",
    "deadlock_detected": "40P01",
    "lock_not_available": "55P03",
    "query_canceled": "57014",
    "disk_full": "53100",
    "admin_shutdown": "57P01",
    "cannot_connect_now": "57P03",
    "too_many_connections": "53300",
}
_NAMES_BY_CODE: Final = {code: name for name, code in SQLSTATE_CODES.items()}


def _to_error_name(name_or_code: object) -> object:
    """Replace a known SQLSTATE with its name. Raise `ValueError` for class 08, the connection exceptions."""
    if str(name_or_code).startswith("08"):
        raise ValueError(
            "an error that a server sends; clients generate this one when a connection breaks: use reset_peer"
        )
    return _NAMES_BY_CODE.get(str(name_or_code).upper(), name_or_code)


PostgreSqlErrorName = Literal[
    "read_only_sql_transaction",
    "serialization_failure",
    "deadlock_detected",
    "lock_not_available",
    "query_canceled",
    "disk_full",
    "admin_shutdown",
    "cannot_connect_now",
    "too_many_connections",
]
"""The names that PostgreSQL gives to these error codes (appendix A of its documentation)."""


class PostgreSqlErrorParameters(StatementFaultParameters):
    """Makes PostgreSQL reject statements. Transactions and pipelines fail as they do with any other error.

    If the error is `read_only_sql_transaction`, transactions are read-only, so functions and procedures that write fail
    too. Queries for `in_hot_standby`, `transaction_read_only` and `pg_is_in_recovery()` report that the server is a
    replica.

    The proxy cannot read TLS connections unless it terminates TLS (`proxy add --tls`). Unreadable connections pass
    unchanged, and make the experiment's verdict inconclusive.
    """

    error: Annotated[
        PostgreSqlErrorName,
        Shorthand(_to_error_name),
        "The error, by name or by SQLSTATE code, such as 25006 or 57P01. read_only_sql_transaction (the default): a "
        "replica refuses to write; serialization_failure, deadlock_detected, lock_not_available, query_canceled, "
        "disk_full: the statement fails; admin_shutdown: the server ends all sessions, including idle ones; "
        "cannot_connect_now, too_many_connections: the server refuses new sessions. Unless `match` selects other "
        "statements, only writes fail.",
    ] = "read_only_sql_transaction"

    @classmethod
    def ends_connections(cls, parameters: Mapping[str, Any]) -> bool:
        """Return whether the error is that of a server that shuts down, which ends the sessions."""
        return parameters.get("error") == "admin_shutdown"


FAULT = ProxyFaultType(
    type="postgresql_error",
    parameters=PostgreSqlErrorParameters,
    protocol="tcp",
    summary="PostgreSQL refuses statements or sessions with its native errors, as in a failover",
    symptom="wrong",
    activity_phrase="while its statements were refused",
    example={"error": "read_only_sql_transaction"},
    affects_calls_unevenly=False,
    call_delay=None,
    may_be_http=False,
    sql_protocol="postgresql",
)
