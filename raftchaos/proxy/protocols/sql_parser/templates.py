"""Derives the facts of a statement from its shape. A *template* has them all, with slots in place of the values."""

import functools
import itertools
import logging
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from sqlglot import exp

from raftchaos.proxy.calls import writes
from raftchaos.proxy.calls.call import RowCount
from raftchaos.proxy.calls.sql_literals import without_literals
from raftchaos.proxy.calls.writes import MAX_ASSIGNMENTS, MAX_CONDITIONS, ColumnTest, Value, Write
from raftchaos.proxy.protocols.sql_parser import expressions
from raftchaos.proxy.protocols.sql_parser.expressions import Operand, SlotValues, WriteClauses, operand_of, table_name
from raftchaos.proxy.protocols.sql_parser.idempotence import Evidence, evidence_for
from raftchaos.proxy.protocols.sql_parser.merge import as_upsert
from raftchaos.proxy.protocols.sql_parser.syntax import parse_shape
from raftchaos.proxy.results.calls import CallKind, ConditionKind, WriteOperation

log = logging.getLogger(__name__)

_CACHED_SHAPES: Final = 512  # Large applications have a few hundred.
_MAX_WRITES: Final = 16
_MAX_TABLES_OF_WRITE: Final = 64
"""The analysis of idempotence walks a tree again for each of its writes and tables, so their numbers are limited."""
_MAX_NAME_BYTES: Final = 64  # This is the limit of MySQL. That of PostgreSQL is 63.
_MAX_LISTED_VALUES: Final = 8  # A longer list after IN would crowd out the other conditions.
_ROW_WRITES: Final = (exp.Insert, exp.Update, exp.Delete, exp.Merge)
_SCOPES: Final = (exp.Select, *_ROW_WRITES)
_ORDER_TESTS: Final = (exp.LT, exp.LTE, exp.GT, exp.GTE, exp.Between)
_LOCK_FUNCTION: Final = re.compile(r"pg_(?:try_)?advisory_(?:xact_)?lock(?:_shared)?|get_lock")
_UNKNOWN: Final = Operand(writes.COMPUTED)


class _AssignedValue(NamedTuple):
    operand: Operand
    sign: int = 0
    """1 if the operand is added to the column, -1 if it is subtracted, and 0 if it is assigned."""

    def evaluate(self, values: SlotValues) -> Value:
        value = self.operand.evaluate(values)
        return writes.increment(value, self.sign) if self.sign else value


class ChangeTemplate(NamedTuple):
    """The template of a `Write`."""

    write: Write
    """The fields that do not depend on values."""
    assignments: Sequence[tuple[str, _AssignedValue]] = ()
    selection: Sequence[bytes | Operand] | None = None
    """The words and values that select the rows, or None if they are unknown."""

    def fill(self, values: SlotValues) -> Write:
        """Return the write of one call."""
        parts = [
            part if isinstance(part, bytes) else part.evaluate(values).fingerprint for part in self.selection or ()
        ]
        return self.write._replace(
            row_fingerprint=writes.fingerprint(parts) if self.selection is not None and all(parts) else b"",
            assignments=tuple((column, value.evaluate(values)) for column, value in self.assignments),
        )


class ConditionTemplate(NamedTuple):
    """The template of a `ColumnTest`."""

    table: str
    column: str
    kind: ConditionKind
    operand: Operand = _UNKNOWN

    def fill(self, values: SlotValues) -> ColumnTest:
        """Return the condition of one call."""
        return ColumnTest(self.table, self.column, self.kind, self.operand.evaluate(values).fingerprint)


class TableWrite(NamedTuple):
    """A write of a statement. There are several only with WITH."""

    tables: tuple[str, ...]
    only_adds_rows: bool
    evidence: Sequence[Evidence]
    is_insert: bool = False
    columns_read: frozenset[str] = frozenset()
    columns_assigned: frozenset[str] = frozenset()


