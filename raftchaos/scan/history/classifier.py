"""Tells the tables and columns that hold data from logs, caches and other records. The first rule that applies decides:

1. The user's options.
2. Evidence. A write that a reading request makes too is bookkeeping, as with the state of a login. A table that any
   request reads or updates holds data, unless reading requests write it.
3. A guess from the name. This module has all words from which the checks guess what a write is for.
"""

from __future__ import annotations

import functools
import re
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from raftchaos.proxy.results.calls import Call, CallKind, ValueKind, WriteOperation
from raftchaos.scan.model.profiles import CallKey, RequestProfile, call_key
from raftchaos.scan.model.protocols import traits_of
from raftchaos.scan.model.roles import Basis, Classification, Role, TableOverrides

# Each group is named after a `Role`, and is sought in the words of a name. With `$`, only the last word counts:
# `order_events` are events, but `event_tickets` are not.
_TABLE_WORDS: Final = re.compile(
    r"\b(?P<bookkeeping>cache|sessions?|(audit|change|event|access|activity|request)?logs?|logentry|audit|history"
    r"|activity|seen|visits|metrics?|stats|statistics|analytics|track|telemetry|traces)\b"
    r"|\b(?P<attempts>(web)?hook|historical|rate( ?limit|$)"
    r"|(attempts?|tries|retries|events?|requests?|inbox|locks?|trail|versions?|revisions?)$)"
    r"|(?P<history>(?<!ex)changes?$)"
)
_COLUMN_WORDS: Final = re.compile(
    r"(?P<bookkeeping>(updated|modified|\bchanged) ?(at|on|by|unix)?$"
    r"|^last ?(seen|login|sign ?in|used|activ|access|visit))"
    r"|(?P<deadline>expir|until|deadline|\blease)"
    r"|(?P<attempts>(attempts?|retry|retries|\btries)( ?count)?$|(delivery|seen) ?count$|^times received$"
    r"|^(lock |row )?version$|^v$)"
    r"|(?P<failure>error|fail|\bretry|attempt|stale|pending|\bcheck(ed)?( at)?$)"
    r"|(?P<arbitrary_number>(\b(id|ms|ref)|seconds|duration|elapsed|latency|code|token|reference)$)"
)
_QUERY_WORDS: Final = re.compile(
    r"\b(search|msearch|query|graphql|find|filter|list|lookup|get|mget|count|check|verify|validate|introspect|token"
    r"|login|auth|preview|render|embeddings)\b"
)
WRITE_OF_READERS: Final = Classification(Role.BOOKKEEPING, Basis.EVIDENCE)
_MIN_HISTORY_WRITERS: Final = 4
"""Two or three requests may well share a table that matters, as deposits, withdrawals and transfers share a ledger."""


def words_of(name: str) -> list[str]:
    """Split a name such as `POST /v1/getUser` or `INSERT audit_log` into lowercase words."""
    return re.findall(r"[^\W\d_]+", re.sub(r"(?<=[a-z])(?=[A-Z])", " ", name).lower())


def is_query(name: str) -> bool:
    """Return whether the last segment of a path, as in `POST /products/_search`, suggests that nothing is stored."""
    return name.startswith("POST ") and _QUERY_WORDS.search(" ".join(words_of(name.rpartition("/")[2]))) is not None


@functools.lru_cache(maxsize=4096)
def _guess(vocabulary: re.Pattern[str], name: str, request: str = "") -> Role:
    """Return the role that a name suggests. The request's own words do not count: `POST /sessions` stores a session."""
    purpose = {word.removesuffix("s") for word in words_of(request)}
    matches = vocabulary.finditer(" ".join(words_of(name)))
    roles = {match.lastgroup for match in matches if match[0].removesuffix("s") not in purpose}
    return next((role for role in Role if role in roles), Role.DATA)


def table_of(call: Call) -> str:
    """Return the table of a call, or what stands for one: the first word of a Redis key, or a path."""
    return call.name.partition(" ")[2] if call.change is None else call.change.table


def _updated_columns(call: Call) -> list[str]:
    if call.change is None or call.change.operation is WriteOperation.INSERT:
        return []
    return [assignment.column for assignment in call.change.assignments]


