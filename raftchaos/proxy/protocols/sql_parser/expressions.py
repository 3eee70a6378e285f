"""Helpers for sqlglot's syntax trees: the values that a client supplies, and the tables to which columns belong."""

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Final, NamedTuple

from sqlglot import exp

from raftchaos.proxy.calls import writes
from raftchaos.proxy.calls.writes import Value
from raftchaos.proxy.protocols.sql_parser.syntax import UNKNOWN_FUNCTION
from raftchaos.proxy.results.calls import ValueKind

SlotValues = Callable[[int], Value]
"""A function that returns the value which one call has in the slot with some number."""

_LONG_NUMBER: Final = re.compile(r"\d{3,}")  # It is replaced as in the name of a call.
_KIND_BY_TYPE: Final = {
    **dict.fromkeys((*exp.DataType.TEMPORAL_TYPES, exp.DType.INTERVAL), ValueKind.TIME),
    **dict.fromkeys((exp.DType.BOOLEAN, exp.DType.VARBINARY, exp.DType.UUID), ValueKind.CONSTANT),
}
_VOLATILE_FUNCTIONS: Final = frozenset({"nextval", "uuid_generate_v4", "uuid_short", "uuidv4", "uuidv7"})


class Operand(NamedTuple):
    """A value that the client supplies: a literal or a parameter, with its sign and its cast."""

    source: int | Value | tuple[Operand, ...]
    """The number of a slot, a constant such as NULL, or the items of an array."""
    cast_kind: ValueKind | None = None
    is_negated: bool = False

    def evaluate(self, values: SlotValues) -> Value:
        """Return the value in one call."""
        if isinstance(self.source, int):
            value = values(self.source)
        elif isinstance(self.source, Value):
            value = self.source
        else:
            items = [item.evaluate(values).fingerprint for item in self.source]
            value = writes.document_value(b"".join(items), len(items)) if all(items) else writes.COMPUTED
        if self.is_negated:
            value = writes.COMPUTED if value.number is None else writes.number_value(-value.number)
        if self.cast_kind is not None and value.kind is ValueKind.NUMBER:
            return Value(self.cast_kind, value.fingerprint)
        return value


def operand_of(node: exp.Expr | None) -> Operand | None:
    """Return the operand that an expression is, or None if the server computes it."""
    match node:
        case exp.Literal() if node.name.isdecimal():
            return Operand(int(node.name))
        case exp.Null():
            return Operand(writes.NULL)
        case exp.Boolean():
            return Operand(writes.TRUE if node.this else writes.FALSE)
        case exp.Array():
            items = tuple(filter(None, map(operand_of, node.expressions)))
            return Operand(items) if len(items) == len(node.expressions) else None
        case exp.Paren() | exp.Neg() | exp.Cast() | exp.Interval() if inner := operand_of(node.this):
            if isinstance(node, exp.Cast):
                return inner._replace(cast_kind=_KIND_BY_TYPE.get(node.to.this))
            if isinstance(node, exp.Interval):
                return inner._replace(cast_kind=ValueKind.TIME)
            return inner._replace(is_negated=inner.is_negated != isinstance(node, exp.Neg))
    return None


def unwrap(node: exp.Expr) -> exp.Expr:
    """Return an expression without the parentheses and casts around it."""
    while isinstance(node, exp.Paren | exp.Cast):
        node = node.this
    return node


def conjuncts(where: exp.Expr | None) -> Iterator[exp.Expr]:
    """Yield the parts of a WHERE clause that AND joins."""
    pending = [] if where is None else [where.this]
    while pending:
        node = unwrap(pending.pop())
        if isinstance(node, exp.And):
            pending += [node.expression, node.this]
        else:
            yield node


def function_name(node: exp.Expr) -> str | None:
    """Return the name of a function for which sqlglot has no class, or None for any other expression."""
    return node.name.lower() if isinstance(node, exp.Anonymous) else None


def is_unknown_function(node: exp.Expr) -> bool:
    """Return whether a node calls a function that may be the application's own, and may therefore write."""
    return bool(node.meta_get(UNKNOWN_FUNCTION))


def is_volatile(node: exp.Expr) -> bool:
    """Return whether a node gives a new value each time. The current time does not count."""
    return isinstance(node, exp.Rand | exp.Uuid) or function_name(node) in _VOLATILE_FUNCTIONS


def is_default(node: exp.Expr) -> bool:
    """Return whether a node is the keyword DEFAULT."""
    is_bare_word = isinstance(node, exp.Var) or (isinstance(node, exp.Column) and not node.this.args.get("quoted"))
    return is_bare_word and node.name.lower() == "default"


def table_name(table: exp.Table) -> str:
    """Return the name of a table with its schema, as the name of a call has it."""
    return _LONG_NUMBER.sub("N", ".".join(part.name for part in table.parts).lower())


def qualifier_of(table: exp.Table) -> str:
    """Return the name by which columns refer to a table."""
    return table.alias_or_name.lower()