class Template(NamedTuple):
    """The facts that all statements of one shape share."""

    kind: CallKind
    tables_read: tuple[str, ...] = ()
    table_writes: Sequence[TableWrite] = ()
    conditions: Sequence[ConditionTemplate] = ()
    change: ChangeTemplate | None = None
    row_count: RowCount = RowCount.MEANINGLESS
    takes_lock: bool = False
    summary: bytes = b""
    """For a read, its text as a report shows it, without the list of columns if that is long."""


@functools.lru_cache(_CACHED_SHAPES)
def template_of(shape: str, *, mysql: bool) -> Template | None:
    """Return the template of a query, INSERT, REPLACE, UPDATE, DELETE, MERGE, COPY, TRUNCATE or SET, or else None."""
    tree = parse_shape(shape, mysql=mysql)
    if isinstance(tree, exp.Set):
        return Template(
            CallKind.UNKNOWN if any(map(expressions.is_unknown_function, tree.walk())) else CallKind.CONTROL
        )
    if not isinstance(tree, (exp.Query, exp.Values, exp.Copy, exp.TruncateTable, *_ROW_WRITES)):
        return None
    write_count = sum(1 for _ in tree.find_all(*_ROW_WRITES))
    if write_count and (write_count > _MAX_WRITES or sum(1 for _ in tree.find_all(exp.Table)) > _MAX_TABLES_OF_WRITE):
        return None
    try:
        if isinstance(tree, exp.Merge):
            tree = as_upsert(tree) or tree
        template = _read_tree(tree, mysql=mysql, is_replace=shape[: len("replace")].lower() == "replace")
    except Exception as error:  # noqa: BLE001 - sqlglot also makes trees of invalid SQL, such as `UPDATE t SET 1`.
        log.debug("An SQL statement counts as unknown, because reading its tree raised %s.", type(error).__name__)
        return None
    if template.kind is CallKind.WRITE:
        return template
    return template._replace(summary=without_literals.__wrapped__(shape.encode(), mysql=mysql).encode())


def _read_tree(tree: exp.Expr, *, mysql: bool, is_replace: bool) -> Template:
    nodes = list(tree.walk(bfs=False))
    row_writes = [
        expressions.clauses_of(node)
        for node in nodes
        if isinstance(node, _ROW_WRITES) and not isinstance(node.parent, exp.When)  # WHEN belongs to a MERGE.
    ]
    targets = [target for write in row_writes for target in write.targets]
    table_writes = [
        TableWrite(
            tables=_names(write.targets),
            only_adds_rows=isinstance(write.node, exp.Insert) and not write.assignments and not is_replace,
            evidence=() if is_replace else evidence_for(write, tree),  # REPLACE depends on keys that it does not name.
            is_insert=isinstance(write.node, exp.Insert),
            columns_read=write.columns_read(),
            columns_assigned=frozenset(column for column, _ in write.assignments),
        )
        for write in row_writes
    ]
    change = None
    row_count = RowCount.MEANINGLESS
    if isinstance(tree, exp.TruncateTable):
        targets = tree.expressions
        table_writes = [TableWrite(_names(targets), False, [Evidence(True)])]
    elif isinstance(tree, exp.Copy) and tree.args.get("kind"):  # That stands for FROM.
        targets = list(tree.this.find_all(exp.Table))
        table_writes = [TableWrite(_names(targets), True, [Evidence(False, needs_row_count=True)])]
        change = ChangeTemplate(Write(WriteOperation.INSERT, table_writes[0].tables[0])) if _names(targets) else None
        row_count = RowCount.EXACT
    elif not mysql and (into := tree.args.get("into")):  # In MySQL, it sets variables.
        targets = list(into.find_all(exp.Table))
        table_writes.append(TableWrite(_names(targets), True, ()))
    elif len(row_writes) == 1 and row_writes[0].node is tree:
        change = _read_change(row_writes[0], is_replace=is_replace)
        may_overwrite = isinstance(tree, exp.Merge | exp.Insert) and not table_writes[0].only_adds_rows
        row_count = RowCount.ONLY_IF_ZERO if may_overwrite else RowCount.EXACT
        if mysql and tree.args.get("returning"):  # MariaDB then sends rows instead of a count.
            row_count = RowCount.MEANINGLESS
    if table_writes:
        kind = CallKind.WRITE
    else:
        kind = CallKind.UNKNOWN if any(map(expressions.is_unknown_function, nodes)) else CallKind.READ
    tables = expressions.stored_tables(tree)
    return Template(
        kind=kind,
        tables_read=_names([table for table in tables if not any(table is target for target in targets)]),
        table_writes=table_writes,
        conditions=list(itertools.islice(_read_conditions(nodes, tables), MAX_CONDITIONS)),
        change=change,
        row_count=row_count,
        takes_lock=any(
            isinstance(node, exp.Lock) or _LOCK_FUNCTION.fullmatch(expressions.function_name(node) or "")
            for node in nodes
        ),
    )


