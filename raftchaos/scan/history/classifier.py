"""Tells the tables and columns that hold data from logs, caches and other records. The first rule that applies decides:

1. The user's options.
2. Evidence. What reading requests write too is bookkeeping: a whole table if they set at least half of its columns, as
   with the state of a login, and otherwise only those columns, as with a count of views. A table that any request reads
   or updates holds data, unless reading requests write it, or both its name and its columns are those of a cache.
   A table from which a worker deletes or claims the rows that requests insert is a queue.
3. A guess from the name. This module has all words from which the checks guess what a write is for.
"""

import functools
import itertools
import re
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from raftchaos.proxy.results.calls import Call, CallKind, ValueKind, WriteOperation
from raftchaos.scan.history.sequences import (
    CounterKind,
    id_counters_of,
    kind_of_counter,
    numbers_in,
    updates_before_inserts,
)
from raftchaos.scan.model.names import has_verb, method_of, object_of
from raftchaos.scan.model.profiles import Background, CallKey, ColumnKey, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.roles import Basis, Classification, Role, TableOverrides

# Each group is named after a `Role`, and is sought in the words of a name. With `$`, only the last word counts:
# `order_events` are events, but `event_tickets` are not.
_TABLE_WORDS: Final = re.compile(
    r"\b(?P<bookkeeping>(object)?caches?|sessions?|(audit|change|event|access|activity|request)?logs?|logentry"
    r"|audits?|histor(y|ies)|activit(y|ies)|seen|visits|metrics?|stats|statistics|analytics|track|telemetry|traces)\b"
    r"|\b(?P<attempts>(web)?hook|historical|rate( ?limit|$)"
    r"|(attempts?|tries|retries|events?|requests?|inbox|locks?|trail|versions?|revisions?)$)"
    r"|\b(?P<queue>(jobs?|queue|outbox)$|(job|task|queue).*(run|result|record|execution|meta)s?$)"
    r"|(?P<history>(?<!ex)changes?$)"
)
_COLUMN_WORDS: Final = re.compile(
    r"(?P<bookkeeping>(updated|modified|\bchanged) ?(at|on|by( id)?|unix)?$|\b(etag|editor|updater)( id)?$"
    r"|^last ?(seen|login|sign ?in|used|act|access|visit|edit|modif))"
    r"|(?P<deadline>expir|until|deadline|\blease)"
    r"|(?P<attempts>(attempts?|retry|retries|\btries)( ?count)?$|(delivery|seen) ?count$|^times received$"
    r"|^(lock |row )?version$|^(v|rev|revision)$)"
    r"|(?P<failure>error|fail|\bretry|attempt|stale|pending|\bcheck(ed)?( at)?$)"
    r"|(?P<arbitrary_number>(\b(id|ms|ref)|seconds|duration|elapsed|latency|code|token|reference)$)"
)
_STATE_WORDS: Final = re.compile(r"\b(state|status|stage)\b")
_CACHE_WORDS: Final = re.compile(r"(caches?|sessions?)\b")
_OPAQUE_VALUE_WORDS: Final = re.compile(r"\b(data|value|val|payload|blob|bytes|sess|session|vars)$")
_QUERY_WORDS: Final = re.compile(
    r"\b(search|msearch|query|graphql|find|filter|list|lookup|get|mget|count|check|verify|validate|introspect|token"
    r"|login|auth|preview|render|embeddings)\b"
)
_MIN_HISTORY_WRITERS: Final = 4
"""Two or three requests may well share a table that matters, as deposits, withdrawals and transfers share a ledger."""


def words_of(name: str) -> list[str]:
    """Split a name such as `POST /v1/getUser` or `INSERT audit_log` into lowercase words."""
    return re.findall(r"[^\W\d_]+", re.sub(r"(?<=[a-z])(?=[A-Z])", " ", name).lower())


def is_query(name: str) -> bool:
    """Return whether the last segment of a path, as in `POST /products/_search`, suggests that nothing is stored."""
    return method_of(name) == "POST" and _QUERY_WORDS.search(" ".join(words_of(name.rpartition("/")[2]))) is not None


