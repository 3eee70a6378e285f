"""Describes an SQL query as a call, such as `UPDATE orders`.

A query is one call, even if it has several statements, because a fault cannot come between them. The keywords give the
call's name, so that it selects the same call with and without a scan. For a scan, `sql_parser` adds what the call does.

A call lists the changes of all of its statements, but shows only one boundary of a transaction. So the fate of a
transaction is unknown if a query has a savepoint or a rollback among other statements, or writes in the next
transaction, or fails after a commit, as under MySQL's autocommit.
"""

import functools
import re
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from raftchaos.measurements.operations import OTHER_OPERATIONS
from raftchaos.proxy.calls.call import CallDescription
from raftchaos.proxy.calls.writes import MAX_ASSIGNMENTS, Value, Write
from raftchaos.proxy.protocols.sql_statements import MAX_CACHED_SQL_BYTES, OutlinedStatement, outline_statements
from raftchaos.proxy.results.calls import CallKind, CallProtocol
from raftchaos.proxy.toxics.call_tracker import CallTracker
lazy from raftchaos.proxy.protocols.sql_parser.queries import QueryFacts, StatementFacts, read_query

MAX_QUERY_BYTES: Final = 256 * 1024
"""How much of a message is read while a fault needs calls. It bounds the memory of a connection and the time taken."""
MAX_PREPARED_BYTES: Final = 4 * 1024 * 1024
"""Once the prepared statements of a connection have this size, only the start of each further one is kept."""
_CACHED_QUERIES: Final = 512
"""A scan sends the same requests many times, so most queries recur even with their values."""
_CACHED_STRUCTURES: Final = 256
_MAX_SHOWN_BYTES: Final = 4096
_MAX_CHANGE_ITEMS: Final = 4 * MAX_ASSIGNMENTS
"""The number of changes and assignments that are listed for one query. It bounds the size of a trace."""
_WRITING_KINDS: Final = (CallKind.WRITE, CallKind.UNKNOWN)
_ENDING_KINDS: Final = (CallKind.COMMIT, CallKind.ROLLBACK)
_CHAIN: Final = re.compile(rb"\band\s+chain\b", re.IGNORECASE)
"""The clause by which COMMIT and ROLLBACK begin the next transaction."""
_ROLLBACK_VERBS: Final = ("rollback", "abort")
_KINDS_BY_RANK: Final = (*_WRITING_KINDS, CallKind.READ, *_ENDING_KINDS, CallKind.BEGIN, CallKind.CONTROL)
"""A query gets the name and the kind of the statement that comes first in this order."""


class Query(NamedTuple):
    """The SQL that a message executes."""

    protocol: CallProtocol
    sql: bytes
    is_complete: bool
    """Whether `sql` is the whole text. It is empty for a prepared statement that the proxy has not seen."""
    read_parameters: Callable[[int], Sequence[Value]] | None = None
    """For a prepared statement, a function that takes the number of parameters and returns those that it can read."""


class _Keywords(NamedTuple):
    """An `OutlinedStatement` without its text."""

    verb: str
    table: str
    kind: CallKind


class _Structure(NamedTuple):
    """The part of an analysis that does not depend on values, so that queries with new IDs can share it."""

    name: str
    kind: CallKind
    is_within_transaction: bool
    commits: bool
    first_commit: int | None
    calls_procedure: bool
    has_unknown_fate: bool


class _Analysis(NamedTuple):
    """All that a query shows before its reply. Calls of the same query share it, so no part of it may be changed."""

    description: CallDescription
    leaves_transaction_open: bool
    first_commit: int | None
    facts: "QueryFacts | None"
    """The results of the parser, which runs only for a scan."""
    statements: "Sequence[StatementFacts]"
    """The statements to which the results in the reply belong, or none if that is unknown."""
    writes: tuple[Write, ...]
    has_unknown_fate: bool


