"""The audit trail: which caller sent which command, from where, and with what result.

The replicated state holds only the index of the newest record. Each peer stores the records through an `AuditSink`. A
repeated request or halt changes nothing and produces no record. Records contain no secrets, hashes of secrets, or keys.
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
_TEXT: Final = 256
_ITEMS: Final = 10  # Further items of a list or dict are only counted.
_DEPTH: Final = 3
_LEFT_OUT: Final[dict[type[Command], frozenset[str]]] = {
    commands.AdmitNode: frozenset({"key"}),
    commands.RegisterNode: frozenset({"capabilities"}),
    commands.CreateToken: frozenset({"digest"}),
    commands.CreateJoinToken: frozenset({"key"}),
    commands.TrustAuthority: frozenset({"certificate"}),
}
"""The fields that are derived from a secret, or that are long and of no use to a reader."""


Sink = Callable[[int, AuditLine], None]
"""Receives the log index of the previous record, and the new record.

The sink is called on the thread that applies commands, so it must not block or raise.
"""


def told(entry: Entry, command: Command, caller: Caller, result: Answer) -> AuditLine:
    """Return the audit record of an applied command."""
    actor = AuditBy(caller.name, caller.role, caller.address, caller.way)
    outcome = AuditOutcome(ACCEPTED, "") if result["ok"] else AuditOutcome(result["code"], _short(result["error"]))
    return AuditLine(entry.index, entry.wall_ms, actor, command.kind, essential(command), outcome)


def essential(command: Command) -> dict[str, Any]:
    """Return the fields of a command for its audit record: truncated, JSON-safe, and named as in the API."""
    if isinstance(command, commands.SubmitTask):
        # The experiment may be long, and readers of the trail need not see the parameters of its faults.
        experiment = command.orchestration
        summary = {
            "name": experiment.name,
            "mode": experiment.mode,
            "steps": len(experiment.steps),
            "sha256": experiment.digest,
        }
        return {"id": _short(command.id), "orchestration": summary}
    omitted = _LEFT_OUT.get(type(command), ())
    return {name: _short(value) for name, value in to_plain(command).items() if name not in omitted}


def _short(value: Any, depth: int = _DEPTH) -> Any:
    """Truncate long strings, long collections and deep nesting in a value."""
    if isinstance(value, str):
        return value if len(value) <= _TEXT else value[: _TEXT - 1] + "…"
    if not isinstance(value, list | tuple | dict):
        return value
    if not depth:
        return f"{len(value)} more"
    if isinstance(value, dict):
        truncated = {_short(key): _short(value[key], depth - 1) for key in sorted(value)[:_ITEMS]}
        return {**truncated, "…": f"{len(value) - _ITEMS} more"} if len(value) > _ITEMS else truncated
    overflow_marker = [f"… {len(value) - _ITEMS} more"] if len(value) > _ITEMS else []
    return [_short(item, depth - 1) for item in value[:_ITEMS]] + overflow_marker
