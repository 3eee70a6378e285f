"""The language of the cluster: every change of the replicated state is one of these commands.

A command is data. Its proposer evaluates everything that could differ between peers (clocks, templates, cron,
schemas); `apply` only compares and copies. On the wire and in the Raft log a command is msgpack
`[version, kind, fields, caller]`; the caller is nil if nobody asked for it.

The meaning and the fields of a kind never change once released: another field or meaning needs a new kind, with its
first release as `since`. What a peer sends before its release is known (`RegisterNode`, `AdmitNode`), and `Halt`, stay
as they are for ever.
"""

from __future__ import annotations

from typing import Any, ClassVar, Final

from msgspec import Raw, Struct, field

from raftchaos.core.callers import Caller
from raftchaos.errors import RaftchaosError, UsageError
from raftchaos.model.judged import BrokeIn, Judged
from raftchaos.model.probe_counts import Under
from raftchaos.model.probe_failures import ProbeFailure
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.reasons.steady_state import SteadyStateReason
from raftchaos.model.resolved import HookAt, Pod, ResolvedOrchestration
from raftchaos.model.roles import GIVEN
from raftchaos.model.runs import Survival
from raftchaos.model.schedules import Freeze, Moment, Schedule
from raftchaos.model.weak_spots import Findings
from raftchaos.records import record
from raftchaos.records.formats import EARLIER_BUILD_HINT, UPGRADE_HINT
from raftchaos.records.record import Count, Finite, Integer, Record

VERSION = 2
"""The format version of commands; see `raftchaos.records.formats` for when to raise it."""
FIRST = "0.1.0"
"""The first release: every other one knows its commands."""


class Command(Record, frozen=True):
    """Base of all commands. The name of a class is the kind of its commands, on the wire too."""

    kind: ClassVar[str]
    since: ClassVar[str] = FIRST
    """The release that brought this kind: it is proposed once all nodes run that one or a later one."""

    def __init_subclass__(cls, **options: Any) -> None:
        cls.kind = cls.__name__[0].lower() + cls.__name__[1:]


class LeaderCommand(Command, frozen=True):
    """Base of those that only a leader proposes, in its own term. They are refused once a later one was announced."""

    term: Count


class LeaderStarted(LeaderCommand, frozen=True):
    """A leader's first command: announces its term."""

    leader: str


class AdmitNode(Command, frozen=True):
    """A new peer is about to become a member: its name belongs to this data directory and this key from now on."""

    name: str
    directory: str
    raft_address: str
    api_address: str
    key: str = ""
    """SHA-256 of the public key of its certificate request; empty if it asks for no certificate."""


class RegisterNode(Command, frozen=True):
    """A peer started: this is its new incarnation. It has reverted what an earlier one left."""

    name: str
    incarnation: Count
    directory: str
    raft_address: str
    api_address: str
    labels: dict[str, str] = field(default_factory=dict)
    capabilities: list[str] = field(default_factory=list)
    proxies: list[str] = field(default_factory=list)
    version: str = ""
    notifiers: list[str] = field(default_factory=list)
    """Names of the receivers that it hands notices to while it leads."""
    environment: str = ""


class UpdateProxies(Command, frozen=True):
    """The names of a node's proxies have changed."""

    name: str
    incarnation: Count
    proxies: list[str]
    called: list[str] = field(default_factory=list)


class NodeFailed(LeaderCommand, frozen=True):
    """The leader has not been able to answer this incarnation for longer than its lease and its time to revert."""

    name: str
    incarnation: Count


class NodeActive(LeaderCommand, frozen=True):
    """A failed incarnation answers again and has applied its own NodeFailed."""

    name: str
    incarnation: Count


class NodeDegraded(LeaderCommand, frozen=True):
    """A node answers but is degraded (`reasons`), or is healthy again (no reasons)."""

    name: str
    incarnation: Count
    reasons: list[str]


class DrainNode(Command, frozen=True):
    """Gives a node no new runs (`drained`), or gives it runs again."""

    name: str
    drained: bool


class RemoveNode(Command, frozen=True):
    """Takes a node out of the registry. Refused while it is not failed and has live runs.

    With a data directory, that one only: a removal that is repeated after the loss of a leader must not remove a new
    peer that has taken the name meanwhile.
    """

    name: str
    directory: str = ""


class SubmitTask(Command, frozen=True):
    """Accepts an orchestration as a task. `id` is chosen by the submitter and is its request id for ever."""

    id: str
    orchestration: ResolvedOrchestration


class ApproveTask(Command, frozen=True):
    """Lets a task begin that waits for approval. Its caller is somebody else than the submitter."""

    id: str


class CancelTask(Command, frozen=True):
    """Reverts what is active and ends the task as cancelled."""

    id: str
    reason: str = ""


