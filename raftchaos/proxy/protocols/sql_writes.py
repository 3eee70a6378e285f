"""Reads what an INSERT, UPDATE or DELETE changes, and whether a statement asks for a lock.

A statement is parsed into a template, which is cached if it is prepared, and is filled with the parameters of each
call. Only the forms that drivers and ORMs commonly write are understood. Any other expression counts as computed, and
any other statement has no write.
"""

from __future__ import annotations

import functools
import itertools
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from raftchaos.proxy.calls.call import ActiveCall, RowCount
from raftchaos.proxy.calls.writes import COMPUTED, MAX_ASSIGNMENTS, Value, Write, fingerprint, increment, number_value
from raftchaos.proxy.protocols.sql_tokens import Token, find, flatten, split, tokenize
from raftchaos.proxy.results.calls import CallKind, CallProtocol, ValueKind, WriteOperation

_CACHED_STATEMENTS: Final = 256
_MAX_CACHED_BYTES: Final = 4096
_MAX_NAME_BYTES: Final = 64  # This is the limit of MySQL. That of PostgreSQL is 63.
_MAX_EXPRESSION_TOKENS: Final = 16  # A sum of two operands with casts is shorter.
_VERBS: Final = ("insert", "replace", "update", "delete", "merge")
_MODIFIERS: Final = ("into", "from", "only", "ignore", "low_priority", "high_priority", "quick")
_LONG_NUMBER: Final = re.compile(r"\d{3,}")  # It is replaced as in the name of a call.
_LOCK_HINT: Final = re.compile(rb"lock(?:_shared)?\b|update\b|share\b")
_LOCK: Final = re.compile(
    r"(?:^|; )lock |\bfor (?:no key |key )?(?:update|share)\b|\block in share mode\b"
    r"|\b(?:pg_(?:try_)?advisory_(?:xact_)?lock(?:_shared)?|get_lock) \("
)
_TYPE_SUFFIXES: Final = frozenset({"(", "[", "with", "without", "time", "zone", "precision", "varying"})
_KIND_BY_TYPE: Final = {
    **dict.fromkeys(("date", "datetime", "interval", "time", "timestamp", "timestamptz", "timetz"), ValueKind.TIME),
    **dict.fromkeys(("bool", "boolean", "bytea", "uuid"), ValueKind.CONSTANT),
}


class _Expression(NamedTuple):
    """A value that the client supplies, or the addition of one to the assigned column."""

    operand: Token
    cast_kind: ValueKind | None = None
    sign: int = 0
    """1 if the operand is added, -1 if it is subtracted, and 0 if it is assigned."""

    def evaluate(self, parameters: Sequence[Value]) -> Value:
        value = _value_of(self.operand, parameters)
        if self.cast_kind is not None and value.kind is ValueKind.NUMBER:
            value = Value(self.cast_kind, value.fingerprint)
        return increment(value, self.sign) if self.sign else value


_UNKNOWN: Final = _Expression(Token(value=COMPUTED))
_NewRow = Mapping[tuple[str, ...], _Expression]
"""The values that an upsert tries to insert, by the qualified names with which its SET clause refers to them."""


class _Template(NamedTuple):
    operation: WriteOperation
    table: str
    assignments: Mapping[str, _Expression] = {}
    condition: Sequence[Token] | None = None
    """The tokens that select the rows, or None if they are unknown."""
    item_count: int | None = None

    def fill(self, parameters: Sequence[Value]) -> Write:
        parts = [
            (token.name[-1] if token.name else token.word).encode() or _value_of(token, parameters).fingerprint
            for token in flatten(self.condition or ())
        ]
        assignments = [item for item in self.assignments.items() if len(item[0].encode()) <= _MAX_NAME_BYTES]
        return Write(
            operation=self.operation,
            table=self.table,
            row_fingerprint=fingerprint(parts) if self.condition is not None and all(parts) else b"",
            assignments=tuple((column, value.evaluate(parameters)) for column, value in assignments[:MAX_ASSIGNMENTS]),
            item_count=self.item_count,
        )


class _Statement(NamedTuple):
    template: _Template | None
    takes_lock: bool
    parameter_count: int


