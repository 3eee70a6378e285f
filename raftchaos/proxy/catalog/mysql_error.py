"""The `mysql_error` fault: a proxy rejects MySQL or MariaDB statements with the server's own errors."""

from typing import Annotated, Final, Literal, get_args

from raftchaos.common.schema.base import Shorthand
from raftchaos.proxy.spec.fault_parameters import ProxyFaultType
from raftchaos.proxy.spec.sql_parameters import StatementFaultParameters

MySqlErrorName = Literal[
    "read_only", "deadlock", "lock_wait_timeout", "interrupted", "disk_full", "too_many_connections"
]
ERROR_NUMBERS: Final = dict(zip(get_args(MySqlErrorName), (1290, 1213, 1205, 1317, 1021, 1040), strict=True))
_NAMES_BY_NUMBER: Final = {str(number): name for name, number in ERROR_NUMBERS.items()}
_CLIENT_SIDE_ERRORS: Final = {
    "2002": "connection_refused",
    "2003": "connection_refused",
    "2006": "reset_peer",
    "2013": "reset_peer",
}
"""The error numbers that clients generate when a connection fails, each mapped to the fault that provokes the error."""


def _to_error_name(name_or_number: object) -> object:
    """Replace a known error number with its name. Raise `ValueError` for an error that only clients generate."""
    if suggested_fault_type := _CLIENT_SIDE_ERRORS.get(str(name_or_number)):
        raise ValueError(
            f"an error that a server sends; clients generate this one themselves: use the fault {suggested_fault_type}"
        )
    return _NAMES_BY_NUMBER.get(str(name_or_number), name_or_number)


class MySqlErrorParameters(StatementFaultParameters):
    """Rejects statements with the given error, as a MySQL or MariaDB server would.

    With the error `read_only`, transactions are read-only, so functions and procedures that write fail too. Queries for
    the variables `read_only` and `super_read_only` report that the server is a replica.

    The proxy cannot read connections that use compression. Nor can it read TLS connections, unless it terminates TLS
    (`proxy add --tls`). Unreadable connections pass unchanged, and make the experiment's verdict inconclusive.
    """

    error: Annotated[
        MySqlErrorName,
        Shorthand(_to_error_name),
        "The error, by name or number. read_only (1290, the default): a replica refuses to write; deadlock (1213): "
        "the transaction is rolled back; lock_wait_timeout (1205), interrupted (1317), disk_full (1021): the "
        "statement fails; too_many_connections (1040): logins fail. Unless `match` selects other statements, only "
        "writes fail.",
    ] = "read_only"


FAULT = ProxyFaultType(
    type="mysql_error",
    parameters=MySqlErrorParameters,
    protocol="tcp",
    summary="MySQL or MariaDB refuses statements with its native errors, as in a failover",
    symptom="wrong",
    activity_phrase="while its statements were refused",
    example={"error": "read_only"},
    affects_calls_unevenly=False,
    call_delay=None,
    may_be_http=False,
    sql_protocol="mysql",
)
