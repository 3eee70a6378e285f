"""Reads what a scan needs to know of SQL statements, with the parser sqlglot.

Only a proxy that records for a scan imports this package, at its first statement. A statement passes these modules:

- `literals` takes out its values. What remains is its *shape*, which all executions of the same code share.
- `syntax` parses a shape within fixed limits. What exceeds them, or cannot be parsed, is unknown. It marks
  the calls of functions that `functions` does not list. `merge` rewrites a simple MERGE as an upsert.
- `templates` derives the facts of a shape, and caches them. It asks `idempotence` what a repeated write does, and both
  use the helpers for syntax trees in `expressions`.
- `queries` fills templates with the values of one call, and combines the statements of a query.

The parser never gets a value, so none can appear in its errors, its log or the cache.
"""
