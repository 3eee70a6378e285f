"""What faults that refuse statements of SQL have in common."""

from __future__ import annotations

import re
from typing import Any, Final

from raftchaos.model.parameters.statements import StatementFaultParameters
from raftchaos.patterns import Glob
from raftchaos.proxy.refusing import RefusingFault

_COMMENT: Final = re.compile(r"/\*.*?(?:\*/|\Z)|--[^\n]*", re.DOTALL)
"""One that does not end is the rest of the text: else the search would begin anew at each /*, and take long."""
_WRITES: Final = re.compile(
    r"(?:with\b.*?\b)?"
    r"(insert|update|delete|merge|replace|truncate|copy|load|(?:create|alter|drop)(?: \w+)?|grant|revoke)\b"
    r"|select\b.*\b(for (?:no key )?(?:update|(?:key )?share))\b"
)
_CONTROLS: Final = re.compile(
    r"(abort|begin|close|commit|deallocate|discard|end|listen|release|reset|rollback|savepoint|set|show|start|unlisten)\b"
)
"""They are never refused: pools send them to clean connections."""


class StatementFault(RefusingFault):
    """A fault that refuses statements."""

    def __init__(self, parameters: StatementFaultParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        wanted = parameters.match and parameters.match.statement
        self._wanted = [Glob(text) for text in wanted or ()]

    def command(self, statement: str, *, reads: bool = False) -> str:
        """What the statement does, such as UPDATE, if it is to be refused; else "". `reads`: also one that reads."""
        text = " ".join(_COMMENT.sub(" ", statement).lower().split())
        if not text or _CONTROLS.match(text):
            return ""
        found = _WRITES.match(text)
        if not (any(one.matches(text) for one in self._wanted) if self._wanted else found or reads):
            self.unmatched()
            return ""
        return (found[1] or f"select {found[2]}" if found else text.split()[0]).upper()

    def kind(self, request: Any) -> str:
        return "statements"
