"""The calls that a service makes to its dependencies, as the proxies record them during a scan.

A call's name contains no values, and selects the call in the parameter `call` of any proxy fault. The *trace* is the
sequence of all calls. It contains no payloads and no secrets.
"""

from enum import StrEnum
from typing import Final

from raftchaos.common.records.record import Count, Finite, Record, Text, Texts

CONNECT_CALL: Final = "connect"
"""The name of the call that stands for a new connection. A fault selects it only by this name, never by a pattern."""
LOGIN_CALL: Final = "login"
"""The name of the call that opens a PostgreSQL, MySQL or AMQP session, and of each such step in SMTP."""
TLS_HANDSHAKE_CALL: Final = "handshake"
"""The name of the call that sets up TLS which the proxy does not terminate."""
OPAQUE_CALL: Final = "exchange"
"""The name of every call in a protocol that the proxy does not parse."""
AMQP_PUBLISH_CALL: Final = "basic.publish"
"""The name of the call that publishes an AMQP message. Its reply is the confirm, if the channel uses confirms."""
AMQP_DELIVER_CALL: Final = "basic.deliver"
"""The name of the call that delivers an AMQP message to a consumer. The delivery is the reply; there is no request."""
SMTP_MESSAGE_CALL: Final = "MAIL"
"""The name of the call that delivers a mail. It lasts from the command MAIL until the server accepts the message."""


class CallProtocol(StrEnum):
    """The protocol of a call."""

    HTTP = "http"
    """HTTP/1.1, the only protocol on which faults such as `http_error` act."""
    HTTP2 = "http2"
    GRPC = "grpc"
    AMQP = "amqp"
    """AMQP 0-9-1, the protocol of RabbitMQ."""
    REDIS = "redis"
    POSTGRESQL = "postgresql"
    MYSQL = "mysql"
    MONGODB = "mongodb"
    KAFKA = "kafka"
    SMTP = "smtp"
    SQLITE = "sqlite"
    """The changes that a transaction has made to a SQLite database. A scan derives these calls without any proxy."""
    TLS = "tls"
    """Any protocol within TLS that the proxy does not terminate."""
    TCP = "tcp"
    """Any other protocol. A new connection also has this value, because it has not sent anything yet."""


class CallKind(StrEnum):
    """The purpose of a call, as far as its protocol reveals it."""

    CONNECT = "connect"
    """A new connection."""
    HANDSHAKE = "handshake"
    """A login, or another step in setting up a session."""
    READ = "read"
    WRITE = "write"
    BEGIN = "begin"
    COMMIT = "commit"
    ROLLBACK = "rollback"
    CONTROL = "control"
    """A call that neither reads nor writes data, such as PING or SQL's SET."""
    BLOCKING = "blocking"
    """A call that is meant to wait, such as BLPOP."""
    UNKNOWN = "unknown"


class CallOutcome(StrEnum):
    """The result of a call, as its client experienced it."""

    PENDING = "pending"
    """The client is still waiting. The reply may have arrived at the proxy, where a fault holds it."""
    ANSWERED = "answered"
    ERROR = "error"
    """The reply was an error, from the server or from a fault. For HTTP, this is any status from 400."""
    CLIENT_CLOSED = "clientClosed"
    """The client stopped waiting, and closed the connection or cancelled the call."""
    CONNECTION_LOST = "connectionLost"
    """The server or a fault ended the connection before the reply was delivered."""


class WriteOperation(StrEnum):
    """The way in which a write changes a database."""

    INSERT = "insert"
    """It adds `rows_changed` rows, documents, keys, members or list items, and overwrites none."""
    UPDATE = "update"
    UPSERT = "upsert"
    """It may add or overwrite, and its reply does not say which."""
    DELETE = "delete"


class ValueKind(StrEnum):
    """The kind of value that a write assigns."""

    NUMBER = "number"
    """A number that is not a current time, or a short label that ends in one, such as INV-0042."""
    DOCUMENT = "document"
    """An array or an object, such as JSON."""
    TIME = "time"
    """A date, a time, a duration, or a number that is close to the current Unix time in any common unit."""
    CONSTANT = "constant"
    """Any other value that the client has supplied, such as a text, a flag or null."""
    INCREMENT = "increment"
    """The server adds a positive amount or an item to the stored value, as in `n = n + 1`."""
    DECREMENT = "decrement"
    COMPUTED = "computed"
    """The server computes the value in another way, as with `now()`, DEFAULT or a subquery."""


