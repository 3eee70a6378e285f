"""Say which databases a scan reads, and which rows it has not read."""

from collections.abc import Sequence
from typing import Final

from raftchaos.common.text import format_names
from raftchaos.proxy.results.calls import DatabaseLogin
from raftchaos.scan.model.rows import NEWEST_ROWS, DatabaseAccess, TableLimit, UnreadReason
from raftchaos.scan.model.settings import password_variable
from raftchaos.scan.wording.sentences import paragraph

_CAUSES: Final = {
    UnreadReason.TURNED_OFF: "of --no-rows",
    UnreadReason.UNSUPPORTED: "the scan cannot read this kind of database",
    UnreadReason.UNKNOWN_LOGIN: "the proxy has seen no login that names a database",
    UnreadReason.NO_DRIVER: "the driver is missing",
    UnreadReason.NO_PASSWORD: "the scan has no password",
    UnreadReason.LOGIN_REFUSED: "the server has refused the scan's login",
    UnreadReason.UNREACHABLE: "the scan cannot reach the server without the proxy",
    UnreadReason.FEW_CONNECTIONS: "the server has too few connections to spare",
    UnreadReason.REPLICA: "it is a read-only replica",
    UnreadReason.FAILED: "several readings in a row have failed",
}
_LIMIT_SENTENCES: Final = {
    TableLimit.NEWEST_ROWS: f"Read only the newest {NEWEST_ROWS:,} rows of {{}}.",
    TableLimit.TOO_LARGE: "Too large to read: {}.",
    TableLimit.LOCKED: "Locked during some readings: {}.",
    TableLimit.ROW_SECURITY: "Not read because of row-level security: {}.",
    TableLimit.FORBIDDEN: "Not readable for the service's user: {}.",
    TableLimit.VIRTUAL: "Virtual tables are not read: {}.",
    TableLimit.UNREADABLE: "Could not be read: {}.",
}


def describe_access(
    dependency: str,
    login: DatabaseLogin | None,
    reason: UnreadReason | None,
    server_message: str | None,
    address: str | None,
) -> str:
    """Return the notice that the scan reads the rows of a database or, with a reason, that it does not."""
    source = "SQLite" if login is None else f'database "{login.database}", user "{login.user}"'
    subject = f"the rows of {dependency} ({source})"
    if reason is None:
        return f"Reading {subject}. To turn that off, pass --no-rows."
    detail = "" if server_message is None or reason is UnreadReason.NO_PASSWORD else f": {server_message.rstrip('.')}"
    problem = f"note: {subject} are not read, because {_CAUSES[reason]}{detail}."
    return paragraph(problem, "Only its statements are judged.", _advise(reason, address))


def _advise(reason: UnreadReason, address: str | None = None) -> str:
    """Return a sentence that says how to let the scan read some databases, or an empty string."""
    if reason in (UnreadReason.NO_PASSWORD, UnreadReason.LOGIN_REFUSED):
        general = f"the server's variable, such as {password_variable('localhost:5432')} for localhost:5432,"
        variable = general if address is None else password_variable(address)
        return f"Set {variable} to the password of the service's database user."
    return "Raise its limit on connections." if reason is UnreadReason.FEW_CONNECTIONS else ""


def summarize_databases(databases: Sequence[DatabaseAccess]) -> str:
    """Return sentences that name the databases and the tables that were not read whole, or an empty string."""
    sentences = []
    for reason, cause in _CAUSES.items():
        if names := [database.dependency for database in databases if database.unread_reason is reason]:
            sentences += [f"The rows of {format_names(names)} were not read, because {cause}.", _advise(reason)]
    tables = [table for database in databases for table in database.limited_tables]
    for limit, sentence in _LIMIT_SENTENCES.items():
        if names := list(dict.fromkeys(table.table for table in tables if table.limit is limit)):
            sentences.append(sentence.format(format_names(names)))
    return paragraph(*dict.fromkeys(sentences))
