"""The audit trail: which caller sent which command, from where, and with what result.

Each node stores the audit records itself, through an `AuditSink`. The replicated state holds only the Raft log index of
the newest audited command. A command that repeats an earlier request or an earlier emergency stop changes nothing, so
it produces no record. Records contain no secrets, no hashes of secrets, and no keys.
"""

import hashlib
from collections.abc import Callable
from typing import Any, Final

from msgspec import field

from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.commands import Command
from raftchaos.common.identity.callers import Caller
from raftchaos.common.records.record import pack, to_plain
from raftchaos.common.schema.api_body import ApiObject
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.suites import ResolvedSuite
from raftchaos.raft.replicated_log import CommittedEntry

ACCEPTED: Final = "ok"
"""The outcome code of a command that succeeded."""
_MAX_TEXT_LENGTH: Final = 256
_MAX_ITEMS: Final = 10  # Further items of a list or dict are only counted.
_MAX_DEPTH: Final = 3
_OMITTED_FIELDS: Final[dict[type[Command], frozenset[str]]] = {
    commands.AdmitNode: frozenset({"key"}),
    commands.RegisterNode: frozenset({"capabilities"}),
    commands.CreateToken: frozenset({"digest"}),
    commands.CreateJoinToken: frozenset({"key"}),
    commands.TrustAuthority: frozenset({"certificate"}),
}
"""For each command type, the fields that its audit record omits.

These fields are derived from a secret, or are long and of no use to a reader.
"""


class AuditCaller(ApiObject, frozen=True):
    """The user, program or peer that requested a command. A command is an entry of the replicated log."""

    name: str
    role: str
    address: str
    auth_method: str
    """The authentication method, such as `socket`, `token:ID` or `certificate:ID`."""


class AuditOutcome(ApiObject, frozen=True):
    """The result of a command."""

    code: str
    """`ok`, or the error code if the command was refused."""
    error: str


class AuditGap(ApiObject, frozen=True):
    """A range of log indexes that is missing from the audit trail.

    A gap arises when the peer receives a snapshot instead of those log entries, or cannot write to the trail.
    """

    first: int = field(name="from")
    last: int = field(name="to")


class AuditLine(ApiObject, frozen=True, omit_defaults=True):
    """A line of an audit trail: either a committed command or a gap."""

    index: int = 0
    wall_ms: int = 0
    by: AuditCaller | None = None
    kind: str = ""
    fields: dict[str, Any] | None = None
    outcome: AuditOutcome | None = None
    gap: AuditGap | None = None


AuditSink = Callable[[int, AuditLine], None]
"""A callback that stores an audit record. Its arguments are the log index of the previous record and the new record.

The sink is called on the thread that applies commands, so it must not block or raise.
"""


def build_audit_line(entry: CommittedEntry, command: Command, caller: Caller, result: CommandResult) -> AuditLine:
    """Return the audit record of an applied command."""
    audit_caller = AuditCaller(caller.name, caller.role, caller.address, caller.auth_method)
    outcome = AuditOutcome(ACCEPTED, "") if result["ok"] else AuditOutcome(result["code"], result["error"])
    return AuditLine(
        index=entry.index,
        wall_ms=entry.wall_ms,
        by=audit_caller,
        kind=command.kind,
        fields=summarize_command(command),
        outcome=outcome,
    )


def summarize_command(command: Command) -> dict[str, Any]:
    """Return the fields of a command for its audit record: truncated, JSON-safe, and named as in the API."""
    if isinstance(command, commands.SubmitTask):
        return {"id": _truncate(command.id), "orchestration": _summarize_experiment(command.orchestration)}
    if isinstance(command, commands.SaveSchedule):
        summary = _summarize_experiment(command.schedule.orchestration)
        return {"schedule": _truncate({**to_plain(command.schedule), "orchestration": summary})}
    if isinstance(command, commands.SaveSuite):
        schedule = _truncate(to_plain(command.saved.schedule))
        return {"suite": _summarize_suite(command.saved.suite), "schedule": schedule}
    if isinstance(command, commands.SubmitSuiteRun):
        options = _truncate(to_plain(command.options))
        return {"id": _truncate(command.id), "suite": _summarize_suite(command.suite), "options": options}
    if isinstance(command, commands.SaveObjectives):
        # One more level shows the names of the secrets that each query uses.
        return {name: _truncate(value, _MAX_DEPTH + 1) for name, value in to_plain(command).items()}
    omitted_fields = _OMITTED_FIELDS.get(type(command), ())
    return {name: _truncate(value) for name, value in to_plain(command).items() if name not in omitted_fields}


def _summarize_experiment(experiment: ResolvedOrchestration) -> dict[str, Any]:
    """Return what identifies an experiment. The whole of it may be long, and may contain secrets."""
    return {
        "name": experiment.name,
        "mode": experiment.mode,
        "steps": len(experiment.steps),
        "sha256": experiment.digest,
    }


def _summarize_suite(suite: ResolvedSuite) -> dict[str, Any]:
    return {
        "name": suite.name,
        "experiments": len(suite.experiments),
        "services": len(suite.plan.services or ()),
        "mayRestartServices": suite.may_restart_services,
        "sha256": hashlib.sha256(pack(suite)).hexdigest(),
    }


def _truncate(value: Any, depth: int = _MAX_DEPTH) -> Any:
    """Truncate long strings, long collections and deep nesting in a value."""
    if isinstance(value, str):
        return value if len(value) <= _MAX_TEXT_LENGTH else value[: _MAX_TEXT_LENGTH - 1] + "…"
    if not isinstance(value, list | tuple | dict):
        return value
    if not depth:
        return f"{len(value)} more"
    if isinstance(value, dict):
        truncated = {_truncate(key): _truncate(value[key], depth - 1) for key in sorted(value)[:_MAX_ITEMS]}
        return {**truncated, "…": f"{len(value) - _MAX_ITEMS} more"} if len(value) > _MAX_ITEMS else truncated
    overflow_marker = [f"… {len(value) - _MAX_ITEMS} more"] if len(value) > _MAX_ITEMS else []
    return [_truncate(item, depth - 1) for item in value[:_MAX_ITEMS]] + overflow_marker
