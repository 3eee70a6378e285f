"""The results of commands. The replicated state machine returns each result to the peer that proposed the command.

A result is a plain dict that is identical on every peer. It is either `{"ok": True, ...}`, or a *refusal* with the keys
`ok` (False), `code`, `error` and optionally a hint. The codes are those of `raftchaos.errors`, plus `STALE_TERM`, which
only a deposed leader receives.
"""

from __future__ import annotations

from typing import Any, Final

from raftchaos import limits
from raftchaos.errors import (
    Conflict,
    Halted,
    NotFound,
    OutcomeUnknown,
    RaftchaosError,
    Refused,
    Unauthenticated,
    UsageError,
)
from raftchaos.hints import Hint, InspectWith, encode_hint

CommandResult = dict[str, Any]

REFUSED: Final = Refused.spec.code
HALTED: Final = Halted.spec.code
CONFLICT: Final = Conflict.spec.code
NOT_FOUND: Final = NotFound.spec.code
UNAUTHENTICATED: Final = Unauthenticated.spec.code
USAGE: Final = UsageError.spec.code
INTERNAL: Final = RaftchaosError.spec.code
OUTCOME_UNKNOWN: Final = OutcomeUnknown.spec.code
STALE_TERM: Final = "stale-term"
_MASK_CONTROL_CHARACTERS: Final = dict.fromkeys([*range(32), *range(127, 160)], "?")
_MAX_QUOTED_BYTES: Final = 120
_ELLIPSIS: Final = "…"


def ok(**data: Any) -> CommandResult:
    """Return the result of a command that took effect."""
    return {"ok": True, **data}


def refuse(code: str, error: str, *, hint: Hint = "", **data: Any) -> CommandResult:
    """Return the result of a refused command. `error` is the message for the user."""
    refusal: CommandResult = {"ok": False, "code": code, "error": clip(error, limits.MAX_RESULT_TEXT_LENGTH), **data}
    if hint:
        refusal |= encode_hint(clip(hint, limits.MAX_RESULT_TEXT_LENGTH) if isinstance(hint, str) else hint)
    return refusal


def task_not_found(task: str) -> CommandResult:
    """Return the refusal of a command about a task that does not exist or has ended."""
    return refuse(
        NOT_FOUND, f"there is no unfinished task {quoted(task)}", hint=InspectWith("raftchaos task list", "the tasks")
    )


def clip(text: str, max_bytes: int) -> str:
    """Truncate text to `max_bytes` of UTF-8, ending it with an ellipsis if anything was removed.

    Characters that UTF-8 cannot encode (lone surrogates) are replaced by "?".
    """
    encoded = text.encode("utf-8", "replace")
    if len(encoded) <= max_bytes:
        is_ascii = len(encoded) == len(text)
        return text if is_ascii else encoded.decode()
    kept_bytes = max(max_bytes - len(_ELLIPSIS.encode()), 0)
    return encoded[:kept_bytes].decode("utf-8", "ignore") + _ELLIPSIS


def quoted(text: str) -> str:
    """Truncate and quote text for a message. Unlike `repr`, the output is the same in every Python version."""
    return f"'{clip(text, _MAX_QUOTED_BYTES).translate(_MASK_CONTROL_CHARACTERS)}'"


def join_names(names: list[str], limit: int = 10) -> str:
    """Join the first `limit` names for a message, and say how many were left out."""
    joined = ", ".join(names[:limit])
    return joined if len(names) <= limit else f"{joined} and {len(names) - limit} more"