def inspect_statement(
    call: ActiveCall, sql: bytes, *, is_complete: bool, read_parameters: Callable[[int], Sequence[Value]] | None = None
) -> None:
    """Record in a call what its statement writes, and whether it asks for a lock.

    Args:
        is_complete: Whether `sql` is the whole text.
        read_parameters: For a prepared statement, a function that takes the number of placeholders and returns the
            leading parameters that it can read.
    """
    description = call.description
    if description.kind is not CallKind.WRITE and not _LOCK_HINT.search(sql.lower()):
        return
    parse = _parse_with_cache if read_parameters is not None and len(sql) <= _MAX_CACHED_BYTES else _parse
    statement = parse(sql, description.protocol is CallProtocol.MYSQL, is_complete)
    call.takes_lock = statement.takes_lock
    if statement.template is None:
        return
    needs_parameters = statement.template.assignments or statement.template.condition
    parameters = read_parameters(statement.parameter_count) if read_parameters and needs_parameters else ()
    call.write = statement.template.fill(parameters)
    if call.write.operation is WriteOperation.UPSERT:  # The description has seen only the start of the statement.
        call.description = description._replace(row_count=RowCount.ONLY_IF_ZERO)


def _value_of(token: Token, parameters: Sequence[Value]) -> Value:
    if token.parameter is not None and 0 <= token.parameter < len(parameters):
        return parameters[token.parameter]
    return token.value or COMPUTED


# ---- Statements


def _parse(sql: bytes, mysql: bool, is_complete: bool) -> _Statement:
    tokens, is_readable = tokenize(sql, mysql=mysql)
    all_tokens = list(flatten(tokens))
    words = " ".join(token.name[-1] if token.name[:1] == ("pg_catalog",) else token.word for token in all_tokens)
    statements = split(tokens, ";")
    return _Statement(
        template=_parse_write(statements[0], is_complete and is_readable) if len(statements) == 1 else None,
        takes_lock=_LOCK.search(words) is not None,
        parameter_count=sum(token.parameter is not None for token in all_tokens),
    )


_parse_with_cache: Final = functools.lru_cache(_CACHED_STATEMENTS)(_parse)


def _parse_write(tokens: list[Token], is_complete: bool) -> _Template | None:
    start = find(tokens, "select", *_VERBS) if tokens[0].word == "with" else 0
    common_tables = tokens[:start]
    if any(token.children and token.children[0].word in ("with", *_VERBS) for token in common_tables):
        return None
    position = next((index for index in range(start + 1, len(tokens)) if tokens[index].word not in _MODIFIERS), None)
    if position is None:
        return None
    verb = tokens[start].word
    table = _LONG_NUMBER.sub("N", ".".join(tokens[position].name))
    rest = tokens[position + 1 : find(tokens, "returning")]
    if not 0 < len(table.encode()) <= 2 * _MAX_NAME_BYTES or not (is_complete or rest):
        return None
    head = rest[: find(rest, "(", "set", "where", "values", "value", "select", "using", "order", "limit")]
    if find(head, ",", "join", "from") < len(head):  # MySQL can change several tables at once.
        return None
    own_names = {token.name[-1] for token in (tokens[position], *head) if token.name}
    rest = rest[len(head) :]
    if verb in ("insert", "replace"):
        # The part that was not read may turn an INSERT into an upsert.
        template = _parse_insert(table, own_names, rest) if is_complete else _Template(WriteOperation.UPSERT, table)
        return template._replace(operation=WriteOperation.UPSERT, item_count=None) if verb == "replace" else template
    if verb not in ("update", "delete"):
        return None
    if not is_complete:
        return _Template(WriteOperation(verb), table)
    end = find(rest, "from", "where", "order", "limit") if verb == "update" else 0
    condition = _without_parentheses([token for token in rest[end:] if token.word != "where"])
    assignments = _parse_assignments(rest[1:end], own_names, {})
    return _Template(WriteOperation(verb), table, assignments, [*common_tables, *condition])


def _parse_insert(table: str, own_names: set[str], tokens: list[Token]) -> _Template:
    """Parse the part of an INSERT that follows the table and its alias."""
    pairs = [(first.word, second.word) for first, second in itertools.pairwise(tokens)]
    end = next((pairs.index(pair) for pair in (("on", "conflict"), ("on", "duplicate")) if pair in pairs), len(tokens))
    row, row_count = _parse_new_rows(tokens[:end])
    conflict = tokens[end:]
    update = conflict[find(conflict, "update") + 1 :]
    if not update:
        item_count = None if conflict and row_count != 1 else row_count
        return _Template(WriteOperation.INSERT, table, row, item_count=item_count)
    aliases = ["excluded", *(second for first, second in pairs[:end] if first == "as")]
    new_row: _NewRow = {(alias, column): value for alias in aliases[:2] for column, value in row.items()}
    update = update[1 if update[0].word == "set" else 0 : find(update, "where")]
    # The conflict target is written as a WHERE clause, so that an UPDATE of the same row gets the same digest.
    condition: list[Token] = []
    for target in split(conflict[2].children):
        condition += [Token("and"), *target, Token("="), row.get(_column(target), _UNKNOWN).operand]
    return _Template(
        WriteOperation.UPSERT, table, _parse_assignments(update, own_names, new_row), condition[1:] or None
    )