def tables_used_by(calls: Iterable[Call]) -> frozenset[str]:
    """Return the tables that some calls read or update. Redis gives no such evidence, since its reads show no keys."""
    in_database = (call for call in calls if traits_of(call.protocol).is_database)
    return frozenset(
        table_of(call)
        for call in in_database
        if call.kind is CallKind.READ or _updated_columns(call) or call.name.upper().startswith("UPDATE")
    )


@dataclass(frozen=True)
class Classifier:
    """The evidence about the tables of a service, and the user's options."""

    overrides: TableOverrides
    data_tables: frozenset[str] = frozenset()
    writes_of_readers: frozenset[tuple[CallKey, str]] = frozenset()
    """The key and the table of each write that a reading request makes."""
    shared_tables: frozenset[str] = frozenset()
    """The tables that many different requests write. Without any evidence, they are taken for a history of changes."""

    @classmethod
    def of(cls, profiles: Sequence[RequestProfile], overrides: TableOverrides) -> Classifier:
        """Collect the evidence from the regular calls of all requests, which are the same in each shard and replay."""
        of_readers = [write.example for profile in profiles if not profile.writes for write in profile.effect]
        used_tables = tables_used_by(call for profile in profiles for call in profile.last_calls)
        effects = {frozenset((write.key, table_of(write.example)) for write in each.effect) for each in profiles}
        writers = Counter(write for effect in effects for write in effect)
        return cls(
            overrides=overrides,
            data_tables=used_tables.difference(map(table_of, of_readers)),
            writes_of_readers=frozenset((call_key(write), table_of(write)) for write in of_readers),
            shared_tables=frozenset(table for (_, table), count in writers.items() if count >= _MIN_HISTORY_WRITERS),
        )

    def classify_table(self, table: str, request: RequestProfile | None = None) -> Classification:
        """Classify a table that a request or a job writes."""
        if (role := self.overrides.role_of(table)) is not None:
            return Classification(role, Basis.OPTION)
        if table in self.data_tables:
            return Classification(Role.DATA, Basis.EVIDENCE)
        # The name of a webhook only says how it arrives.
        role = _guess(_TABLE_WORDS, table, "" if request is None or request.is_webhook else request.name)
        return Classification(Role.HISTORY if role is Role.DATA and table in self.shared_tables else role, Basis.GUESS)

    def classify_column(self, table: str, column: str) -> Classification:
        """Classify a column, whatever the role of its table."""
        if (role := self.overrides.role_of(table, column)) is not None:
            return Classification(role, Basis.OPTION)
        return Classification(_guess(_COLUMN_WORDS, column), Basis.GUESS)

    def classify(self, write: Call, request: RequestProfile) -> Classification:
        """Classify a write of a request. It has the role of its table, unless it sets only columns like `last_seen`."""
        table = table_of(write)
        of_table = self.classify_table(table, request)
        if of_table.basis is not Basis.OPTION and (call_key(write), table) in self.writes_of_readers:
            return WRITE_OF_READERS
        if write.is_message or traits_of(write.protocol).is_http:  # Whatever it is called, it acts elsewhere.
            return of_table if of_table.role.may_be_lost else Classification(Role.DATA, of_table.basis)
        columns = [self.classify_column(table, column) for column in _updated_columns(write)]
        is_last_use = columns and all(column.role.may_be_lost for column in columns)
        return columns[0] if is_last_use and not of_table.role.may_be_lost else of_table

    def may_be_essential(self, name: str) -> bool:
        """Return whether a write of which only the name is known seems to be neither a query nor bookkeeping."""
        return not is_query(name) and not self.classify_table(name.partition(" ")[2]).role.may_be_lost

    def sets_deadline(self, write: Call) -> bool:
        """Return whether a write sets a column such as `locked_until`, other than to a constant such as NULL."""
        assignments = () if write.change is None else write.change.assignments
        columns = (each.column for each in assignments if each.kind is not ValueKind.CONSTANT)
        return any(self.classify_column(table_of(write), column).role is Role.DEADLINE for column in columns)