def _names(tables: Sequence[exp.Table]) -> tuple[str, ...]:
    names = (table_name(table) for table in tables if not table.name.isdecimal())
    return tuple(dict.fromkeys(name for name in names if 0 < len(name.encode()) <= 2 * _MAX_NAME_BYTES))


def _is_column_name(name: str) -> bool:
    return 0 < len(name.encode()) <= _MAX_NAME_BYTES and not name.isdecimal()


# ---- Changes


def _read_change(clauses: WriteClauses, *, is_replace: bool) -> ChangeTemplate | None:
    node = clauses.node
    tables = _names(clauses.targets)
    if isinstance(node, exp.Merge) or len(tables) != 1:
        return None
    write = Write(WriteOperation.UPSERT, tables[0], returns_result=bool(node.args.get("returning")))
    assignments = [(column, _assigned_value(clauses, column, value)) for column, value in clauses.assignments]
    first_row = clauses.new_rows[0] if clauses.new_rows else {}
    selection: list[bytes | Operand] | None = None
    if not isinstance(node, exp.Insert):
        write = write._replace(
            operation=WriteOperation.UPDATE if isinstance(node, exp.Update) else WriteOperation.DELETE
        )
        selection = _selection_of(node)
    elif clauses.assignments:
        # The key is written as a WHERE clause, so that an UPDATE of the same row gets the same digest.
        keys = [key.name.lower() for key in expressions.conflict_keys(node)]
        tests = ((b"eq", key.encode(), operand_of(first_row.get(key)) or _UNKNOWN) for key in keys)
        selection = list(itertools.chain.from_iterable(tests)) or None
    else:
        assignments = [(column, _AssignedValue(operand_of(value) or _UNKNOWN)) for column, value in first_row.items()]
        if not is_replace:
            skips_conflicts = bool(node.args.get("conflict") or node.args.get("ignore"))
            is_guarded = any(isinstance(test.parent, exp.Not) for test in node.find_all(exp.Exists))
            listed_rows = 1 if node.args.get("default") else len(clauses.new_rows) or None
            write = write._replace(
                operation=WriteOperation.INSERT,
                item_count=None if skips_conflicts and listed_rows != 1 else listed_rows,
                is_conditional=skips_conflicts or is_guarded,
            )
    return ChangeTemplate(
        write, [each for each in assignments if _is_column_name(each[0])][:MAX_ASSIGNMENTS], selection
    )


def _assigned_value(clauses: WriteClauses, column: str, value: exp.Expr) -> _AssignedValue:
    total = expressions.unwrap(value)
    if isinstance(total, exp.Add | exp.Sub) and clauses.is_stored_value(total.this, column):
        return _AssignedValue(clauses.operand(total.expression) or _UNKNOWN, 1 if isinstance(total, exp.Add) else -1)
    if isinstance(total, exp.Add) and clauses.is_stored_value(total.expression, column):
        return _AssignedValue(clauses.operand(total.this) or _UNKNOWN, 1)
    return _AssignedValue(clauses.operand(value) or _UNKNOWN)


