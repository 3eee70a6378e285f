"""The results of commands. The replicated state machine returns each result to the peer that proposed the command.

A result is a plain dict. It is either `{"ok": True, ...}`, or a *refusal* with the keys `ok` (False), `code`, `error`
and optionally a hint. The codes are those of `raftchaos.common.errors`, plus `STALE_TERM`, which only a deposed leader
receives. Except for the error and the hint, a result is part of the replicated state (see `dedup`).
"""

from collections.abc import Mapping
from typing import Any, Final

from raftchaos.common import limits
from raftchaos.common.errors import (
    Conflict,
    Halted,
    NotFound,
    OutcomeUnknown,
    RaftchaosError,
    Refused,
    Unauthenticated,
    UsageError,
    error_from_code,
)
from raftchaos.common.hints import HINT_KEYS, Hint, InspectWith, decode_hint, encode_hint
from raftchaos.common.text import clip, shorten_message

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


def raise_for_result(result: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the result of an applied command. If the result is a refusal, raise the error that it names.

    A refusal is `{"ok": False, "code": ..., "error": ...}` with an optional hint. Any other keys become the details of
    the error.
    """
    if result.get("ok", False):
        return result
    message = str(result.get("error") or "the cluster refused the command")
    details = {key: value for key, value in result.items() if key not in ("ok", "code", "error", *HINT_KEYS)}
    raise error_from_code(str(result.get("code", "refused")), message, hint=decode_hint(result), details=details)


def ok(**data: Any) -> CommandResult:
    """Return the result of a command that took effect."""
    return {"ok": True, **data}


def refuse(code: str, error: str, *, hint: Hint = "", **data: Any) -> CommandResult:
    """Return the result of a refused command. `error` is the message for the user."""
    refusal: CommandResult = {
        "ok": False,
        "code": code,
        "error": shorten_message(error, limits.MAX_RESULT_TEXT_LENGTH),
        **data,
    }
    if hint:
        refusal |= encode_hint(shorten_message(hint, limits.MAX_RESULT_TEXT_LENGTH) if isinstance(hint, str) else hint)
    return refusal


def task_not_found(task: str) -> CommandResult:
    """Return the refusal of a command about a task that does not exist or has ended."""
    return refuse(
        NOT_FOUND, f"there is no unfinished task {quoted(task)}", hint=InspectWith("raftchaos task list", "the tasks")
    )


def quoted(text: str) -> str:
    """Truncate and quote text for a message. Unlike `repr`, the output is the same in every Python version."""
    return f"'{clip(text, _MAX_QUOTED_BYTES).translate(_MASK_CONTROL_CHARACTERS)}'"
