"""Reads what a scan needs to know of SQL statements, with the parser sqlglot.

Only a proxy that records for a scan imports this package, at its first statement. A statement passes these modules:

- `literals` takes out its values. What remains is its *shape*, which all executions of the same code share.
- `syntax` parses a shape within fixed limits. What exceeds them, or cannot be parsed, is unknown. It marks
  the calls of functions that `functions` does not list. `merge` rewrites a simple MERGE as an upsert.
- `templates` derives the facts of a shape, and caches them. It asks `idempotence` what a repeated write does, and both
  use the helpers for syntax trees in `expressions`.
- `queries` fills templates with the values of one call, and combines the statements of a query.

The parser never gets a value, so none can appear in its errors, its log or the cache.

A driver that puts the values into the text still hits that cache. `sql_calls` also caches the whole analysis of a short
query by its text, with the values. That cache stays in the proxy.

Beyond these limits, it is unknown whether a query writes, and whether a write is idempotent:

- A query is read up to 256 KiB and 200 statements, with 64 KiB outside of its literals.
- A statement may have 12,000 tokens, 20,000 values, 24 levels of parentheses, and 4 joins without a condition. It may
  nest 80 operations, or 600 with AND, OR and UNION. A write may have 64 tables.
- Of a statement that was prepared while no fault needed calls, 4 KiB are known.

Of the rows of a plain INSERT, and of a list after IN in a SELECT, only the first ones are parsed.
"""
