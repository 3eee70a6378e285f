"""The base class of faults that refuse SQL statements."""

import re
from typing import Any, Final

from raftchaos.common.schema.safe_regex import Glob
from raftchaos.proxy.faults.base.refusal import RefusingFault
from raftchaos.proxy.protocols.sql_statements import split_statements, write_command
from raftchaos.proxy.spec.sql_parameters import StatementFaultParameters

_SQL_COMMENT: Final = re.compile(r"/\*.*?(?:\*/|\Z)|--[^\n]*", re.DOTALL)
"""An SQL comment. An unterminated comment extends to the end of the text, which avoids rescanning at each `/*`."""
_CONTROL_STATEMENT: Final = re.compile(
    r"(abort|begin|close|commit|deallocate|discard|end|release|reset|rollback|savepoint|set|show|start|unlisten)\b"
)
"""A statement that controls the session or a transaction.

Connection pools send these to clean up connections, so they are never refused. The exception is COMMIT, which is
refused if a pattern in `match.query` starts with "commit". The parameter `call` can name any of them.
"""


class StatementFault(RefusingFault):
    """A fault that refuses the SQL statements that match `match.query`, or by default all statements that write.

    A statement that the parameter `call` selects is refused even if it does not write.
    """

    def __init__(self, parameters: StatementFaultParameters, seed: int, *, is_read_only: bool) -> None:
        super().__init__(parameters, seed)
        self.spares_new_connections = parameters.only_open_connections
        queries = parameters.match and parameters.match.query
        patterns = [" ".join(query.lower().split()) for query in queries or ()]
        self._query_globs = [Glob(pattern) for pattern in patterns]
        self._refuses_commits = any(pattern.startswith("commit") for pattern in patterns)
        self.imitates_replica = is_read_only and not patterns and self.probability == 1 and self.call_selector is None

    def command_to_refuse(self, statement: str, *, include_reads: bool = False) -> str | None:
        """Return the SQL command, such as "UPDATE", if the statement should be refused, and otherwise None.

        Args:
            include_reads: Whether to also refuse statements that only read.
        """
        mysql = self.protocol == "mysql"
        statements = [piece.text for piece in split_statements(statement.encode(), mysql=mysql)]
        if self._refuses_commits and statements[:1] == ["commit"]:
            return "COMMIT"
        is_selected_call = self.call_selector is not None
        statements = [
            piece for piece in statements if piece and (is_selected_call or not _CONTROL_STATEMENT.match(piece))
        ]
        if not statements:
            return None
        command = next(filter(None, (write_command(piece, mysql=mysql) for piece in statements)), None)
        if self._query_globs:
            text = " ".join(_SQL_COMMENT.sub(" ", statement).lower().split())
            is_selected = any(glob.matches(text) for glob in self._query_globs)
        else:
            is_selected = command is not None or include_reads or is_selected_call
        if not is_selected:
            self.count_unmatched()
            return None
        return command or statements[0].split()[0].upper()

    def counter_name(self, request: Any) -> str:
        return "statements"
