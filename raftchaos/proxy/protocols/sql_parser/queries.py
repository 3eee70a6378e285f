"""Fills the templates of a query's statements with the values of one call, and combines them."""

from collections.abc import Callable, Sequence
from functools import lru_cache, partial
from typing import Final, NamedTuple

from raftchaos.proxy.calls.call import RowCount
from raftchaos.proxy.calls.writes import MAX_CONDITIONS, MAX_TABLES, Access, Value, Write
from raftchaos.proxy.protocols.sql_parser.expressions import SlotValues
from raftchaos.proxy.protocols.sql_parser.idempotence import verdict
from raftchaos.proxy.protocols.sql_parser.literals import separate_values
from raftchaos.proxy.protocols.sql_parser.syntax import MAX_SHAPE_LENGTH
from raftchaos.proxy.protocols.sql_parser.templates import TableWrite, Template, template_of
from raftchaos.proxy.protocols.sql_statements import (
    MAX_CACHED_SQL_BYTES,
    OutlinedStatement,
    split_statements,
    write_command,
)
from raftchaos.proxy.results.calls import CallKind

_PARSED_VERBS: Final = frozenset(
    {"select", "table", "values", "insert", "replace", "update", "delete", "merge", "copy", "truncate", "other"}
)
"""The first keyword says all that is needed of other statements. "other" includes a query in parentheses."""
_CACHED_PREPARED_STATEMENTS: Final = 256
_separate_with_cache: Final = lru_cache(_CACHED_PREPARED_STATEMENTS)(separate_values)


class StatementFacts(NamedTuple):
    """The facts of one statement in one call."""

    kind: CallKind
    write: Write | None
    row_count: RowCount


class QueryFacts(NamedTuple):
    """The facts of all statements of one call."""

    statements: Sequence[StatementFacts]
    is_idempotent: bool | None
    access: Access
    takes_lock: bool
    summary: bytes
    """The `Template.summary` of a single statement, or b""."""


class _BoundTemplate(NamedTuple):
    template: Template
    values: SlotValues


def read_query(
    statements: Sequence[OutlinedStatement], *, mysql: bool, read_parameters: Callable[[int], Sequence[Value]] | None
) -> QueryFacts:
    """Return the facts of a query.

    Args:
        read_parameters: For a prepared statement, a function that takes the number of parameters and returns the
            leading ones that it can read.
    """
    bound = []
    remaining_length = MAX_SHAPE_LENGTH
    for statement in statements:
        has_data = statement.verb in _PARSED_VERBS and statement.kind is not CallKind.CONTROL
        may_call_function = mysql and statement.verb == "set" and b"(" in statement.sql
        is_parsed = statement.is_complete and (has_data or may_call_function)
        # The text of a prepared statement recurs with other parameters, so no cache of whole queries has it.
        is_cached = read_parameters is not None and len(statement.sql) <= MAX_CACHED_SQL_BYTES
        separate = _separate_with_cache if is_cached else separate_values
        separated = separate(statement.sql, mysql=mysql) if is_parsed and remaining_length >= 0 else None
        remaining_length -= len(separated.shape) if separated else 0
        template = template_of(separated.shape, mysql=mysql) if separated and remaining_length >= 0 else None
        if separated is None or template is None:
            bound.append(_BoundTemplate(_from_keywords(statement, mysql=mysql), _no_values))
            continue
        if template.change and template.change.write.item_count and separated.omitted_rows:
            write = template.change.write._replace(item_count=template.change.write.item_count + separated.omitted_rows)
            template = template._replace(change=template.change._replace(write=write))
        needs_parameters = read_parameters is not None and (template.conditions or template.table_writes)
        parameters = read_parameters(separated.parameter_count) if read_parameters and needs_parameters else ()
        bound.append(_BoundTemplate(template, partial(separated.value, parameters)))
    templates = [template for template, _ in bound]
    written = (table for template in templates for write in template.table_writes for table in write.tables)
    return QueryFacts(
        statements=[
            StatementFacts(template.kind, template.change and template.change.fill(values), template.row_count)
            for template, values in bound
        ],
        is_idempotent=_is_idempotent(bound),
        access=Access(
            tables_read=tuple(dict.fromkeys(name for each in templates for name in each.tables_read))[:MAX_TABLES],
            tables_written=tuple(dict.fromkeys(written))[:MAX_TABLES],
            conditions=tuple(each.fill(values) for template, values in bound for each in template.conditions)[
                :MAX_CONDITIONS
            ],
        ),
        takes_lock=any(template.takes_lock for template in templates),
        summary=templates[0].summary if len(templates) == 1 else b"",
    )


