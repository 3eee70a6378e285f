"""Describes SQL statements as calls, such as `UPDATE orders`."""

from __future__ import annotations

import re
from typing import Final

from raftchaos.core.stats.operations import OTHER_OPERATIONS
from raftchaos.model.calls import CallKind, CallProtocol
from raftchaos.proxy.calls.call import CallDescription
from raftchaos.proxy.protocols.sql_names import statement_name

_KIND_BY_VERB: Final = {
    **dict.fromkeys(("select", "table", "values", "fetch", "explain", "describe"), CallKind.READ),
    **dict.fromkeys(("insert", "update", "delete", "replace", "merge", "truncate", "load"), CallKind.WRITE),
    **dict.fromkeys(("create", "alter", "drop", "grant", "revoke"), CallKind.WRITE),
    **dict.fromkeys(("begin", "start"), CallKind.BEGIN),
    **dict.fromkeys(("commit", "end"), CallKind.COMMIT),
    **dict.fromkeys(("rollback", "abort"), CallKind.ROLLBACK),
    **dict.fromkeys(("set", "show", "reset", "discard", "use", "prepare", "deallocate", "close"), CallKind.CONTROL),
    **dict.fromkeys(("savepoint", "release", "listen", "unlisten", "lock", "unlock"), CallKind.CONTROL),
}
_COMMENT_OR_STRING: Final = re.compile(rb"/\*.*?(?:\*/|\Z)|--[^\n]*|'[^']*+'?", re.DOTALL)
_SESSION_CONTROL: Final = re.compile(
    rb"[\s;]*+\Z"  # Pools check a connection with an empty statement,
    rb"|\s*+select\s++1[\s;]*+\Z"  # or with a constant.
    rb"|\s*+select\s++pg_advisory_unlock_all\b"  # asyncpg's pool resets a connection with this.
    rb"|\s*+rollback\s++(?:(?:work|transaction)\s++)?to\b"  # A rollback to a savepoint does not end the transaction.
)
_WRITING_SUBQUERY: Final = re.compile(rb"\s*+with\b.*?\(\s*+(?:insert|update|delete)\b", re.DOTALL)
_FUNCTION_CALL: Final = re.compile(
    rb"\s*+select\s++(?:[\w\s,.*\"`]*?\bfrom\s++|(?!.*\bfrom\b))(?P<name>[\w.\"`]++)\s*+\(", re.DOTALL
)
"""A query of a function instead of a table, such as `SELECT place_order(1)`. The function may write."""
_BUILT_IN_FUNCTION: Final = re.compile(
    rb"(?:pg_|current_|jsonb?_).*|now|version|database|sleep|cast|coalesce|set_config|last_insert_id|lastval|currval"
    rb"|nextval|unnest|generate_series"
)
_UPSERT: Final = re.compile(rb"\bon\s++(?:conflict|duplicate\s++key)\b|\binsert\s++ignore\b|\bwhere\s++not\s++exists\b")
_RELATIVE_ASSIGNMENT: Final = re.compile(rb"=[\s(]*+[a-z_\"`][\w.\"`]*+\s*+(?:[-+*/]|\|\|)")
"""An assignment that depends on the old value of a column, such as `stock = stock - 1`."""
_ROW_CHANGING_VERBS: Final = ("update", "delete", "replace", "merge", "truncate")


def describe_statement(protocol: CallProtocol, sql: bytes | None, *, in_transaction: bool) -> CallDescription:
    """Return the description of a statement.

    Args:
        sql: The start of the statement's text, or None for a prepared statement whose text is unknown.
        in_transaction: Whether a transaction is open before the statement.
    """
    if sql is None:
        return CallDescription(protocol, OTHER_OPERATIONS, CallKind.UNKNOWN, in_transaction=in_transaction)
    name = statement_name(sql, mysql=protocol is CallProtocol.MYSQL)
    verb, separator, table = name.partition(" ")
    text = _COMMENT_OR_STRING.sub(b" ", sql).lower()
    if _SESSION_CONTROL.match(text):
        kind = CallKind.CONTROL
    elif _WRITING_SUBQUERY.match(text):
        kind = CallKind.WRITE
    elif (function := _FUNCTION_CALL.match(text)) and not _BUILT_IN_FUNCTION.fullmatch(function["name"]):
        kind = CallKind.UNKNOWN
    else:
        kind = _KIND_BY_VERB.get(verb, CallKind.UNKNOWN)
    if kind is CallKind.WRITE:
        names_its_rows = verb in _ROW_CHANGING_VERBS or _UPSERT.search(text) is not None
        is_idempotent = names_its_rows and not _RELATIVE_ASSIGNMENT.search(text)
    else:
        is_idempotent = kind not in (CallKind.UNKNOWN, CallKind.COMMIT)
    if name != OTHER_OPERATIONS:
        name = verb.upper() + separator + table
    return CallDescription(protocol, name, kind, is_idempotent, in_transaction and kind is not CallKind.BEGIN)
