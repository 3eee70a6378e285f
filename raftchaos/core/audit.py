"""The audit trail: what callers commanded, from where, with which outcome.

The replicated state has only the index of the newest record; the records are stored elsewhere (`Sink`), by each peer. A
repeated request or halt changes nothing and makes no record. Records contain no secret, hash of a secret, or key.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from raftchaos.core import commands
from raftchaos.core.answers import Answer
from raftchaos.core.callers import Caller
from raftchaos.core.commands import Command
from raftchaos.core.interfaces import Entry
from raftchaos.model.api.access import AuditBy, AuditLine, AuditOutcome
from raftchaos.records.record import to_plain

ACCEPTED: Final = "ok"
_TEXT: Final = 256  # characters of one text of a record
_ITEMS: Final = 10  # items of one list or map; the number of others is added
_DEPTH: Final = 3
_LEFT_OUT: Final[dict[type[Command], frozenset[str]]] = {
    commands.AdmitNode: frozenset({"key"}),
    commands.RegisterNode: frozenset({"capabilities"}),
    commands.CreateToken: frozenset({"digest"}),
    commands.CreateJoinToken: frozenset({"key"}),
    commands.TrustAuthority: frozenset({"certificate"}),
}
"""What is a secret's trace, or long and of no use to a reader."""


Sink = Callable[[int, AuditLine], None]
"""Takes each record after the index of the one before it, on the thread that applies; it must return at once and never
raise."""


def told(entry: Entry, command: Command, caller: Caller, result: Answer) -> AuditLine:
    """The record of a decided command."""
    by = AuditBy(caller.name, caller.role, caller.address, caller.way)
    outcome = AuditOutcome(ACCEPTED, "") if result["ok"] else AuditOutcome(result["code"], _short(result["error"]))
    return AuditLine(entry.index, entry.wall_ms, by, command.kind, essential(command), outcome)


def essential(command: Command) -> dict[str, Any]:
    """What a record says about a command, with the names of the API: short, and only values that JSON keeps exactly."""
    if isinstance(command, commands.SubmitTask):
        # It may be long, and readers of the trail need not see the parameters of its faults.
        wanted = command.orchestration
        told = {"name": wanted.name, "mode": wanted.mode, "steps": len(wanted.steps), "sha256": wanted.digest}
        return {"id": _short(command.id), "orchestration": told}
    left_out = _LEFT_OUT.get(type(command), ())
    return {name: _short(value) for name, value in to_plain(command).items() if name not in left_out}


def _short(value: Any, depth: int = _DEPTH) -> Any:
    """A value, shortened for a record."""
    if isinstance(value, str):
        return value if len(value) <= _TEXT else value[: _TEXT - 1] + "…"
    if not isinstance(value, list | tuple | dict):
        return value
    if not depth:
        return f"{len(value)} more"
    if isinstance(value, dict):
        kept = {_short(key): _short(value[key], depth - 1) for key in sorted(value)[:_ITEMS]}
        return {**kept, "…": f"{len(value) - _ITEMS} more"} if len(value) > _ITEMS else kept
    more = [f"… {len(value) - _ITEMS} more"] if len(value) > _ITEMS else []
    return [_short(item, depth - 1) for item in value[:_ITEMS]] + more