def names_state(column: str) -> bool:
    """Return whether the name of a column, such as `payment_status`, suggests that other data must fit its value."""
    return _STATE_WORDS.search(" ".join(words_of(column))) is not None


@functools.lru_cache(maxsize=4096)
def _guess(vocabulary: re.Pattern[str], name: str, request: str = "") -> Role:
    """Return the role that a name suggests. The request's own words do not count: `POST /sessions` stores a session."""
    purpose = {word.removesuffix("s") for word in words_of(request)}
    matches = vocabulary.finditer(" ".join(words_of(name)))
    roles = {match.lastgroup for match in matches if match[0].removesuffix("s") not in purpose}
    return next((role for role in Role if role in roles), Role.DATA)


def sets_deadline(write: Call) -> bool:
    """Return whether a write gives a value to a column such as `locked_until`, other than a constant such as NULL."""
    assignments = (each for change in write.changes for each in change.assignments)
    columns = (each.column for each in assignments if each.kind is not ValueKind.CONSTANT)
    return any(_guess(_COLUMN_WORDS, column) is Role.DEADLINE for column in columns)


def _is_cache_entry(write: Call) -> bool:
    """Return whether a table is named like sessions or a cache, and gets an expiry or a serialized value."""
    values = (each for change in write.changes for each in change.assignments)
    texts = (each.column for each in values if each.kind in (ValueKind.CONSTANT, ValueKind.DOCUMENT))
    has_entry = sets_deadline(write) or any(_OPAQUE_VALUE_WORDS.search(" ".join(words_of(each))) for each in texts)
    return has_entry and _CACHE_WORDS.search(" ".join(words_of(table_of(write)))) is not None


def table_of(call: Call) -> str:
    """Return the table of a call, or what stands for one: the first word of a Redis key, or a path."""
    return object_of(call.name) if call.change is None else call.change.table


def tables_written_by(call: Call) -> tuple[str, ...]:
    """Return the tables that a write changes. A query with several statements may have more than one."""
    return call.tables_written or (table_of(call),)


def tables_used_by(calls: Iterable[Call]) -> frozenset[str]:
    """Return the tables that some calls read or update. Redis gives no such evidence, since its reads show no keys."""
    tables: set[str] = set()
    for call in (call for call in calls if traits_of(call.protocol).is_database):
        tables.update(call.tables_read, (change.table for change in call.changes if change.updated_columns))
        if call.kind is CallKind.READ or has_verb(call.name, "UPDATE"):
            tables.add(table_of(call))
    return frozenset(tables)


def _tables_changed_by(calls: Iterable[Call], operation: WriteOperation) -> set[str]:
    changes = (change for call in calls if traits_of(call.protocol).is_database for change in call.changes)
    return {change.table for change in changes if change.operation is operation}


def _queues_of(profile: RequestProfile, profiles: Sequence[RequestProfile], background: Background) -> set[str]:
    """Return the tables in which a request inserts rows that a worker then deletes, or finds by itself and claims.

    A worker may also claim orders, so that counts only for a table which the other requests do not use.
    """
    inserted = _tables_changed_by(profile.calls_until_response, WriteOperation.INSERT)
    later = profile.last_calls[len(profile.calls_until_response) :]
    polls = [*background.calls, *([] if any(call.is_message for call in profile.calls_until_response) else later)]
    claimed = set(tables_used_by(call for call in polls if call.takes_lock))
    claimed |= tables_used_by(background.calls) & _tables_changed_by(later, WriteOperation.UPDATE)
    for calls in (other.calls_until_response for other in profiles if claimed & inserted):
        claimed -= tables_used_by(calls) - _tables_changed_by(calls, WriteOperation.INSERT)
    return inserted & (claimed | _tables_changed_by(later, WriteOperation.DELETE))


