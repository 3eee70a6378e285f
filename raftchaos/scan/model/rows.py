"""The changes that a scan has read from the rows of a database.

These records end up in histories, recordings and findings, so they have digests in place of values. The exceptions are
flags, short states such as `accepted`, and the amount by which a number has changed.
"""

from enum import StrEnum
from typing import Final

from raftchaos.common.records.record import Finite, Record, Text
from raftchaos.proxy.results.calls import WriteOperation

MAX_ROWS: Final = 10_000
"""The number of rows up to which a table is read whole."""
NEWEST_ROWS: Final = 1_000
"""The number of rows that are read of a larger table, in addition to those that it gets during the scan."""

TableKey = tuple[str, str]
"""The name of a dependency, and that of one of its tables."""


class CellKind(StrEnum):
    """The kind of value that a column has in one row."""

    EMPTY = "empty"
    """NULL, or a text without any character."""
    NUMBER = "number"
    """A quantity, whose changes add up."""
    REFERENCE = "reference"
    """A primary or a foreign key. It is no quantity, since a rollback leaves a gap in its sequence."""
    TIME = "time"
    """A date, a time or a duration. All have the same digest, because it only matters that one is set."""
    FLAG = "flag"
    STATE = "state"
    """A short word in a column of states."""
    DOCUMENT = "document"
    """An array or an object, such as JSON."""
    OTHER = "other"

    @property
    def may_build_on_old_value(self) -> bool:
        """Whether services derive such a value from the one before, so that a race can lose an update."""
        return self in (CellKind.NUMBER, CellKind.DOCUMENT)


class Cell(Record, frozen=True, omit_defaults=True):
    """The value of a column in one row."""

    kind: CellKind
    digest: Text = ""
    """A hash whose key exists only during one scan. It is "" for an empty value and for a time."""
    text: Text = ""
    """The value of a flag or a state, and "" for any other kind."""


class CellChange(Record, frozen=True, omit_defaults=True):
    """The values of a column before and after a change of its row."""

    column: Text
    before: Cell | None
    """The old value, or None in a new row."""
    after: Cell
    is_changed: bool = True
    """Whether the value differs. The cells do not show that for two times."""
    difference: Finite | None = None
    """The new number less the old one, if both are quantities and the column may be shown."""


class ChangedRow(Record, frozen=True, omit_defaults=True):
    """A row that was inserted, updated or deleted between two readings."""

    dependency: Text
    table: Text
    """The name in lower case. It has a schema only if statements need one to reach the table."""
    operation: WriteOperation
    cells: tuple[CellChange, ...] = ()
    """All columns of a new row. An updated row has its flags, its states and those that differ."""


class TableLimit(StrEnum):
    """The reason why a table was not read whole."""

    NEWEST_ROWS = "newest_rows"
    """The table is large, so only its newest rows were read. All other limits leave it unread."""
    TOO_LARGE = "too_large"
    """The table is large, and has no key that tells its newest rows."""
    LOCKED = "locked"
    ROW_SECURITY = "row_security"
    """Row-level security hides some of its rows from the user."""
    FORBIDDEN = "forbidden"
    """PostgreSQL does not let the user read it. By default, that also holds for the routines that the user calls."""
    UNREADABLE = "unreadable"
    """The server has answered with another error, or the table has been altered between two readings."""
    VIRTUAL = "virtual"
    """The table is a virtual table of SQLite, such as a full-text index, whose module the scan may lack."""
    SHARED = "shared"
    """The table was read, but background work has written it too, so its changes cannot be attributed to requests."""


class LimitedTable(Record, frozen=True):
    """A table that was not read whole."""

    dependency: Text
    table: Text
    limit: TableLimit


class RowChanges(Record, frozen=True, omit_defaults=True):
    """All differences between two readings. The default stands for rows that were not read."""

    tables: tuple[tuple[Text, Text], ...] = ()
    """The `TableKey` of each table that both readings have, even if only with its newest rows."""
    rows: tuple[ChangedRow, ...] = ()
    limited_tables: tuple[LimitedTable, ...] = ()


class UnreadReason(StrEnum):
    """The reason why the rows of a database were not read, or no longer."""

    TURNED_OFF = "turned_off"
    UNSUPPORTED = "unsupported"
    """The scan has no reader for this kind of database."""
    NOT_NEEDED = "not_needed"
    """No trial has asked for the rows."""
    UNKNOWN_LOGIN = "unknown_login"
    """The proxy has seen no login that names a user and a database."""
    NO_DRIVER = "no_driver"
    NO_PASSWORD = "no_password"
    LOGIN_REFUSED = "login_refused"
    UNREACHABLE = "unreachable"
    FEW_CONNECTIONS = "few_connections"
    """The server allows so few further connections that the service may need the scan's."""
    REPLICA = "replica"
    """The server only repeats the changes of another one, at a later time."""
    FAILED = "failed"
    """The connection was lost too often, or the server has answered with errors."""


class DatabaseAccess(Record, frozen=True, omit_defaults=True):
    """Whether a scan has read the rows of a dependency."""

    dependency: Text
    unread_reason: UnreadReason | None = None
    """Why some or all of its databases were not read until the end, or None if all were."""
    limited_tables: tuple[LimitedTable, ...] = ()
    """The tables that any reading has not read whole."""