def _no_values(slot_number: int) -> Value:
    raise AssertionError(f"a statement that was not parsed has no slot {slot_number}")


def _from_keywords(statement: OutlinedStatement, *, mysql: bool) -> Template:
    """Return what is known of a statement that was not parsed."""
    tables = (statement.table,) if statement.table else ()
    if statement.kind is CallKind.WRITE:
        return Template(CallKind.WRITE, table_writes=[TableWrite(tables, False, ())])
    if statement.verb == "execute":  # The reply shows what the prepared statement was.
        return Template(CallKind.UNKNOWN, row_count=RowCount.MEANINGLESS if mysql else RowCount.EXACT)
    is_explained_write = statement.verb == "explain" and any(
        write_command(each.text) or _may_run_function(each.text)
        for each in split_statements(statement.sql, mysql=mysql)
    )
    is_unread = statement.kind is CallKind.READ and statement.verb in _PARSED_VERBS
    if is_explained_write or is_unread or not statement.is_complete:
        return Template(CallKind.UNKNOWN, tables_read=tables if is_unread else ())
    return Template(statement.kind, takes_lock=statement.verb == "lock")


def _may_run_function(explain: str) -> bool:
    """Return whether the `Statement.text` of an EXPLAIN executes a query in which a function may be called."""
    options, _, query = explain.partition("select")
    return "analy" in options and "(" in query  # PostgreSQL accepts ANALYZE and ANALYSE.


def _is_idempotent(statements: Sequence[_BoundTemplate]) -> bool | None:
    """Return the verdict on a whole query. Writes that may undo or feed each other leave it unknown."""
    table_writes = [(write, each) for each in statements for write in each.template.table_writes]
    has_unknown_statement = any(each.template.kind is CallKind.UNKNOWN for each in statements)
    verdicts = []
    for position, (write, (template, values)) in enumerate(table_writes):
        others = [other for other, _ in table_writes[:position] + table_writes[position + 1 :]]
        # The call's count is the sum of all of its writes.
        has_row_count = len(table_writes) == 1 and not has_unknown_statement
        has_row_count = has_row_count and template.row_count is not RowCount.MEANINGLESS
        is_idempotent = verdict(write.evidence, values, has_row_count=has_row_count)
        if is_idempotent:
            is_fed = any(_may_feed(other, write, template) for other in others)
            verdicts.append(None if is_fed else True)
        else:
            is_overwritten = any(_may_undo(other, write) for other in others)
            verdicts.append(None if is_overwritten else is_idempotent)
    if False in verdicts:
        return False
    return None if has_unknown_statement or None in verdicts else True


def _may_feed(other: TableWrite, write: TableWrite, template: Template) -> bool:
    """Return whether one write may change what another reads, which includes the rows of its own table."""
    changes_input = (other.is_insert and not write.is_insert) or bool(other.columns_assigned & write.columns_read)
    return not set(other.tables).isdisjoint((*template.tables_read, *(write.tables if changes_input else ())))


def _may_undo(other: TableWrite, write: TableWrite) -> bool:
    """Return whether one write may reset what another adds, as a DELETE before an INSERT does."""
    only_accumulates = other.only_adds_rows or (
        other.evidence and not any(each.is_idempotent for each in other.evidence)
    )
    return not only_accumulates and not set(other.tables).isdisjoint(write.tables)