class SqlCall:
    """The call of one query. It assigns the counts in the reply to the query's statements."""

    __slots__ = ("_counts", "_first_commit", "_statements", "call", "leaves_transaction_open")

    def __init__(self, calls: CallTracker, query: Query, content: bytes, now: float, *, in_transaction: bool) -> None:
        """Begin the call.

        Args:
            content: The first part of the request, as for `CallTracker.begin`.
            in_transaction: Whether a transaction is open before the query.
        """
        is_cached = calls.is_recorded and query.read_parameters is None and len(query.sql) <= MAX_CACHED_SQL_BYTES
        analyze = _analyze_with_cache if is_cached else _analyze
        analysis = analyze(query, in_transaction=in_transaction, is_recorded=calls.is_recorded)
        self._statements = analysis.statements
        self._counts: list[int | None] = []
        self._first_commit = analysis.first_commit
        self.leaves_transaction_open = analysis.leaves_transaction_open
        """Whether a transaction is open after the query, if it succeeds."""
        self.call = calls.begin(analysis.description, now, content)
        if self.call is not None and analysis.facts is not None:
            self.call.access = analysis.facts.access
            self.call.takes_lock = analysis.facts.takes_lock
            self.call.has_unknown_fate = analysis.has_unknown_fate
            if analysis.writes:
                self.call.write = analysis.writes[0]
                self.call.further_writes = analysis.writes[1:]

    def on_error(self) -> None:
        """Handle that a statement has failed, after which the server skips the rest. Earlier ones may be permanent."""
        if self.call is not None and self._first_commit is not None:
            self.call.has_unknown_fate |= not self._statements or len(self._counts) > self._first_commit

    def on_result(self, count: int | None, *, has_rows: bool = False) -> None:
        """Handle the end of the reply to the next statement.

        Args:
            count: The number of rows that the server says were affected, if any.
            has_rows: Whether the server has sent rows in place of a count.
        """
        if self.call is None or len(self._counts) == len(self._statements):
            return
        statement = self._statements[len(self._counts)]
        if count is not None:
            self._counts.append(statement.row_count.rows_changed(count))
        else:
            self._counts.append(statement.write.item_count if has_rows and statement.write else None)
        if len(self._counts) < len(self._statements) or self.call.description.kind not in _WRITING_KINDS:
            return
        counts = [
            rows for rows, each in zip(self._counts, self._statements, strict=True) if each.kind in _WRITING_KINDS
        ]
        self.call.rows_changed = None if None in counts or not counts else sum(filter(None, counts))
        if self.call.write is not None and self.call.further_writes:
            changes = zip((self.call.write, *self.call.further_writes), counts, strict=True)
            self.call.write, *further = (write._replace(rows_changed=rows) for write, rows in changes)
            self.call.further_writes = tuple(further)


def _analyze(query: Query, *, in_transaction: bool, is_recorded: bool) -> _Analysis:
    mysql = query.protocol is CallProtocol.MYSQL
    outlines = outline_statements(query.sql, mysql=mysql, is_complete=query.is_complete)
    facts = None
    if is_recorded:
        facts = read_query(outlines, mysql=mysql, read_parameters=query.read_parameters)
    statements = facts.statements if facts else ()
    leaves_transaction_open = _leaves_transaction_open(outlines, in_transaction=in_transaction)
    structure = _structure_of(
        tuple(_Keywords(outline.verb, outline.table, outline.kind) for outline in outlines),
        tuple(statement.kind for statement in statements or outlines),
        mysql=mysql,
        in_transaction=in_transaction,
        leaves_transaction_open=leaves_transaction_open,
    )
    sql = query.sql
    description = CallDescription(
        protocol=query.protocol,
        name=structure.name,
        kind=structure.kind,
        is_idempotent=_is_idempotent(structure.kind, facts),
        in_transaction=structure.is_within_transaction,
        commits=structure.commits,
        sql=facts.summary if facts and facts.summary and len(sql) > _MAX_SHOWN_BYTES else sql[:_MAX_SHOWN_BYTES],
    )
    return _Analysis(
        description=description,
        leaves_transaction_open=leaves_transaction_open,
        first_commit=structure.first_commit,
        facts=facts,
        statements=() if structure.calls_procedure else statements,  # A procedure may send any number of results.
        writes=_listed_writes(statements) if structure.kind is CallKind.WRITE else (),
        has_unknown_fate=structure.has_unknown_fate,
    )


_analyze_with_cache: Final = functools.lru_cache(_CACHED_QUERIES)(_analyze)


