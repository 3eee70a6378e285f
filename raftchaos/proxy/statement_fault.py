"""A `StatementFault` is a `RefusingFault` for SQL, which classifies statements with regular expressions."""

from __future__ import annotations

import re
from typing import Any, Final

from raftchaos.model.parameters.statements import StatementFaultParameters
from raftchaos.patterns import Glob
from raftchaos.proxy.refusing import RefusingFault

_SQL_COMMENT: Final = re.compile(r"/\*.*?(?:\*/|\Z)|--[^\n]*", re.DOTALL)
"""An SQL comment. An unterminated one takes the rest of the text, to avoid a slow new search at each `/*`."""
_STRING_LITERAL: Final = re.compile(r"'[^']*+'?")
_MAX_STATEMENT_SPLITS: Final = 16  # A query text is split into statements at no more than this many semicolons.
_WRITE_STATEMENT: Final = re.compile(
    r"(?:with\b.*?\b)?"
    r"(insert|update|delete|merge|replace|truncate|copy(?= [^ (]+(?: ?\([^()]*\))? from\b)|load"
    r"|(?:create|alter|drop)(?: \w+)?|grant|revoke)\b"
    r"|select\b.*\b(for (?:no key )?(?:update|(?:key )?share))\b"
)
"""A statement that writes (group 1 is its command), or a SELECT that locks rows (group 2 is its locking clause)."""
_CONTROL_STATEMENT: Final = re.compile(
    r"(abort|begin|close|commit|deallocate|discard|end|listen|release|reset|rollback|savepoint|set|show|start|unlisten)\b"
)
"""A statement that controls the session or a transaction.

Connection pools send these to clean up connections, so they are never refused, except for a COMMIT that a matcher
names.
"""


class StatementFault(RefusingFault):
    """A fault that refuses SQL statements: those that its matcher names, or by default those that write."""

    def __init__(self, parameters: StatementFaultParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        queries = parameters.match and parameters.match.query
        patterns = [" ".join(query.lower().split()) for query in queries or ()]
        self._query_globs = [Glob(pattern) for pattern in patterns]
        self._refuses_commits = any(pattern.startswith("commit") for pattern in patterns)
        self.has_query_matcher = bool(patterns)
        """Whether a matcher selects the statements. If so, the server as a whole still reports its true state."""

    def command_to_refuse(self, statement: str, *, include_reads: bool = False) -> str | None:
        """Return the SQL command, such as "UPDATE", if the statement should be refused, and otherwise None.

        Args:
            include_reads: Whether to also refuse statements that only read.
        """
        text = " ".join(_SQL_COMMENT.sub(" ", statement).lower().split())
        parts = [part.strip() for part in _STRING_LITERAL.sub("''", text).split(";", _MAX_STATEMENT_SPLITS)]
        if self._refuses_commits and parts[0] == "commit":
            return "COMMIT"
        parts = [part for part in parts if part and not _CONTROL_STATEMENT.match(part)]
        if not parts:
            return None
        write = next(filter(None, map(_WRITE_STATEMENT.match, parts)), None)
        if self._query_globs:
            is_selected = any(glob.matches(text) for glob in self._query_globs)
        else:
            is_selected = write is not None or include_reads
        if not is_selected:
            self.count_unmatched()
            return None
        if write is None:
            return parts[0].split()[0].upper()
        return (write[1] or f"select {write[2]}").upper()

    def counter_name(self, request: Any) -> str:
        return "statements"