def _selection_of(write: exp.Expr) -> list[bytes | Operand]:
    """Return the words and values of the clauses that select rows, without what only one spelling of them has."""
    clauses = [
        each for each in write.iter_expressions() if each.arg_key in ("with_", "from_", "using", "order", "limit")
    ]
    clauses += [*(write.this.args.get("joins") or ()), *expressions.conjuncts(write.args.get("where"))]
    parts: list[bytes | Operand] = []
    for clause in clauses:
        for node in clause.walk(bfs=False, prune=lambda node: isinstance(node, exp.Column) or bool(operand_of(node))):
            if (operand := operand_of(node)) is not None:
                parts.append(operand)
            elif isinstance(node, exp.JSONPathPart) and str(node.this).isdecimal():
                parts.append(Operand(int(node.this)))
            elif isinstance(node, exp.Column | exp.Identifier | exp.Var | exp.Anonymous):
                parts.append(node.name.lower().encode())
            elif not isinstance(node, exp.Paren):
                flags = (key for key, argument in node.args.items() if argument is True)
                parts.append(" ".join([node.key, *flags]).encode())
    return parts


# ---- Conditions


def _read_conditions(nodes: Sequence[exp.Expr], tables: Sequence[exp.Table]) -> Iterator[ConditionTemplate]:
    tables_by_scope: dict[int, list[exp.Table]] = defaultdict(list)
    for table in tables:
        tables_by_scope[id(table.find_ancestor(*_SCOPES))].append(table)
    for where in (node for node in nodes if isinstance(node, exp.Where)):
        for test in where.this.walk(
            bfs=False, prune=lambda node: not isinstance(node, exp.Connector | exp.Paren | exp.Not)
        ):
            if isinstance(test, exp.Connector | exp.Paren | exp.Not):
                continue
            operands = _equal_operands(test)[:_MAX_LISTED_VALUES]
            kind = ConditionKind.ORDER if isinstance(test, _ORDER_TESTS) else ConditionKind.OTHER
            for column in test.walk(bfs=False, prune=lambda node: isinstance(node, exp.Query)):
                if isinstance(column, exp.Column) and _is_column_name(column.name):
                    column_key = (_table_of(column, tables_by_scope), column.name.lower())
                    equalities = [ConditionTemplate(*column_key, ConditionKind.EQUAL, operand) for operand in operands]
                    yield from equalities or [ConditionTemplate(*column_key, kind)]


def _equal_operands(test: exp.Expr) -> list[Operand]:
    """Return the values of which a test requires its column to have one."""
    if not isinstance(test, exp.EQ | exp.In) or test.find_ancestor(exp.Not):
        return []
    sides = [test.this, *(test.expressions if isinstance(test, exp.In) else [test.expression])]
    values = [side for side in sides if not isinstance(expressions.unwrap(side), exp.Column)]
    if len(values) != len(sides) - 1:
        return []
    if values and isinstance(values[0], exp.Any) and isinstance(array := expressions.unwrap(values[0].this), exp.Array):
        values = array.expressions
    return list(filter(None, map(operand_of, values)))


def _table_of(column: exp.Column, tables_by_scope: Mapping[int, Sequence[exp.Table]]) -> str:
    """Return the table of a column, or "" if it may belong to several, or to a subquery."""
    scope = column.find_ancestor(*_SCOPES)
    while scope is not None:
        tables = tables_by_scope.get(id(scope), ())
        if column.table:
            tables = [table for table in tables if expressions.qualifier_of(table) == column.table.lower()]
        if tables or not column.table:
            names = _names(tables)
            return names[0] if len(names) == 1 else ""
        scope = scope.find_ancestor(*_SCOPES)
    return ""