@functools.lru_cache(_CACHED_STRUCTURES)
def _structure_of(
    outlines: tuple[_Keywords, ...],
    kinds: tuple[CallKind, ...],
    *,
    mysql: bool,
    in_transaction: bool,
    leaves_transaction_open: bool,
) -> _Structure:
    kind = _kind_of(kinds, outlines, leaves_transaction_open=leaves_transaction_open)
    has_data = kind in (*_WRITING_KINDS, CallKind.READ)
    commits = has_data and in_transaction and CallKind.COMMIT in kinds
    if has_data:
        is_within_transaction = commits or leaves_transaction_open
    else:
        is_within_transaction = in_transaction and kind is not CallKind.BEGIN
    hides_boundary = _hides_boundary(kinds, outlines, leaves_transaction_open=leaves_transaction_open)
    return _Structure(
        name=_name_of(outlines),
        kind=kind,
        is_within_transaction=is_within_transaction,
        commits=commits,
        first_commit=_first_commit(kinds, commits_each_write=mysql and not in_transaction),
        calls_procedure=mysql and any(outline.verb == "call" for outline in outlines),
        has_unknown_fate=hides_boundary and kind is not CallKind.ROLLBACK,
    )


def _leaves_transaction_open(outlines: Sequence[OutlinedStatement], *, in_transaction: bool) -> bool:
    for outline in reversed(outlines):
        if outline.kind is CallKind.BEGIN:
            return True
        if outline.kind in _ENDING_KINDS:
            return _CHAIN.search(outline.sql) is not None
    return in_transaction


def _listed_writes(statements: Sequence[StatementFacts]) -> tuple[Write, ...]:
    """Return the writes of a query, or none if one of them is unknown or they are too large for the trace."""
    writes = []
    for statement in statements:
        if statement.kind not in _WRITING_KINDS:
            continue
        if statement.write is None:
            return ()
        writes.append(statement.write)
    item_count = sum(1 + len(write.assignments) for write in writes)
    return tuple(writes) if item_count <= _MAX_CHANGE_ITEMS else ()


def _name_of(statements: Sequence[_Keywords]) -> str:
    main = min(statements, key=lambda statement: _KINDS_BY_RANK.index(statement.kind))
    return main.verb if main.verb == OTHER_OPERATIONS else f"{main.verb.upper()} {main.table}".rstrip()


def _kind_of(kinds: Sequence[CallKind], outlines: Sequence[_Keywords], *, leaves_transaction_open: bool) -> CallKind:
    """Return the kind of a query. It is unknown if only some of its writes are committed or rolled back."""
    write_positions = [position for position, kind in enumerate(kinds) if kind in _WRITING_KINDS]
    endings = [position for position, kind in enumerate(kinds) if kind in _ENDING_KINDS]
    has_final_rollback = [kinds[position] for position in endings] == [CallKind.ROLLBACK]
    if has_final_rollback and max(write_positions, default=-1) < endings[0]:
        return CallKind.ROLLBACK
    is_partly_open = _is_partly_open(kinds, leaves_transaction_open=leaves_transaction_open)
    if is_partly_open or (write_positions and any(each.verb in _ROLLBACK_VERBS for each in outlines)):
        return CallKind.UNKNOWN
    return min(kinds, key=_KINDS_BY_RANK.index)


def _is_partly_open(kinds: Sequence[CallKind], *, leaves_transaction_open: bool) -> bool:
    """Return whether a query ends a transaction, and then writes in another one that it leaves open."""
    steps = [kind for kind in kinds if kind in (*_WRITING_KINDS, *_ENDING_KINDS)]
    has_ending = any(kind in _ENDING_KINDS for kind in steps)
    return leaves_transaction_open and has_ending and steps[-1] in _WRITING_KINDS


def _hides_boundary(kinds: Sequence[CallKind], outlines: Sequence[_Keywords], *, leaves_transaction_open: bool) -> bool:
    """Return whether a query has a rollback, a savepoint or a commit that its single call cannot show."""
    verbs = {each.verb for each in outlines}
    has_savepoint = leaves_transaction_open and not verbs.isdisjoint(("savepoint", "release"))
    if len(outlines) > 1 and (has_savepoint or not verbs.isdisjoint(_ROLLBACK_VERBS)):
        return True
    return _is_partly_open(kinds, leaves_transaction_open=leaves_transaction_open)


def _first_commit(kinds: Sequence[CallKind], *, commits_each_write: bool) -> int | None:
    """Return the position of the first statement that makes writes permanent, unless it is the last of the query."""
    for position, kind in enumerate(kinds[:-1]):
        commits_each_write = commits_each_write and kind is not CallKind.BEGIN
        if kind is CallKind.COMMIT or (commits_each_write and kind in _WRITING_KINDS):
            return position
    return None


def _is_idempotent(kind: CallKind, facts: QueryFacts | None) -> bool | None:
    if kind is CallKind.WRITE:
        return None if facts is None else facts.is_idempotent
    return None if kind is CallKind.UNKNOWN else kind is not CallKind.COMMIT