def _parse_new_rows(tokens: list[Token]) -> tuple[dict[str, _Expression], int | None]:
    """Return the values of the first new row, and the number of rows if the statement lists them."""
    start = find(tokens, "values", "value", "set", "select")
    match tokens[start:]:
        case [Token("set"), *assignments]:
            return _parse_assignments(assignments, set(), {}), 1
        case [Token("values" | "value"), Token("(") as first_row, *_]:
            values = split(first_row.children)
            columns = [*map(_column, split(tokens[0].children))] or [f"#{index + 1}" for index in range(len(values))]
            row = {column: _operand(value, {}) for column, value in zip(columns, values, strict=False) if column}
            rows = split(tokens[start + 1 :])
            return row, len(rows) if all(len(each) == 1 for each in rows) else None
    return {}, None


def _column(tokens: Sequence[Token]) -> str:
    return tokens[0].name[-1] if len(tokens) == 1 and tokens[0].name else ""


# ---- Expressions


def _parse_assignments(tokens: Sequence[Token], own_names: set[str], new_row: _NewRow) -> dict[str, _Expression]:
    """Parse a SET clause. `own_names` are the name and the alias of the table that is changed."""
    assignments = {}
    for assignment in split(tokens):
        if column := _column(assignment[: find(assignment, "=")]):
            assignments[column] = _expression(_without_parentheses(assignment[2:]), column, own_names, new_row)
    return assignments


def _expression(tokens: Sequence[Token], column: str, own_names: set[str], new_row: _NewRow) -> _Expression:
    position = 1 + find(tokens[1:], "+", "-")
    if position >= len(tokens):
        return _operand(tokens, new_row)
    left = tokens[:position]
    right = tokens[position + 1 :]
    sign = 1 if tokens[position].word == "+" else -1
    if _is_stored_value(left, column, own_names):
        return _operand(right, new_row)._replace(sign=sign)
    if sign == 1 and _is_stored_value(right, column, own_names):
        return _operand(left, new_row)._replace(sign=sign)
    return _UNKNOWN


def _is_stored_value(tokens: Sequence[Token], column: str, own_names: set[str]) -> bool:
    match _without_parentheses(tokens):
        case [Token("coalesce" | "ifnull"), Token("(", children=[first, Token(","), *_])]:
            return _is_stored_value([first], column, own_names)
        case [Token(name=[*qualifiers, name])]:
            return name == column and own_names.issuperset(qualifiers[-1:])
    return False


def _operand(tokens: Sequence[Token], new_row: _NewRow) -> _Expression:
    """Parse a literal or a parameter, with its sign and its cast."""
    tokens = _without_parentheses(tokens)
    if len(tokens) > _MAX_EXPRESSION_TOKENS:
        return _UNKNOWN
    if (position := find(tokens, "::", "as")) < len(tokens):
        return _cast(_operand(tokens[:position], new_row), tokens[position + 1 :])
    operand = _UNKNOWN
    match tokens:
        case [token]:
            operand = new_row.get(token.name) or _Expression(token if not token.name else _UNKNOWN.operand)
        case [Token("-"), Token(value=Value(number=number))] if number is not None:
            operand = _Expression(Token(value=number_value(-number)))
        case [Token("cast"), Token("(") as group]:
            operand = _operand(group.children, new_row)
        case [Token("values" | "value"), Token("(") as group]:
            operand = new_row.get(("excluded", _column(group.children)), _UNKNOWN)
        case [Token("array"), Token("[") as group] if all(item.value or item.word == "," for item in group.children):
            content = fingerprint([b"array", *(item.value.fingerprint for item in group.children if item.value)])
            operand = _Expression(Token(value=Value(ValueKind.DOCUMENT, content)))
        case [Token(type_name), Token(value=Value()) as literal] if type_name in _KIND_BY_TYPE:
            operand = _Expression(literal, _KIND_BY_TYPE[type_name])
    return operand


def _cast(operand: _Expression, type_tokens: Sequence[Token]) -> _Expression:
    if not type_tokens or any(token.word not in _TYPE_SUFFIXES for token in type_tokens[1:]):
        return _UNKNOWN
    return operand._replace(cast_kind=_KIND_BY_TYPE.get(type_tokens[0].word))


def _without_parentheses(tokens: Sequence[Token]) -> Sequence[Token]:
    while len(tokens) == 1 and tokens[0].word == "(":
        tokens = tokens[0].children
    return tokens
