"""Decides whether a write is idempotent, from its text and its values alone.

The schema is unknown, and so are triggers and rules. A write gets a verdict only if one of these arguments applies:

| write | verdict | reason |
|---|---|---|
| `INSERT`, `COPY FROM` | no | Each row that it adds is a further one. |
| `ON CONFLICT (key)` with a key from the client | yes | A repetition meets the first row, and must then be stable. |
| `ON DUPLICATE KEY` with values from the client | yes | The same, since the key is taken to be among those values. |
| `SET n = n + 1`, `LEAST(n + 1, 9)`, `array_append(a, 1)` | no | The new value *accumulates* on the old one. |
| `SET a = 1, b = GREATEST(b, 2)` | yes | The new values are *stable*: computed from themselves, they stay the same. |
| `SET owner = 1 WHERE owner IS NULL LIMIT 1` | no | It *claims* a row, and a repetition takes the next. |
| `DELETE` | yes, unless it has a limit | The rows are gone. |

Some verdicts of "no" hold only if the repetition changes a row, as with `ON CONFLICT DO NOTHING`, whose keys are
unknown. They are given only where the reply counts those rows.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple

from sqlglot import exp

from raftchaos.proxy.calls import writes
from raftchaos.proxy.protocols.sql_parser.expressions import (
    Operand,
    SlotValues,
    WriteClauses,
    conflict_keys,
    conjuncts,
    function_name,
    is_default,
    is_unknown_function,
    is_volatile,
    operand_of,
    qualifier_of,
    stored_tables,
    unwrap,
)
from raftchaos.proxy.results.calls import ValueKind

Premise = Callable[[SlotValues], bool]
"""A test of the values of one call."""
_Premises = tuple[Premise, ...]

_NULL: Final = Operand(writes.NULL)
_ZERO: Final = Operand(writes.number_value(0))
_EMPTY: Final = Operand(writes.text_value(b""))
_ONE: Final = Operand(writes.number_value(1))
_ADDITIONS: Final = (exp.Add, exp.Sub, exp.DateAdd, exp.DateSub, exp.BitwiseXor)
_APPENDS: Final = (exp.Concat, exp.ConcatWs, exp.ArrayAppend, exp.ArrayPrepend, exp.ArrayConcat, exp.JSONArrayAppend)
_BOUNDS: Final = (exp.Coalesce, exp.Least, exp.Greatest)
_STABLE_OPERATIONS: Final = (*_BOUNDS, exp.And, exp.Or, exp.BitwiseAnd, exp.BitwiseOr, exp.ArrayRemove, exp.JSONSet)
"""The operations f for which f(f(x, c), c) = f(x, c)."""
_CLOCKS: Final = frozenset(
    {"clock_timestamp", "now", "statement_timestamp", "sysdate", "transaction_timestamp", "unix_timestamp"}
)
_THRESHOLD_TESTS: Final = (exp.LT, exp.LTE, exp.GT, exp.GTE, exp.Is)


class Evidence(NamedTuple):
    """An argument for a verdict."""

    is_idempotent: bool
    premises: _Premises = ()
    """What must all hold for the values of a call."""
    needs_row_count: bool = False
    """Whether a repetition may also change no row, so that only the reply shows a second effect."""


def verdict(evidence: Sequence[Evidence], values: SlotValues, *, has_row_count: bool) -> bool | None:
    """Return whether one call of a write is idempotent, or None if none of the arguments applies to it."""
    for each in evidence:
        if (has_row_count or not each.needs_row_count) and all(premise(values) for premise in each.premises):
            return each.is_idempotent
    return None


def evidence_for(write: WriteClauses, tree: exp.Expr) -> list[Evidence]:
    """Return the arguments for and against the idempotence of a write within a statement, the strongest first."""
    analysis = _Analysis(write, tree)
    match write.node:
        case exp.Insert():
            return list(analysis.of_insert())
        case exp.Update():
            return list(analysis.of_update())
        case exp.Delete():
            return list(analysis.of_delete())
    return []


# ---- Premises


def _are_equal(first: Operand, second: Operand, values: SlotValues) -> bool:
    fingerprint = first.evaluate(values).fingerprint
    return bool(fingerprint) and fingerprint == second.evaluate(values).fingerprint


def _may_differ(first: Operand, second: Operand, values: SlotValues) -> bool:
    return not _are_equal(first, second, values)


def _differ(first: Operand, second: Operand, values: SlotValues) -> bool:
    are_known = all(operand.evaluate(values).fingerprint for operand in (first, second))
    return are_known and not _are_equal(first, second, values)


def _may_be_amount(operand: Operand, values: SlotValues) -> bool:
    return operand.evaluate(values).kind not in (ValueKind.CONSTANT, ValueKind.DOCUMENT, ValueKind.COMPUTED)


def _may_have_text(operands: Sequence[Operand], values: SlotValues) -> bool:
    return any(_may_differ(operand, _EMPTY, values) for operand in operands)


def _is_scalar(operand: Operand, values: SlotValues) -> bool:
    return operand.evaluate(values).kind not in (ValueKind.DOCUMENT, ValueKind.COMPUTED)


class _Analysis:
    """The questions about one write."""

    def __init__(self, write: WriteClauses, tree: exp.Expr) -> None:
        self._write = write
        self._assigned = dict(write.assignments)
        others = [table for table in stored_tables(tree) if not any(table is target for target in write.targets)]
        self._rereads = [table for table in others if any(_may_be_same(table, each) for each in write.targets)]
        """The further references to the table that is changed."""
        self._foreign_qualifiers = {write.new_row_alias, *map(qualifier_of, others)}
        """The qualifiers of columns that the write does not change."""
        if not self._rereads:  # Otherwise, a subquery may pass on a changed column under its own name.
            self._foreign_qualifiers |= {alias.name.lower() for alias in tree.find_all(exp.TableAlias)}
        self._foreign_qualifiers -= set(map(qualifier_of, (*write.targets, *self._rereads)))
        keys = ("where", "from_", "using", "order", "this")
        self._selection = [clause for key in keys for clause in _as_list(write.node.args.get(key))]
        self._selection += (query.this for query in tree.find_all(exp.CTE) if isinstance(query.this, exp.Query))
        """The clauses that decide which rows are changed."""

    # ---- Statements

    def of_insert(self) -> Iterator[Evidence]:
        node = self._write.node
        conflict = node.args.get("conflict")
        source = node.args.get("expression")
        has_listed_rows = source is None or isinstance(source, exp.Values)
        keys = [column.name.lower() for key in conflict_keys(node) for column in key.find_all(exp.Column)]
        key_values = [row.get(key) for row in self._write.new_rows for key in keys]
        if any(value is not None and any(map(is_volatile, value.walk())) for value in key_values):
            yield Evidence(False)
        if not keys:
            key_values = [row.get(key) for row in self._write.new_rows for key in self._possible_keys()]
        for premises in self._accumulations():
            yield Evidence(False, premises, not has_listed_rows or bool(conflict and conflict.args.get("where")))
        if source is None or has_listed_rows:
            has_own_keys = bool(key_values) and all(each is not None and self._is_own_key(each) for each in key_values)
        else:
            columns = [column.name.lower() for column in node.this.expressions]
            selected = dict(zip(columns, source.expressions, strict=False))
            has_own_keys = bool(keys) and set(columns) >= set(keys) and not self._rereads and _is_repeatable(source)
            has_own_keys = has_own_keys and all(self._is_own_key(selected.get(key, source)) for key in keys)
        if has_own_keys and self._is_in_index() and self._copies_fixed_values() and self._has_stable_values():
            operands = filter(None, map(operand_of, key_values))
            yield Evidence(True, tuple(partial(_may_differ, operand, _NULL) for operand in operands))
        if not self._assigned:
            yield Evidence(False, needs_row_count=bool(conflict or node.args.get("ignore")) or not has_listed_rows)

    def of_update(self) -> Iterator[Evidence]:
        may_skip_rows = any(
            self._assigned_columns_in(clause) or clause.find(exp.Query, exp.From) for clause in self._selection
        )
        for premises in self._accumulations():
            yield Evidence(False, premises, may_skip_rows)
        # Otherwise, a row that did not match is unchanged, and so does not match the second time either.
        choices = [query for query in self._choices() if query is None or self._selects_by_assigned_column(query)]
        for query in filter(None, choices):
            for test in conjuncts(query.args.get("where")):
                if (falsified := self._falsification(test)) is not None:
                    yield from self._takes_next_rows(query, falsified)
        if not choices and self._has_stable_values() and self._has_repeatable_selection():
            yield Evidence(True)

    def of_delete(self) -> Iterator[Evidence]:
        choices = self._choices()
        for query in filter(None, choices):
            yield from self._takes_next_rows(query, ())
        if not choices and self._has_repeatable_selection():
            yield Evidence(True)

    # ---- The new rows of an upsert

    def _possible_keys(self) -> list[str]:
        """Return the columns that may be the key of an upsert which names none.

        They are those that it does not update or, since some ORMs update all, those that get their inserted values.
        """
        columns = [column.name.lower() for column in self._write.node.this.expressions] if self._assigned else []
        copied = [column for column, value in self._write.assignments if self._write.inserted_column(value) == column]
        return [column for column in columns if column not in self._assigned] or copied

    def _may_change(self, value: exp.Expr) -> bool:
        """Return whether a value in a new row may differ in a repetition, other than by the time or a default."""
        may_reread = bool(self._rereads) and value.find(exp.Query) is not None
        return may_reread or not (is_default(value) or _is_repeatable(value))

    def _is_own_key(self, value: exp.Expr) -> bool:
        return not (self._may_change(value) or is_default(value) or any(map(_reads_clock, value.walk())))

    def _copies_fixed_values(self) -> bool:
        """Return whether the values that an upsert takes from its new rows are the same in a repetition."""
        copied = {self._write.inserted_column(node) for _, value in self._write.assignments for node in value.walk()}
        rows = self._write.new_rows
        return not any(self._may_change(value) for row in rows for column, value in row.items() if column in copied)

    def _is_in_index(self) -> bool:
        """Return whether the new rows pass the condition of a partial index, such as `deleted_at IS NULL`."""
        for test in conjuncts(self._write.node.args["conflict"].args.get("index_predicate")):
            if not isinstance(test, exp.Is) or not isinstance(test.expression, exp.Null) or test.args.get("negate"):
                return False
            column = test.this.name.lower()
            values = [row.get(column, exp.Null()) for row in self._write.new_rows]
            if not isinstance(test.this, exp.Column) or not values or any(operand_of(each) != _NULL for each in values):
                return False
            if column in self._assigned and operand_of(self._assigned[column]) != _NULL:
                return False
        return True

    # ---- The choice of rows

    def _has_repeatable_selection(self) -> bool:
        """Return whether a repetition selects no further rows. A subquery that picks some rows may read a view."""
        own_queries = {id(table.parent_select) for table in self._rereads}
        queries = (query for clause in self._selection for query in clause.find_all(exp.Query))
        picks_rows = any(
            id(query) not in own_queries and (query.args.get("limit") or _selects_extreme(query)) for query in queries
        )
        return not picks_rows and all(map(_is_repeatable, self._selection))

    def _choices(self) -> list[exp.Expr | None]:
        """Return the queries in which one row of the table decides about another. None stands for a self-join."""
        queries = [table.parent_select for table in self._rereads]
        choices: list[exp.Expr | None] = [each for each in queries if each is None or not _tests_each_row(each)]
        return [*choices, self._write.node] if self._write.node.args.get("limit") else choices

    def _selects_by_assigned_column(self, query: exp.Expr) -> bool:
        if query is self._write.node:
            return any(map(self._assigned_columns_in, self._selection))
        return bool(self._assigned_columns_in(query))

    def _takes_next_rows(self, query: exp.Expr, premises: _Premises) -> Iterator[Evidence]:
        """Yield the evidence that a query with a limit hands out rows. A batch that is not returned may be a purge."""
        limit = query.args.get("limit")
        size = limit and operand_of(limit.args.get("expression") or limit.args.get("count"))
        if _selects_extreme(query) or (limit and (self._write.node.args.get("returning") or size is None)):
            yield Evidence(False, premises, needs_row_count=True)
        elif size is not None:
            yield Evidence(False, (*premises, partial(_are_equal, size, _ONE)), needs_row_count=True)

    def _falsification(self, test: exp.Expr) -> _Premises | None:
        """Return the premises under which an updated row fails a test that it passed, or None if it may not."""
        is_negated = isinstance(test, exp.Not)
        test = unwrap(test.this) if is_negated else test
        is_negated ^= isinstance(test, exp.NEQ) or bool(test.args.get("negate"))
        column = test
        if isinstance(test, exp.Column):
            accepted = [Operand(writes.TRUE)]
        elif isinstance(test, exp.EQ | exp.NEQ | exp.Is | exp.In):
            sides = [test.this, *(test.expressions or _as_list(test.args.get("expression")))]
            column, *others = sorted(map(unwrap, sides), key=lambda side: not isinstance(side, exp.Column))
            accepted = list(filter(None, map(operand_of, others)))
            if not 0 < len(accepted) == len(others):
                return None
        else:
            return None
        new_value = self._assigned.get(next(iter(self._assigned_columns_in(column)), ""))
        if new_value is None or not isinstance(column, exp.Column):
            return None
        if (new := operand_of(new_value)) is None:
            return () if _is_current_time(new_value) and accepted == [_NULL] and not is_negated else None
        if is_negated:
            return (partial(_are_equal, new, accepted[0]),)
        return tuple(partial(_differ, new, each) for each in accepted)

    # ---- The new values

    def _assigned_columns_in(self, node: exp.Expr) -> set[str]:
        """Return the assigned columns that an expression may read."""
        columns = (each for each in node.find_all(exp.Column) if each.table.lower() not in self._foreign_qualifiers)
        return {column.name.lower() for column in columns} & self._assigned.keys()

    def _is_fixed(self, node: exp.Expr) -> bool:
        """Return whether an expression has the same value in a repetition."""
        return _is_repeatable(node) and not self._assigned_columns_in(node)

    def _has_stable_values(self) -> bool:
        return all(self._is_stable(unwrap(value), column) for column, value in self._write.assignments)

    def _is_stable(self, node: exp.Expr, column: str) -> bool:
        if self._is_fixed(node):
            return True
        if isinstance(node, exp.Case | exp.If):  # It keeps the old value, or sets a single other one.
            tests, results = _branches(node)
            others = [each for each in results if not self._write.is_stored_value(each, column)]
            reads_only_itself = all(
                _is_repeatable(test) and self._assigned_columns_in(test) <= {column} for test in tests
            )
            has_fixed_tests = all(map(self._is_fixed, tests))  # So an ORM's bulk update chooses by the key.
            if all(map(_is_current_time, others)):  # An ORM's upsert touches `updated_at` only if the row differs.
                return True
            return all(map(self._is_fixed, others)) and (has_fixed_tests or (reads_only_itself and len(others) <= 1))
        is_stable_operation = isinstance(node, _STABLE_OPERATIONS) or function_name(node) == "jsonb_set"
        arguments = list(node.iter_expressions()) if is_stable_operation else [node]
        return all(self._is_fixed(each) or self._is_old_value(each, column) for each in arguments)

    def _is_old_value(self, node: exp.Expr, column: str) -> bool:
        return self._write.is_stored_value(node, column) and self._assigned_columns_in(node) == {column}

    def _accumulations(self) -> Iterator[_Premises]:
        for column, value in self._write.assignments:
            if (premises := self._accumulation(value, column)) is not None:
                yield premises

    def _accumulation(self, node: exp.Expr, column: str) -> _Premises | None:
        """Return the premises under which an expression changes a column each time, or None if it may not."""
        node = unwrap(node)
        if isinstance(node, exp.Case | exp.If):
            return self._conditional_accumulation(node, column)
        arguments = [each for each in node.iter_expressions() if not isinstance(each, exp.Var)]
        dependent = [each for each in arguments if self._assigned_columns_in(each)]
        if len(dependent) != 1:
            return None
        others = [each for each in arguments if each is not dependent[0]]
        base = unwrap(dependent[0])
        is_bounded = isinstance(node, _ADDITIONS) and isinstance(base, exp.Greatest | exp.Least)  # GREATEST(n, 0) + 1
        if not any(
            self._write.is_stored_value(each, column) for each in (base.iter_expressions() if is_bounded else [base])
        ):
            passes_on = isinstance(node, (*_BOUNDS, *_ADDITIONS, *_APPENDS, exp.DPipe, exp.Round, exp.Mod))
            return (
                self._accumulation(dependent[0], column)
                if passes_on or function_name(node) == "last_insert_id"
                else None
            )
        amounts = list(filter(None, map(self._write.operand, others)))
        if isinstance(node, _ADDITIONS):
            # Subtracting a text removes a key from JSON.
            are_amounts = [partial(_may_be_amount, amount) for amount in amounts if isinstance(node, exp.Sub)]
            return (*are_amounts, *(partial(_may_differ, amount, _ZERO) for amount in amounts))
        if isinstance(node, exp.Mul | exp.Div):
            return tuple(partial(_may_differ, amount, neutral) for amount in amounts for neutral in (_ZERO, _ONE))
        if isinstance(node, exp.DPipe):  # It appends to a text or an array, but merges JSON objects.
            if isinstance(unwrap(others[0]), exp.Array):
                return ()
            is_map = any(each.this is exp.DType.HSTORE for each in node.find_all(exp.DataType))
            return (
                (partial(_is_scalar, amounts[0]), partial(_may_have_text, amounts)) if amounts and not is_map else None
            )
        if isinstance(node, exp.Concat) and len(amounts) == len(others):
            return (partial(_may_have_text, amounts),)
        return () if isinstance(node, (*_APPENDS, exp.Not, exp.Neg)) else None

    def _conditional_accumulation(self, node: exp.Expr, column: str) -> _Premises | None:
        """Handle a choice whose branches all accumulate, or that only keeps a counter within its bounds."""
        tests, results = _branches(node)
        accumulations = [each for result in results if (each := self._accumulation(result, column)) is not None]
        is_bound = all(
            isinstance(test, _THRESHOLD_TESTS)
            and self._assigned_columns_in(test) == {column}
            and all(
                isinstance(part, exp.Binary | exp.Column | exp.Identifier) or operand_of(part) for part in test.walk()
            )
            for test in map(unwrap, tests)
        )
        return accumulations[0] if accumulations and (is_bound or len(accumulations) == len(results)) else None


def _as_list(argument: object) -> list[exp.Expr]:
    """Return the nodes in an argument of a node, which may be a node, a list, a flag or None."""
    return [each for each in (argument if isinstance(argument, list) else [argument]) if isinstance(each, exp.Expr)]


def _is_repeatable(node: exp.Expr) -> bool:
    """Return whether an expression depends only on the data and the time."""
    return not any(
        is_volatile(each)
        or is_unknown_function(each)
        or is_default(each)
        or isinstance(each, exp.PropertyEQ)  # @a := 1
        for each in node.walk()
    )


def _may_be_same(first: exp.Table, second: exp.Table) -> bool:
    """Return whether two references may mean one table. Either may leave out the schema."""
    schemas = {first.db.lower(), second.db.lower()} - {""}
    return first.name.lower() == second.name.lower() and len(schemas) <= 1


def _selects_extreme(query: exp.Expr) -> bool:
    return any(isinstance(each.unalias(), exp.Min | exp.Max) for each in query.expressions)


def _reads_clock(node: exp.Expr) -> bool:
    clocks = (exp.CurrentTimestamp, exp.CurrentTime, exp.Localtimestamp, exp.UtcTimestamp)
    return isinstance(node, clocks) or function_name(node) in _CLOCKS


def _is_current_time(node: exp.Expr) -> bool:
    return isinstance(node, exp.CurrentTimestamp) or function_name(node) == "now"


def _branches(choice: exp.Expr) -> tuple[list[exp.Expr], list[exp.Expr]]:
    """Return the tests and the results of CASE or IF."""
    branches = choice.args["ifs"] if isinstance(choice, exp.Case) else [choice]
    subject = _as_list(choice.this) if isinstance(choice, exp.Case) else []
    otherwise = choice.args.get("default") or choice.args.get("false") or exp.Null()
    return [*subject, *(each.this for each in branches)], [*(each.args["true"] for each in branches), otherwise]


def _tests_each_row(query: exp.Select) -> bool:
    """Return whether a query only filters rows, as in `id IN (SELECT id FROM ...)`, which ORMs write for a join."""
    test = query.parent.parent if isinstance(query.parent, exp.Subquery) else None
    if not isinstance(test, exp.In) or query.args.get("limit") or query.find(exp.AggFunc, exp.Window):
        return False
    outer = [column.name.lower() for column in test.this.find_all(exp.Column)]
    return outer == [each.unalias().name.lower() for each in query.expressions]