class PauseTask(Command, frozen=True):
    """Reverts what is active; `ResumeTask` plans new attempts for the time that is left."""

    id: str


class ResumeTask(Command, frozen=True):
    """Takes up a paused task."""

    id: str


class PlanRuns(LeaderCommand, frozen=True):
    """The planner's next runs of a task: pairs of a run id and its duration in seconds."""

    task: str
    runs: list[tuple[str, Finite]]


class OmitRuns(LeaderCommand, frozen=True):
    """As `PlanRuns`, but none of them takes place: the condition of their step does not hold."""

    task: str
    runs: list[tuple[str, Finite]]


class ReplacePods(LeaderCommand, frozen=True):
    """The pods that the steps of a task are done to from now on, step by step: some have been replaced."""

    id: str
    pods: list[tuple[Pod, ...]]
    ended_ms: Count
    """When its last run had ended before they were looked up. What has ended since then may have been replaced, too."""


class SkipRun(LeaderCommand, frozen=True):
    """A planned run that will not take place."""

    run: str
    reason: str


class WindDownTask(LeaderCommand, frozen=True):
    """The planner ends a task: `final` is what it becomes once everything is reverted."""

    id: str
    final: str
    explanation: Explanation = Explanation()


class JudgeStep(LeaderCommand, frozen=True):
    """What came of the service under a step. A stage of a search that broke it ends with that, if it continues."""

    id: str
    iteration: Count
    step: Count
    survival: Survival
    node: str = ""
    """The node that it is about; empty: all of them."""
    doubt: SteadyStateReason | None = None
    """Why the result is unclear."""
    under: tuple[Under, ...] = ()
    """What each probe saw."""
    rest: bool = False
    """Whether the service has to recover before the next fault."""
    broke_in: BrokeIn | None = None
    """Set if the task ends with that."""


class RecordFindings(LeaderCommand, frozen=True):
    """All that the search of a task knows now; it replaces what the log had."""

    id: str
    findings: Findings


class EndSearch(LeaderCommand, frozen=True):
    """A search for weak spots is over: its runs are reverted, and the task continues to its end."""

    id: str
    reason: str


class WatchRecovery(LeaderCommand, frozen=True):
    """Every run of the task has ended: from now on it waits for the service to recover."""

    id: str
    judged: Judged = Judged()
    """What was seen while the faults were active."""


class CallHooks(LeaderCommand, frozen=True):
    """The hooks of a task for this moment are due; nothing else happens to it until they were called."""

    id: str
    at: HookAt
    judged: Judged = Judged()
    """What was seen of the service until the end: a hook may take it down."""


class HookCalled(Command, frozen=True):
    """A node has called a hook of a task. `failure` is None if it succeeded."""

    id: str
    hook: Count
    at: HookAt
    failure: ProbeFailure | None = None


class FinishTask(LeaderCommand, frozen=True):
    """Every run of the task has ended: gives it its final status and its verdict, from what the leader has `judged`."""

    id: str
    judged: Judged = Judged()


class StartRun(Command, frozen=True):
    """A node asks to be granted a run, with the targets that it resolved. The answer is `granted` or a refusal."""

    run: str
    node: str
    incarnation: Count
    directory: str
    targets: list[str]


class RunActive(Command, frozen=True):
    """The fault of a granted run is active."""

    run: str
    node: str
    incarnation: Count


class RunFinished(Command, frozen=True):
    """A run has ended and its fault is off (but for `revertFailed`). Sent after the revert."""

    run: str
    node: str
    incarnation: Count
    status: str
    reason: str = ""
    effects: list[dict[str, Integer]] = field(default_factory=list)


class SaveSchedule(Command, frozen=True):
    """Adds a schedule, or replaces the one of the same name; what it has started stays known."""

    schedule: Schedule


class SuspendSchedule(Command, frozen=True):
    """Lets a schedule rest (`suspended`), or continue at `next_ms`."""

    name: str
    suspended: bool
    next_ms: Moment


class DropSchedule(Command, frozen=True):
    """Forgets a schedule. A task that it has started continues."""

    name: str


class FireSchedule(LeaderCommand, frozen=True):
    """A schedule is due since `at_ms`, and next at `next_ms`: accepts its orchestration as a task, or notes why not.

    With `reason` nothing starts. With neither a clock that was ahead had planned it, and it is due at `next_ms`
    instead. A second command with the same `at_ms` is refused.
    """

    name: str
    at_ms: Moment
    next_ms: Moment
    orchestration: ResolvedOrchestration | None = None
    """With its pods, which were looked up just now."""
    reason: str = ""


class AddFreeze(Command, frozen=True):
    """Accepts no task in a span of time."""

    freeze: Freeze


