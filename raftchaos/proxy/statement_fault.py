"""What faults that refuse statements of SQL have in common."""

from __future__ import annotations

import re
from typing import Any, Final

from raftchaos.model.parameters.statements import StatementFaultParameters
from raftchaos.patterns import Glob
from raftchaos.proxy.refusing import RefusingFault

_COMMENT: Final = re.compile(r"/\*.*?(?:\*/|\Z)|--[^\n]*", re.DOTALL)
"""One that does not end is the rest of the text: else the search would begin anew at each /*, and take long."""
_LITERAL: Final = re.compile(r"'[^']*+'?")
_PARTS: Final = 16  # statements of one text that are looked at
_WRITES: Final = re.compile(
    r"(?:with\b.*?\b)?"
    r"(insert|update|delete|merge|replace|truncate|copy(?= [^ (]+(?: ?\([^()]*\))? from\b)|load"
    r"|(?:create|alter|drop)(?: \w+)?|grant|revoke)\b"
    r"|select\b.*\b(for (?:no key )?(?:update|(?:key )?share))\b"
)
_CONTROLS: Final = re.compile(
    r"(abort|begin|close|commit|deallocate|discard|end|listen|release|reset|rollback|savepoint|set|show|start|unlisten)\b"
)
"""They are never refused, but a commit that a matcher names: pools send them to clean connections."""


class StatementFault(RefusingFault):
    """A fault that refuses statements."""

    def __init__(self, parameters: StatementFaultParameters, seed: int) -> None:
        super().__init__(parameters, seed)
        wanted = parameters.match and parameters.match.query
        texts = [" ".join(text.lower().split()) for text in wanted or ()]
        self._wanted = [Glob(text) for text in texts]
        self._commits = any(text.startswith("commit") for text in texts)
        self.chooses = bool(texts)
        """A matcher chooses its statements, so the server as a whole is in no other state."""

    def command(self, statement: str, *, reads: bool = False) -> str | None:
        """What the statement does, such as UPDATE, if it is to be refused; else None. `reads`: also one that reads."""
        text = " ".join(_COMMENT.sub(" ", statement).lower().split())
        parts = [part.strip() for part in _LITERAL.sub("''", text).split(";", _PARTS)]
        if self._commits and parts[0] == "commit":
            return "COMMIT"
        parts = [part for part in parts if part and not _CONTROLS.match(part)]
        if not parts:
            return None
        found = next(filter(None, map(_WRITES.match, parts)), None)
        if not (any(one.matches(text) for one in self._wanted) if self._wanted else found or reads):
            self.unmatched()
            return None
        return (found[1] or f"select {found[2]}" if found else parts[0].split()[0]).upper()

    def kind(self, request: Any) -> str:
        return "statements"