class Assignment(Record, frozen=True, array_like=True, omit_defaults=True):
    """A value that a write gives to a column or a field. The value itself stays in the proxy."""

    column: Text
    kind: ValueKind
    digest: Text
    """A keyed hash of the value, or of the amount of an increment. It is "" for a computed value."""
    is_step_of_one: bool = False
    """Whether it is an increment by the number 1."""
    item_count: Count | None = None
    """The number of plain values in a document, if it is known. Unlike the digest, it does not depend on their IDs."""


class Change(Record, frozen=True, omit_defaults=True):
    """The content of a write to PostgreSQL, MySQL, MongoDB or Redis, as far as the proxy can read it."""

    operation: WriteOperation
    table: Text
    """The table or the collection. For Redis, it is the first word of the key, or `*` if that may be a value."""
    row_digest: Text = ""
    """A keyed hash of what selects the rows: the WHERE clause with its values, the filter, or the key.

    It is "" if that is unknown, and for new rows and documents.
    """
    assignments: tuple[Assignment, ...] = ()
    """The values that it sets. Of several new rows, only the first is listed."""
    ttl_seconds: Finite | None = None
    """The time after which Redis removes the key, if the command sets one."""
    rows_changed: Count | None = None
    """Its share of `Call.rows_changed`, if the call has several changes and the reply counts each."""
    returns_result: bool = False
    """Whether the reply contains what was written, as with RETURNING, findAndModify and INCR."""
    is_conditional: bool = False
    """Whether it is an insert that skips existing rows, as with ON CONFLICT DO NOTHING, IGNORE and NOT EXISTS."""

    @property
    def updated_columns(self) -> frozenset[str]:
        """The columns or fields that it sets in rows which may exist already."""
        is_insert = self.operation is WriteOperation.INSERT
        return frozenset(() if is_insert else (assignment.column for assignment in self.assignments))


class ConditionKind(StrEnum):
    """The way in which a condition tests a column."""

    EQUAL = "equal"
    """The column must have a value that the client has supplied. A list of values gives one condition for each."""
    ORDER = "order"
    """The column must be above or below a limit."""
    OTHER = "other"


class RowCondition(Record, frozen=True, array_like=True):
    """A test of one column or field in a WHERE clause or a filter."""

    table: Text
    """The table of the column, or "" if the statement does not show it."""
    column: Text
    kind: ConditionKind
    digest: Text
    """For `EQUAL`, a keyed hash of the value, which is that of an `Assignment` of the same value. Otherwise ""."""


class ConstraintKind(StrEnum):
    """The kind of constraint that has rejected a write."""

    UNIQUE = "unique"
    FOREIGN_KEY = "foreignKey"
    CHECK = "check"
    NOT_NULL = "notNull"
    EXCLUSION = "exclusion"


class ConstraintViolation(Record, frozen=True, omit_defaults=True):
    """The constraint that a database names in its error."""

    kind: ConstraintKind
    constraint: Text = ""
    """The name of the constraint or its index, or "" if the error has none."""