class DropFreeze(Command, frozen=True):
    """Ends a freeze before its time."""

    id: str


class Halt(Command, frozen=True):
    """Stops everything until it is lifted. `id` is remembered, so that a late copy halts nothing again."""

    id: str
    reason: str
    origin: str


class Resume(Command, frozen=True):
    """Lifts the named halts; halts that it does not name stay."""

    halts: list[str]


class CreateToken(Command, frozen=True):
    """Gives a caller an API token for `seconds`. `digest` is the SHA-256 of its secret."""

    id: str
    name: str
    role: str
    digest: bytes
    seconds: Finite


class CreateJoinToken(Command, frozen=True):
    """Lets peers join with a token for `seconds`: any number of them, or one (`single`). `key` is its public key."""

    id: str
    key: bytes
    seconds: Finite
    single: bool


class RevokeToken(Command, frozen=True):
    """Ends a token, which is named by its id or its name."""

    id: str


class SpendJoinToken(Command, frozen=True):
    """A peer has proved that it has this join token; the answer says whether the token is valid for it."""

    id: str
    name: str
    directory: str


class TrustAuthority(Command, frozen=True):
    """Trust one more CA, or from now on this one alone (`only`)."""

    fingerprint: str
    certificate: str
    only: bool = False


class SignWith(Command, frozen=True):
    """Have this trusted CA sign from now on."""

    fingerprint: str


class DropAuthority(Command, frozen=True):
    """Trust this CA no longer."""

    fingerprint: str


class ReportIdentity(Command, frozen=True):
    """A node reports which CAs it trusts (a voter: and has the keys of), and which has signed its certificate."""

    name: str
    incarnation: Count
    trusts: list[str]
    issuer: str


class NoticesDelivered(Command, frozen=True):
    """The leader has delivered these notices to the receiver of that name."""

    notifier: str
    ids: list[str]


KINDS: dict[str, type[Command]] = {
    cls.kind: cls for cls in (*Command.__subclasses__(), *LeaderCommand.__subclasses__()) if cls is not LeaderCommand
}


class UnknownCommand(RaftchaosError):
    """A command of a newer version: a peer that does not know it must stop, or it would diverge."""


_NOBODY: Final = Raw(record.pack(None))


class _Wire(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """A command as it is written: its fields are read once its kind is known."""

    version: int
    kind: str
    fields: Raw
    caller: Raw = _NOBODY


def encode(command: Command, caller: Caller | None = None) -> bytes:
    """The bytes of a command, the same for equal commands on every peer. `caller` is who asked for it."""
    return record.pack((VERSION, command.kind, command, caller))


def kind_of(data: bytes) -> type[Command]:
    """The class of an encoded command, without decoding its fields. Raises KeyError for a kind that is not known."""
    return KINDS[record.unpack(data, _Wire).kind]


def decode(data: bytes) -> Command:
    """The command in `data`. Raises as `read`."""
    return read(data)[0]


def read(data: bytes) -> tuple[Command, Caller | None]:
    """The command in `data`, and who asked for it; each field has the type that its class declares.

    Raises `UnknownCommand` for a kind, a version, a field or a role of another release, `UsageError` for anything that
    is not a command. Which of the two is the same on every peer; what the error says need not be.
    """
    try:
        wire = record.unpack(data, _Wire)
    except ValueError as error:
        raise UsageError(f"the {len(data)} bytes are not a valid command ({error})") from None
    known = KINDS.get(wire.kind)
    if wire.version != VERSION or known is None:
        found = f"the command {wire.kind!r} of version {wire.version}, this release knows version {VERSION}"
        raise _unknown(found, EARLIER_BUILD_HINT if wire.version < VERSION else UPGRADE_HINT)
    try:
        command = record.unpack(wire.fields, known)
        caller = None if wire.caller == _NOBODY else record.unpack(wire.caller, Caller)
    except ValueError as error:
        strange = _strange(wire.fields, known)
        if strange:
            shown = ", ".join(sorted(strange))
            raise _unknown(f"the command {wire.kind!r} with fields that this release does not know: {shown}") from None
        raise UsageError(f"found wrong fields for the command {wire.kind!r}: {error}") from None
    if caller is not None and caller.role not in GIVEN:
        raise _unknown(f"the command {wire.kind!r} of a caller with the role {caller.role!r}")
    return command, caller


def _strange(fields: Raw, known: type[Command]) -> set[str]:
    try:
        return record.unpack(fields, dict[str, Raw]).keys() - set(known.__struct_encode_fields__)
    except ValueError:
        return set()


def _unknown(what: str, hint: str = UPGRADE_HINT) -> UnknownCommand:
    return UnknownCommand(f"found {what}", hint=hint)
