"""Names statements of SQL by what they do and to which table, such as `update orders`. Pure.

Nothing behind the beginning of the first literal is read, so no value can be in a name, however a server quotes them.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

from raftchaos.core.measures.operations import REST

_OF_TABLES: Final = {
    b"select": b"from",
    b"delete": b"from",
    b"insert": b"into",
    b"replace": b"into",
    b"merge": b"into",
    **dict.fromkeys((b"update", b"copy", b"call", b"truncate", b"lock"), b""),
}
"""With the word that comes before the table."""
_VERBS: Final = frozenset(
    b"abort alter analyze begin checkpoint close commit create deallocate declare describe discard do drop end execute"
    b" explain fetch flush grant kill listen load move notify prepare refresh reindex release reset revoke rollback"
    b" savepoint set show start table unlisten unlock use vacuum values xa".split()
)
_MODIFIERS: Final = frozenset((b"only", b"table", b"tables", b"ignore", b"low_priority", b"lateral"))
_UNREAD: Final = {
    False: re.compile(rb"/\*.*?(?:\*/|\Z)|--[^\n]*|(?:'|\$(?!\d)).*", re.DOTALL),
    True: re.compile(rb"/\*.*?(?:\*/|\Z)|(?:--|#)[^\n]*|['\"].*", re.DOTALL),
}
"""Comments, and all from the first literal on; by whether double quotes make literals."""
_TOKEN: Final = re.compile(rb"[\w.\"`\x80-\xff]+|[();]")
_TABLE: Final = re.compile(rb"[a-z_][\w.]{0,62}")
_NUMBER: Final = re.compile(rb"\d{3,}")  # of a partition or a tenant


def name_of(statement: bytes, *, mysql: bool = False) -> str:
    """The name of a statement, or of its beginning; REST if it is of no known kind. `mysql`: in that dialect."""
    name = _name(statement.partition(b"=")[0], mysql)  # the same for all values that are compared
    return name if " " in name else _name(statement, mysql)


@lru_cache(maxsize=512)
def _name(statement: bytes, mysql: bool) -> str:
    verb = b""
    depth = 0
    before = b""
    for place, found in enumerate(_TOKEN.finditer(_UNREAD[mysql].sub(b" ", statement))):
        word = found[0].lower()
        if verb and not depth and not before and word not in _MODIFIERS:  # the table is due
            table = word.translate(None, b'"`')
            return (verb + b" " + _NUMBER.sub(b"N", table) if _TABLE.fullmatch(table) else verb).decode()
        if word in (b"(", b")"):
            depth += 1 if word == b"(" else -1
        elif word == b";" and verb:
            break
        elif depth:
            continue
        elif verb:
            before = b"" if word == before else before
        elif word in _OF_TABLES:
            verb = word
            before = _OF_TABLES[word]
        elif not place and word != b"with":
            return word.decode() if word in _VERBS else REST
    return verb.decode() or REST