def stored_tables(tree: exp.Expr) -> list[exp.Table]:
    """Return the references to tables in a statement, without those to functions, aliases and WITH queries."""
    query_names = {query.alias.lower() for query in tree.find_all(exp.CTE)}
    return [
        table
        for table in tree.find_all(exp.Table, bfs=False)
        if isinstance(table.this, exp.Identifier)
        and not table.name.isdecimal()  # That is a slot, as when MySQL's mode ANSI_QUOTES is set.
        and not isinstance(table.parent, exp.Lock)
        and table.arg_key != "tables"  # The list after MySQL's DELETE repeats tables or aliases that follow FROM.
        and (table.db or table.name.lower() not in query_names or isinstance(table.parent, exp.DML | exp.Schema))
    ]


class WriteClauses(NamedTuple):
    """An INSERT, UPDATE or DELETE, in a form that is the same for all dialects."""

    node: exp.Expr
    targets: list[exp.Table]
    """The tables that it may change. Only MySQL allows several."""
    assignments: list[tuple[str, exp.Expr]]
    """The columns and expressions after SET, or after the UPDATE of an upsert."""
    new_rows: list[Mapping[str, exp.Expr]]
    """The rows after VALUES. Columns without a name are numbered, as in `#1`."""
    new_row_alias: str
    """The name by which an upsert refers to the row that it could not insert."""

    def inserted_column(self, node: exp.Expr) -> str | None:
        """Return the column if a node refers to the new row of an upsert, as `excluded.n` and `VALUES(n)` do."""
        if isinstance(node, exp.Column) and node.table.lower() == self.new_row_alias:
            return node.name.lower()
        return (
            node.expressions[0].name.lower()
            if function_name(node) in ("values", "value") and node.expressions
            else None
        )

    def columns_read(self) -> frozenset[str]:
        """Return the names of all columns that the write mentions, other than as the target of an assignment."""
        targets = {id(value.parent.this) for _, value in self.assignments if isinstance(value.parent, exp.EQ)}
        return frozenset(each.name.lower() for each in self.node.find_all(exp.Column) if id(each) not in targets)

    def operand(self, node: exp.Expr) -> Operand | None:
        """Return the operand that an expression is, or that it refers to in the first new row."""
        column = self.inserted_column(unwrap(node))
        return operand_of(self.new_rows[0].get(column) if column and self.new_rows else node)

    def is_stored_value(self, node: exp.Expr, column: str) -> bool:
        """Return whether an expression is the old value of a column, perhaps with a substitute for NULL."""
        node = unwrap(node)
        if isinstance(node, exp.Coalesce):
            return self.is_stored_value(node.this, column)
        if not isinstance(node, exp.Column) or node.name.lower() != column:
            return False
        return not node.table or node.table.lower() in map(qualifier_of, self.targets)


def clauses_of(write: exp.Expr) -> WriteClauses:
    """Return the clauses of a statement that changes rows."""
    table = write.this.this if isinstance(write.this, exp.Schema) else write.this
    conflict = write.args.get("conflict")
    pairs: list[tuple[exp.Expr, exp.Expr]] = []
    for assignment in (conflict or write).expressions if conflict or isinstance(write, exp.Update) else ():
        left = assignment.this
        right = assignment.expression
        if isinstance(left, exp.Tuple) and isinstance(right, exp.Tuple):
            pairs += zip(left.expressions, right.expressions, strict=False)
        else:
            pairs += ((column, right) for column in (left.expressions if isinstance(left, exp.Tuple) else [left]))
    # The target of `SET tags[1] = ...` counts as the whole column.
    columns = [left.find(exp.Column) or left for left, _ in pairs]
    joined = [table, *(join.this for join in table.args.get("joins") or ())]
    named = {each.name.lower() for each in write.args.get("tables") or ()} or {
        column.text("table").lower() for column in columns
    }
    tables = [each for each in joined if isinstance(each, exp.Table)]
    targets = [each for each in tables if qualifier_of(each) in named] if "" not in named else []
    source = write.args.get("expression")
    names = [column.name.lower() for column in write.this.expressions] if isinstance(write.this, exp.Schema) else []
    return WriteClauses(
        node=write,
        targets=targets or tables,
        assignments=[(column.name.lower(), right) for column, (_, right) in zip(columns, pairs, strict=True)],
        new_rows=[_new_row(names, row) for row in source.expressions] if isinstance(source, exp.Values) else [],
        new_row_alias=(source.alias.lower() if isinstance(source, exp.Values) else "") or "excluded",
    )


def conflict_keys(insert: exp.Expr) -> list[exp.Expr]:
    """Return the columns or expressions in the parentheses after ON CONFLICT."""
    conflict = insert.args.get("conflict")
    keys = (conflict and conflict.args.get("conflict_keys")) or ()
    return [key.this if isinstance(key, exp.Ordered) else key for key in keys]


def _new_row(columns: list[str], row: exp.Expr) -> dict[str, exp.Expr]:
    return dict(
        zip(columns or (f"#{index + 1}" for index in range(len(row.expressions))), row.expressions, strict=False)
    )