def _targets(write: Call, table: str) -> set[tuple[CallKey, str, str | None]]:
    """Return the keys by which writes are compared, each a tuple of the call's key, the table and a column.

    There is one with None as its column, and one for each assigned column whose name does not suggest an incidental
    role.
    """
    changes = (each for each in write.changes if each.table == table and traits_of(write.protocol).is_database)
    columns = (each.column for change in changes for each in change.assignments)
    content = (column for column in columns if not _guess(_COLUMN_WORDS, column).is_incidental)
    return {(call_key(write), table, column) for column in (None, *content)}


def _count_set_columns(calls: Iterable[Call]) -> Counter[str]:
    """Count, for each table of a database, the columns that some calls set, other than counters and metadata."""
    changes = (change for call in calls if traits_of(call.protocol).is_database for change in call.changes)
    assignments = ((change.table, each) for change in changes for each in change.assignments)
    columns = {(table, each.column) for table, each in assignments if each.kind is not ValueKind.INCREMENT}
    return Counter(table for table, column in columns if not _guess(_COLUMN_WORDS, column).is_incidental)


@dataclass(frozen=True)
class Classifier:
    """The evidence about the tables of a service, and the user's options."""

    overrides: TableOverrides
    data_tables: frozenset[str] = frozenset()
    writes_of_readers: frozenset[tuple[CallKey, str, str | None]] = frozenset()
    """The `_targets` of the writes that reading requests make."""
    tables_of_readers: frozenset[str] = frozenset()
    """The tables in which reading requests set at least half of the columns that any request sets."""
    shared_tables: frozenset[str] = frozenset()
    """The tables that many different requests write. Without any evidence, they are taken for a history of changes."""
    queues: frozenset[str] = frozenset()
    shown_tables: frozenset[str] = frozenset()
    """The tables that reading requests use."""
    id_counters: frozenset[ColumnKey] = frozenset()
    """The columns that hand out the IDs of new rows; see `raftchaos.scan.history.sequences`."""

    @classmethod
    def of(cls, profiles: Sequence[RequestProfile], background: Background, overrides: TableOverrides) -> Classifier:
        """Collect the evidence from the regular calls of all requests, which are the same in each shard and replay."""
        calls = [call for profile in profiles for call in profile.last_calls]
        request_calls = (call for profile in profiles for call in profile.calls_until_response)
        writes = [write.example for profile in profiles if not profile.writes for write in profile.effect]
        targets = (_targets(write, table) for write in writes for table in tables_written_by(write))
        of_readers = frozenset(itertools.chain.from_iterable(targets))
        all_columns = _count_set_columns(calls)
        # In Django and Rails, reading requests only read the sessions, so only their columns support their name.
        caches = set(map(table_of, filter(_is_cache_entry, calls)))
        # A worker reads and updates its own tables too, so that does not contradict their names.
        of_workers = tables_used_by(calls) - tables_used_by(request_calls)
        of_queues = {table for table in of_workers if _guess(_TABLE_WORDS, table) is Role.QUEUE}
        effects = {frozenset((write.key, table_of(write.example)) for write in each.effect) for each in profiles}
        writers = Counter(write for effect in effects for write in effect)
        return cls(
            overrides=overrides,
            data_tables=tables_used_by(calls) - {table for _, table, _ in of_readers} - caches - of_queues,
            writes_of_readers=of_readers,
            tables_of_readers=frozenset(
                table for table, count in _count_set_columns(writes).items() if 2 * count >= all_columns[table]
            ),
            shared_tables=frozenset(table for (_, table), count in writers.items() if count >= _MIN_HISTORY_WRITERS),
            queues=frozenset(table for each in profiles for table in _queues_of(each, profiles, background)),
            shown_tables=tables_used_by(call for each in profiles if not each.writes for call in each.last_calls),
            id_counters=id_counters_of(profiles),
        )

    def classify_table(self, table: str, request: RequestProfile | None = None) -> Classification:
        """Classify a table that a request or a job writes."""
        if (role := self.overrides.role_of(table)) is not None:
            return Classification(role, Basis.OPTION)
        if table in self.tables_of_readers:
            return Classification(Role.BOOKKEEPING, Basis.EVIDENCE)
        if table in self.queues:
            return Classification(Role.QUEUE, Basis.EVIDENCE)
        if table in self.data_tables:
            return Classification(Role.DATA, Basis.EVIDENCE)
        # The name of a webhook says how it arrives and not what it stores, so it is ignored.
        role = _guess(_TABLE_WORDS, table, "" if request is None or request.is_webhook else request.name)
        return Classification(Role.HISTORY if role is Role.DATA and table in self.shared_tables else role, Basis.GUESS)

    def classify_column(self, table: str, column: str) -> Classification:
        """Classify a column, whatever the role of its table."""
        if (role := self.overrides.role_of(table, column)) is not None:
            return Classification(role, Basis.OPTION)
        return Classification(_guess(_COLUMN_WORDS, column), Basis.GUESS)

    def classify(self, write: Call, request: RequestProfile, table: str | None = None) -> Classification:
        """Classify a write to a table. It has the table's role, unless it sets only columns such as `last_seen`.

        Without `table`, return the result for the one of its tables that matters most.
        """
        if table is None:
            results = (self.classify(write, request, each) for each in tables_written_by(write))
            return max(results, key=lambda result: list(Role).index(result.role))
        of_table = self.classify_table(table, request)
        if self.is_write_of_readers(write, table):
            return Classification(Role.BOOKKEEPING, Basis.EVIDENCE)
        if write.is_message or traits_of(write.protocol).is_http:
            # A message or an HTTP call has an effect, even if its name suggests a mere log of events.
            return of_table if of_table.role.may_be_lost else Classification(Role.DATA, of_table.basis)
        names = (name for change in write.changes if change.table == table for name in sorted(change.updated_columns))
        columns = [self.classify_column(table, name) for name in names]
        is_last_use = columns and all(column.role.may_be_lost for column in columns)
        return columns[0] if is_last_use and not of_table.role.may_be_lost else of_table

    def is_record(self, write: Call, request: RequestProfile) -> bool:
        """Return whether a write only keeps a record about data, so that a wrong one does little harm."""
        return self.classify(write, request).role in (Role.BOOKKEEPING, Role.HISTORY)

    def classify_counter(self, column: ColumnKey, request: RequestProfile) -> CounterKind | None:
        """Classify a column from which a request seems to take numbers. Return None for any other column."""
        if column in request.sequences:
            _, table, name = column
            is_id = column in self.id_counters or self.classify_column(table, name).role is Role.ARBITRARY_NUMBER
            return CounterKind.SEQUENCE if is_id else kind_of_counter(column, request)
        if column not in self.id_counters:
            return None
        takes_id = any(column in numbers_in(update) for update, _ in updates_before_inserts(request.last_calls))
        return CounterKind.SEQUENCE if takes_id else None

    def may_be_sequence(self, column: ColumnKey, request: RequestProfile) -> bool:
        """Return whether a request may take numbers from a column, so that a further step is no certain damage."""
        return self.classify_counter(column, request) in (CounterKind.SEQUENCE, CounterKind.UNDECIDED)

    def only_takes_number(self, write: Call, request: RequestProfile) -> bool:
        """Return whether a write changes what may be a sequence of its request, and besides that at most a time."""
        values = ((change.table, each) for change in write.changes for each in change.assignments)
        columns = {(write.proxy, table, each.column) for table, each in values if each.kind is not ValueKind.TIME}
        return bool(columns) and all(self.may_be_sequence(column, request) for column in columns)

    def is_write_of_readers(self, write: Call, table: str | None = None) -> bool:
        """Return whether a reading request writes the same columns, of a table whose role the user has not named."""
        table = table_of(write) if table is None else table
        if (call_key(write), table, None) not in self.writes_of_readers:
            return False  # This spares most writes the look at their columns.
        return _targets(write, table) <= self.writes_of_readers and self.overrides.role_of(table) is None

    def may_be_essential(self, name: str) -> bool:
        """Return whether a write of which only the name is known seems to be neither a query nor bookkeeping."""
        return not is_query(name) and not self.classify_table(object_of(name)).role.may_be_lost