class Call(Record, frozen=True, kw_only=True, omit_defaults=True):
    """The state of one call. A call is reported again whenever it has changed, and the later report is the valid one.

    Times are in seconds of CLOCK_BOOTTIME.
    """

    id: Count
    """A number that is unique among all proxies of a peer. It increases in the order in which calls start."""
    proxy: Text
    connection: Count
    """A number that identifies the connection among all proxies of a peer."""
    protocol: CallProtocol
    name: Text
    """The name without any values, such as `GET`, `SELECT users` or `GET /users/*`."""
    kind: CallKind
    statement: Text = ""
    """The start of an SQL statement, with `?` in place of each literal."""
    started_at: Finite
    ended_at: Finite | None = None
    outcome: CallOutcome = CallOutcome.PENDING
    previous_name: Text = ""
    """The name of the previous call on the same connection, which `call.after` matches, or "" if it is unknown."""
    status: Count | None = None
    """The HTTP status that the client received, or its equivalent for gRPC."""
    digest: Text = ""
    """A keyed hash of the request's content, which is equal for a repetition. HTTP headers are not included.

    It covers only what the proxy has received, so it may differ for a request that a fault cut off before its end.
    """
    is_idempotent: bool | None = False
    """Whether the call shows that a repetition changes nothing, apart from the time at which it was made.

    For a write to a database, False needs evidence too: every repetition that changes a row adds to the effect. Without
    evidence for either, it is None. It is never True for a call of unknown kind.
    """
    idempotency_key_digest: Text = ""
    """A keyed hash of the request's idempotency key, or "" if it has none."""
    in_transaction: bool = False
    """Whether the call was made within a transaction. This is true for COMMIT, and false for BEGIN."""
    commits: bool = False
    """Whether the call also commits its transaction, as `INSERT ...; COMMIT` and the end of a pipeline do."""
    session: Text = ""
    """A keyed hash that identifies the call's MongoDB transaction across connections, or "" if it has none."""
    has_rolled_back: bool = False
    """Whether the call's error has undone and ended its whole transaction, as a deadlock does in MySQL."""
    has_unknown_fate: bool = False
    """Whether the call leaves open which writes of its transaction are permanent.

    Examples are `ROLLBACK; BEGIN; INSERT ...`, a query that fails after its COMMIT, and an Execute without its Sync.
    """
    rows_changed: Count | None = None
    """The number of rows, documents, keys or members that a write has changed, or None if its reply does not prove one.

    It is None for a WITH that writes, and for an SQL upsert that may have updated a row.
    """
    has_matched_rows: bool = False
    """Whether an update has found rows. MySQL and MongoDB do not count one as changed if it had the values already."""
    change: Change | None = None
    """What a write changes, or None if the proxy cannot tell, as for a script or a WITH that writes."""
    further_changes: tuple[Change, ...] = ()
    """What the other writes of a query with several statements change."""
    tables_read: Texts = ()
    """The tables or collections that the call reads, also in joins and subqueries, and in those of a write."""
    tables_written: Texts = ()
    """The tables or collections that the call writes, even if `change` is None."""
    conditions: tuple[RowCondition, ...] = ()
    """The first tests by which a read or a write selects its rows or documents."""
    violation: ConstraintViolation | None = None
    """The constraint that has rejected the call, if the server's error says so."""
    takes_lock: bool = False
    """Whether the call asks for a lock, as FOR UPDATE, LOCK TABLE and the functions for advisory locks do."""
    fails_if_locked: bool = False
    """Whether the SQLite transaction of a held call is known to give up at once if another has the write lock."""
    is_message: bool = False
    """Whether the call hands a message, a job or a mail to another program."""
    destinations: tuple[Text, ...] = ()
    """Keyed hashes of where a write goes, if it leaves the service; see `raftchaos.proxy.calls.destinations`."""
    has_request_data: bool = False
    """Whether the content has one of the values that the scan was looking for when the call began."""
    fault_ids: tuple[Text, ...] = ()
    """The IDs of the trial faults that have affected the call."""

    @property
    def changes(self) -> tuple[Change, ...]:
        """All that the call is known to change, in order."""
        return () if self.change is None else (self.change, *self.further_changes)

    @property
    def updated_columns(self) -> frozenset[str]:
        """The `updated_columns` of all of its changes."""
        return frozenset(column for change in self.changes for column in change.updated_columns)


class DatabaseLogin(Record, frozen=True, omit_defaults=True):
    """The names with which a client has logged in to PostgreSQL or MySQL."""

    user: Text
    database: Text | None = None
    """The database, or None if the login to MySQL has named none."""


class ProxyClient(Record, frozen=True, omit_defaults=True):
    """The protocol and the client library that the calls through one proxy have revealed."""

    proxy: Text
    protocol: CallProtocol
    library: Text = ""
    """The client library as it names itself, such as `redis-py 5.0.1` or `python-requests/2.32.3`, or "" if unknown."""
    logins: tuple[DatabaseLogin, ...] = ()
    """The first few distinct logins that a database has accepted."""


class RecordedCalls(Record, frozen=True):
    """The calls through one proxy that have started or changed since the previous report."""

    calls: tuple[Call, ...] = ()
    client: ProxyClient | None = None
    """The protocol and the client library, or None while there has been no call other than new connections."""
    dropped_calls: Count = 0
    """The number of reports that were lost because there were too many. If it is not 0, the trace is incomplete."""
