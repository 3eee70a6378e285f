"""Rewrites a simple MERGE as the upsert that has the same effect, so that one analysis serves both."""

from collections.abc import Mapping

from sqlglot import exp

from raftchaos.proxy.protocols.sql_parser.expressions import conjuncts, qualifier_of, unwrap


def as_upsert(merge: exp.Merge) -> exp.Insert | None:
    """Return the `INSERT ... ON CONFLICT` that a MERGE amounts to, or None if it is not that simple.

    The MERGE must have one row of values as its source, insert it unless its key matches, and otherwise at most update.
    """
    source = merge.args["using"]
    row = _single_row(source)
    if row is None or merge.args.get("with_") or not merge.args.get("on"):
        return None

    def with_value(node: exp.Expr) -> exp.Expr:
        is_from_source = isinstance(node, exp.Column) and node.table.lower() in ("", source.alias.lower())
        return row[node.name.lower()].copy() if is_from_source and node.name.lower() in row else node

    clauses = merge.args["whens"].expressions
    inserts = [clause.args["then"] for clause in clauses if isinstance(clause.args["then"], exp.Insert)]
    updates = [clause.args["then"] for clause in clauses if isinstance(clause.args["then"], exp.Update)]
    has_conditions = any(clause.args.get("condition") or clause.args.get("source") for clause in clauses)
    if has_conditions or len(inserts) != 1 or len(clauses) != 1 + len(updates) or len(updates) > 1:
        return None
    columns = inserts[0].this
    values = inserts[0].expression
    if not isinstance(columns, exp.Tuple) or not isinstance(values, exp.Tuple):
        return None
    values = values.transform(with_value)
    new_row = {
        column.name.lower(): value for column, value in zip(columns.expressions, values.expressions, strict=False)
    }
    tests = conjuncts(exp.Where(this=merge.args["on"].transform(with_value)))
    keys = [_key_column(test, qualifier_of(merge.this), new_row) for test in tests]
    if None in keys:
        return None
    assignments = [
        exp.EQ(this=assignment.this.copy(), expression=assignment.expression.transform(with_value))
        for update in updates
        for assignment in update.expressions
    ]
    return exp.Insert(
        this=exp.Schema(this=merge.this.copy(), expressions=[exp.to_identifier(column) for column in new_row]),
        expression=exp.Values(expressions=[values]),
        conflict=exp.OnConflict(conflict_keys=[exp.column(key) for key in keys if key], expressions=assignments),
        returning=merge.args.get("returning"),
    )


def _single_row(source: exp.Expr) -> dict[str, exp.Expr] | None:
    """Return the values by their columns if a source is one row after VALUES, or a SELECT without any clause."""
    query = source.unnest()
    if isinstance(query, exp.Values) and len(query.expressions) == 1:
        values = query.expressions[0].expressions
    elif isinstance(query, exp.Select) and all(each.arg_key == "expressions" for each in query.iter_expressions()):
        values = query.expressions
    else:
        return None
    if any(isinstance(node, exp.Func) and not isinstance(node, exp.Cast) for each in values for node in each.walk()):
        return None  # A function may return several rows.
    names = source.alias_column_names or [value.alias for value in values]
    return {name.lower(): value.unalias() for name, value in zip(names, values, strict=False)}


def _key_column(test: exp.Expr, target: str, new_row: Mapping[str, exp.Expr]) -> str | None:
    """Return the column of the target that a test compares with its value in the new row, or None."""
    if isinstance(test, exp.EQ):
        for column, value in ((test.this, test.expression), (test.expression, test.this)):
            is_of_target = isinstance(column, exp.Column) and column.table.lower() in ("", target)
            if is_of_target and unwrap(new_row.get(column.name.lower(), test)) == unwrap(value):
                return str(column.name.lower())
    return None
