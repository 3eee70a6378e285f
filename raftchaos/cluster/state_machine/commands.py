"""The commands of the replicated log, which are the only way to change the replicated state.

A command is plain data. Its proposer evaluates everything that could differ between nodes (clocks, templates, cron
expressions, schemas) in advance, so applying the command is deterministic. On the wire and in the Raft log, a command
is the msgpack array `[version, kind, fields, caller]`. The caller is the API client that requested the command, or nil
if a node issued the command on its own.

Terms:

- A field named `directory` holds the ID of a node's data directory, which is unique even if a name is reused.
- A field named `orchestration` holds a task's experiment.

Once a kind of command is released, its meaning and its fields never change. A change needs a new kind, whose attribute
`min_release` names the first release that has it. A new kind can be used only when all nodes are known to support it.
Three kinds can therefore never be replaced: `Halt`, which must always work, and `RegisterNode` and `AdmitNode`, which
are sent before the cluster knows the node's release.
"""

from typing import Any, ClassVar, Final

from msgspec import Raw, Struct, field

from raftchaos.analytics.resources.catalog import Catalog
from raftchaos.analytics.spec.objective import Objective
from raftchaos.cluster.state.autopilot import ChangeAction, ChangeReason
from raftchaos.cluster.state.cells import CellHistory
from raftchaos.cluster.state.damage import TaskDamage
from raftchaos.cluster.state.evaluation import BreachLocation, Evaluation
from raftchaos.cluster.state.host_settings import ProxyDefinition
from raftchaos.cluster.state.objectives import ObjectiveAccess
from raftchaos.cluster.state.open_warnings import EndCause, WordedWarning
from raftchaos.cluster.state.problems import Problem, ProblemKey, ServiceHealth
from raftchaos.cluster.state.redirects import SwitchOutcome
from raftchaos.cluster.state.runs import Survival
from raftchaos.cluster.state.seen_services import SeenService
from raftchaos.cluster.state.suite_runs import (
    Attempt,
    Comparison,
    EntryHistory,
    EntryResult,
    KeptResult,
    RestartOutcome,
    SuiteEntry,
    SuiteRunOptions,
)
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.common.errors import RaftchaosError, UsageError
from raftchaos.common.identity.callers import Caller
from raftchaos.common.identity.roles import ASSIGNABLE_ROLES
from raftchaos.common.records import migrations, record
from raftchaos.common.records.formats import EARLIER_BUILD_HINT, UPGRADE_HINT
from raftchaos.common.records.record import Count, Finite, Integer, Record
from raftchaos.experiments.probe_summaries import CountsDuringFaults
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.steady_state import SteadyStateReason
from raftchaos.experiments.resolved import HookAt, ResolvedOrchestration
from raftchaos.experiments.schedules import EpochMs, Freeze, Schedule
from raftchaos.experiments.suites import ResolvedSuite, SavedSuite, StopReason, SuiteOutcome
from raftchaos.faults.results.target_loss import TargetLoss
from raftchaos.faults.spec.resolved import Pod
from raftchaos.measurements.probe_failures import ProbeFailure
from raftchaos.probes.results.response_shapes import TaskBaselines

VERSION = 19
"""The format version of commands; see `raftchaos.common.records.formats` for when to raise it."""
_VERSION_OF_0_5 = 18
FIRST_RELEASE = "0.4.0"
"""The oldest release whose peers can be in a cluster with this one. All later ones support its commands."""

_NO_CALLER: Final = Raw(record.pack(None))


class Command(Record, frozen=True):
    """The base class of all commands. `kind` identifies a command's class on the wire, and is derived from its name."""

    kind: ClassVar[str]
    min_release: ClassVar[str] = FIRST_RELEASE
    """The release that introduced this kind. No node proposes the command until all nodes run at least that release."""

    def __init_subclass__(cls, **options: Any) -> None:
        cls.kind = cls.__name__[0].lower() + cls.__name__[1:]


class LeaderCommand(Command, frozen=True):
    """The base class of commands that only the leader proposes. They are refused once a later term has begun."""

    term: Count


class LeaderStarted(LeaderCommand, frozen=True):
    """Announce a new leader and its term. This is every leader's first command."""

    leader: str


class AdmitNode(Command, frozen=True):
    """Reserve a node name for a node that is about to join, and bind it to that node's data directory and key."""

    name: str
    directory: str
    raft_address: str
    api_address: str
    key: str = ""
    """The SHA-256 hash of the public key in the node's certificate request, or empty if it requested no certificate."""
    observer_only: bool = False
    """Whether the node must never be promoted automatically."""


class RegisterNode(Command, frozen=True):
    """Register a new incarnation of a node. The node has already reverted all faults of its earlier incarnations."""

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
    """The names of the receivers to which the node delivers notifications while it is the leader."""
    environment: str = ""
    observer_only: bool = False
    """Whether the node must never be promoted automatically. False does not undo an earlier true."""
    initial_voters: Count | None = None
    """The number of voters that a new cluster wants. Only the registration of its first node sets that."""


class UpdateProxies(Command, frozen=True):
    """Update the names of a node's proxies."""

    name: str
    incarnation: Count
    proxies: list[str]
    recently_used_proxies: list[str] = field(default_factory=list)
    """The proxies that clients have used recently."""


class SaveProxies(Command, frozen=True):
    """Replace the definitions of the proxies that a node stores in its data directory."""

    name: str
    incarnation: Count
    proxies: tuple[ProxyDefinition, ...]


class NodeFailed(LeaderCommand, frozen=True):
    """Mark a node as failed, because its lease expired and the time allowed for reverting its faults has passed."""

    name: str
    incarnation: Count


class NodeActive(LeaderCommand, frozen=True):
    """Mark a failed node as active again.

    The leader proposes this once the node responds and has applied the `NodeFailed` command about itself.
    """

    name: str
    incarnation: Count


class NodeDegraded(LeaderCommand, frozen=True):
    """Mark a responsive node as degraded, or as healthy again if `reasons` is empty."""

    name: str
    incarnation: Count
    reasons: list[str]


class DrainNode(Command, frozen=True):
    """Drain a node so that it gets no new runs, or undo that if `drained` is false."""

    name: str
    drained: bool


class RemoveNode(Command, frozen=True):
    """Remove a node from the cluster's registry. The command is refused while the node might still have active faults.

    If `directory` is set, it must match the node's data directory. A removal may be retried after a leader change, when
    a new node has already taken the same name. The check keeps the retry from removing that new node.

    The command also applies to a node that was removed automatically, which then can no longer rejoin.
    """

    name: str
    directory: str = ""
    exposes_ca_key: bool = False
    """Whether the node may still have the key of a CA, which must then be replaced."""


class RemoveFailedNode(LeaderCommand, frozen=True):
    """Remove a node automatically. The command is refused unless the node has the status `FAILED`."""

    name: str
    directory: str
    reason: ChangeReason
    """With `NAME_TAKEN`, the node's certificate is revoked. Otherwise the node may rejoin."""
    keeps_drain: bool = False
    """Whether the node's drain passes to the next node of its name. It did not in the logs of 0.5.0 and earlier."""
    exposes_ca_key: bool = False
    """Whether the node may still have the key of a CA, which must then be replaced."""


class RecordVoterChange(LeaderCommand, frozen=True):
    """Record why a node was promoted or demoted. The leader appends this together with Raft's own entry for that."""

    name: str
    action: ChangeAction
    reason: ChangeReason


class ConfigureAutopilot(Command, frozen=True):
    """Change the fields of `AutopilotSettings` that are not None."""

    enabled: bool | None = None
    voters: Count | None = None
    remove_after_seconds: Finite | None = None


class SubmitTask(Command, frozen=True):
    """Accept an experiment as a task. The submitter chooses `id`, which also deduplicates the request."""

    id: str
    orchestration: ResolvedOrchestration


class ApproveTask(Command, frozen=True):
    """Approve a task that is awaiting approval. The caller must differ from the one who submitted the task."""

    id: str


class CancelTask(Command, frozen=True):
    """Revert a task's active faults and end it as cancelled."""

    id: str
    reason: str = ""


class PauseTask(Command, frozen=True):
    """Revert a task's active faults and suspend it until `ResumeTask`."""

    id: str


class ResumeTask(Command, frozen=True):
    """Resume a paused task. Each interrupted run is repeated for the time that it had left."""

    id: str


class PlanRuns(LeaderCommand, frozen=True):
    """Add planned runs to a task. Each run is given as its ID and its duration in seconds."""

    task: str
    runs: list[tuple[str, Finite]]


class OmitRuns(LeaderCommand, frozen=True):
    """Add runs like `PlanRuns`, but skip them immediately because their step's condition does not hold."""

    task: str
    runs: list[tuple[str, Finite]]


class ReplacePods(LeaderCommand, frozen=True):
    """Update the Kubernetes pods that each step of a task targets, because some pods have been replaced."""

    id: str
    pods: list[tuple[Pod, ...]]
    ended_ms: Count
    """The end time of the task's most recently ended run, as of the moment when the pods were looked up.

    If another run ends after this time, the pods of that run may have been replaced as well.
    """


class SkipRun(LeaderCommand, frozen=True):
    """Skip a planned run."""

    run: str
    reason: str


class WindDownTask(LeaderCommand, frozen=True):
    """Begin to end a task. `final_status` is the status that the task gets once all faults are reverted."""

    id: str
    final_status: str
    explanation: Explanation = Explanation()


class RecordBaselines(LeaderCommand, frozen=True):
    """Record what the service's good HTTP responses look like. This is possible only once, before the first fault."""

    id: str
    baselines: TaskBaselines


class RecordStepEvaluation(LeaderCommand, frozen=True):
    """Record whether the service survived a step.

    Some steps search for the fault strength at which the service breaks. If such a step broke the service, this command
    also ends the step. So it does for a step with `until: recovered`.
    """

    id: str
    iteration: Count
    step: Count
    survival: Survival
    """Whether the service survived the step."""
    node: str = ""
    """The node that the result is about, or empty for all nodes."""
    inconclusive_reason: SteadyStateReason | None = None
    """The reason why `survival` is unclear, if it is."""
    probe_counts: tuple[CountsDuringFaults, ...] = ()
    """For each probe (health check), the counts of its results during the step."""
    needs_recovery: bool = False
    """Whether the service has to recover before the next fault."""
    breach_location: BreachLocation | None = None
    """The step and the time at which the service broke. The field is set only if that breach ends the task."""


class PlanRedirects(LeaderCommand, frozen=True):
    """Add the planned runs with these IDs to a task's redirects. They last until the cluster ends them."""

    id: str
    runs: list[str]


class EndRedirects(LeaderCommand, frozen=True):
    """End a task's redirects, after the runs of all its steps have ended."""

    id: str
    evaluation: Evaluation = Evaluation()
    """The final evaluation. It is recorded first, because the end of a redirect closes connections."""


class RecordSwitch(LeaderCommand, frozen=True):
    """Record what the start or the end of a task's redirects did to its service."""

    id: str
    at_end: bool
    outcome: SwitchOutcome


class WatchRecovery(LeaderCommand, frozen=True):
    """Begin to wait for the service to recover, after all runs of a task have ended."""

    id: str
    evaluation: Evaluation = Evaluation()
    """The evaluation of the time during which faults were active."""


class CallHooks(LeaderCommand, frozen=True):
    """Mark the hooks (actions at the start or end of a task) as due. The task waits until they have been called."""

    id: str
    at: HookAt
    """The point in the task whose hooks are due."""
    evaluation: Evaluation = Evaluation()
    """The final evaluation. It is recorded before the hooks run, because a hook might stop the service."""


class HookCalled(Command, frozen=True):
    """Record that a node has called a hook. `failure` is None if the call succeeded."""

    id: str
    hook: Count
    """The hook's index in the experiment."""
    at: HookAt
    failure: ProbeFailure | None = None


class FinishTask(LeaderCommand, frozen=True):
    """Move a task whose runs have all ended to the history, with the verdict that the leader has computed."""

    id: str
    revision: Count
    """The revision of the task from which the summary was computed. The command is refused if there is a later one."""
    summary: FinishedTask
    """The task's final status, verdict and details. Its `ended_ms` is replaced by the time of the log entry."""
    damage: TaskDamage = ()
    """What the task has left broken."""
    health: ServiceHealth = ServiceHealth()


class RecordCellResult(LeaderCommand, frozen=True):
    """Store the judged cell of a finished task, and the history of the cell that awaits this result."""

    task: str
    history: CellHistory | None
    """None if no cell awaits this result, as when a later task of the cell has ended."""
    judged_cell: bytes | None = None
    """None only in the logs of earlier releases."""


class StartRun(Command, frozen=True):
    """Ask for permission to start a run on a node. `targets` names what the run's faults will affect on that node."""

    run: str
    node: str
    incarnation: Count
    directory: str
    targets: list[str]


class RunActive(Command, frozen=True):
    """Report that the faults of a run are active, after its `StartRun` was granted.

    The node repeats the report whenever `target_loss` changes.
    """

    run: str
    node: str
    incarnation: Count
    target_loss: TargetLoss | None = None


class RunFinished(Command, frozen=True):
    """Report that a run has ended. Its faults are reverted, unless the status is `revertFailed`."""

    run: str
    node: str
    incarnation: Count
    status: str
    reason: str = ""
    effects: list[dict[str, Integer]] = field(default_factory=list)
    """For each fault of the step, named counters that measure the fault's effect."""
    target_loss: TargetLoss | None = None


class DismissFault(Command, frozen=True):
    """Stop waiting for the confirmation that the faults of an ended run are reverted."""

    run: str
    reason: str = ""
    """The operator's explanation, for the audit trail."""


class SaveSchedule(Command, frozen=True):
    """Add a schedule, or replace the one with the same name and keep its history."""

    schedule: Schedule


class SuspendSchedule(Command, frozen=True):
    """Suspend a schedule, or resume it if `suspended` is false. A resumed schedule is next due at `next_ms`."""

    name: str
    suspended: bool
    next_ms: EpochMs


class DropSchedule(Command, frozen=True):
    """Delete a schedule. Tasks that it has started continue."""

    name: str


class FireSchedule(LeaderCommand, frozen=True):
    """Start the task of a schedule that was due at `at_ms`, and make the schedule due again at `next_ms`.

    If `reason` is set, no task starts, and the schedule records `reason` as the explanation. If neither `reason` nor
    `orchestration` is set, the command only corrects a due time that was computed from a clock that was running ahead.
    A second command with the same `at_ms` is refused.
    """

    name: str
    at_ms: EpochMs
    next_ms: EpochMs
    orchestration: ResolvedOrchestration | None = None
    """The experiment to start, with its target pods looked up again for this occasion."""
    reason: str = ""


class SaveSuite(Command, frozen=True):
    """Add a suite, or replace the one with the same name and keep its history and its suspension.

    The unfinished runs of that name follow the change from their next attempt on.
    """

    saved: SavedSuite
    replaced_revision: Count | None = None
    """If set, the command is refused unless the suite still has this `SavedSuite.revision`."""
    former_name: str | None = None
    """A name that the suite has had. It takes over the saved suite and the runs of that name."""


class RecordSeenServices(Command, frozen=True):
    """Store what discovery knows of some services after a further watch."""

    services: tuple[SeenService, ...]


class SuspendSuite(Command, frozen=True):
    """Suspend the schedule of a suite, or resume it, like `SuspendSchedule`."""

    name: str
    suspended: bool
    next_ms: EpochMs


class DropSuite(Command, frozen=True):
    """Delete a suite. Runs that it has started continue."""

    name: str


class FireSuite(LeaderCommand, frozen=True):
    """Start a run of a suite that was due at `at_ms`, and make the suite due again at `next_ms`.

    As with `FireSchedule`, a `reason` skips the firing. With neither that nor `start_ms`, only the due time changes.
    """

    name: str
    at_ms: EpochMs
    next_ms: EpochMs
    start_ms: EpochMs | None = None
    """The latest due time that has passed, from which the time window counts."""
    reason: str = ""


class SubmitSuiteRun(Command, frozen=True):
    """Accept a run of a suite without saving the suite. The submitter chooses `id`, which deduplicates the request."""

    id: str
    suite: ResolvedSuite
    options: SuiteRunOptions = SuiteRunOptions()


class StartSavedSuite(Command, frozen=True):
    """Accept a run of the saved suite `name`, like `SubmitSuiteRun`."""

    id: str
    name: str
    options: SuiteRunOptions = SuiteRunOptions()


class RenewSuiteRun(Command, frozen=True):
    """Renew the lease of an attended suite run."""

    id: str


class CancelSuiteRun(Command, frozen=True):
    """Let a suite run start no further task, and cancel its current one unless `keeps_task` is set."""

    id: str
    reason: str = ""
    keeps_task: bool = False


class BeginSuiteRun(LeaderCommand, frozen=True):
    """Record how a suite differs from the running system, and what the cluster knows of each of its experiments."""

    id: str
    histories: tuple[EntryHistory, ...]
    comparison: Comparison | None
    resumed_run: str | None = None
    kept: tuple[KeptResult, ...] = ()
    """The results to take over from `resumed_run`."""
    revision: Count = 0
    independent_runs: tuple[str, ...] = ()
    """The unfinished runs for which it need not wait."""


class StartSuiteTask(LeaderCommand, frozen=True):
    """Submit the task of a suite run's next attempt. A second command for the same attempt is refused."""

    id: str
    attempt: Attempt
    orchestration: ResolvedOrchestration
    """The experiment, with its services and pods looked up for this occasion."""
    entry: SuiteEntry | None = None
    """The attempt's entry as the leader has planned it. None only in the logs of earlier releases."""
    revision: Count = 0
    """The `SuiteRun.revision` from which the attempt was planned."""


class CancelSuiteTask(LeaderCommand, frozen=True):
    """Cancel the current task of a suite run with `message` as the reason, and let the run go on."""

    id: str
    task: str
    message: str


class RefuseSuiteTask(LeaderCommand, frozen=True):
    """Use up a suite run's next attempt, because its task cannot start."""

    id: str
    attempt: Attempt
    reason: str
    entry: SuiteEntry | None = None
    revision: Count = 0


class RecordSuiteResult(LeaderCommand, frozen=True):
    """Store the result of a suite run's current task."""

    id: str
    result: EntryResult
    restart: RestartOutcome | None = None
    """What the task has shown, if it was a restart. None in the logs of earlier releases."""


class StopSuiteRun(LeaderCommand, frozen=True):
    """Let a suite run start no further task, and cancel its current one with `message` as the reason."""

    id: str
    reason: StopReason
    message: str = ""


class FinishSuiteRun(LeaderCommand, frozen=True):
    """Move a suite run to the history, with the outcome that the leader has computed."""

    id: str
    outcome: SuiteOutcome
    stop_reason: StopReason | None = None
    """The reason from which the outcome was computed. The command is refused if the run has another."""
    excluded: tuple[str, ...] = ()
    """The experiments of the run's entries that its suite excludes, or no longer has."""
    revision: Count = 0
    comparison: Comparison | None = None
    """The comparison from which the outcome was computed. With None, the run keeps the one that it began with."""
    waiting_runs: tuple[str, ...] = ()
    """The runs that have waited for this one, so that their time windows move."""


class AddFreeze(Command, frozen=True):
    """Add a freeze: a period during which no task is accepted."""

    freeze: Freeze


class DropFreeze(Command, frozen=True):
    """Delete a freeze, ending it early."""

    id: str


class SaveObjectives(Command, frozen=True):
    """Save objectives, all or none. The caller becomes their owner, which resumes suspended ones."""

    objectives: list[Objective]
    may_replace: bool = True
    """Whether an objective replaces a different one of the same name."""
    group: str | None = None
    """If set, the objectives become this group, and its other objectives are removed."""
    series_counts: dict[str, Count] = field(default_factory=dict)
    """The number of series of each objective whose query was checked, by name."""
    catalog: Catalog | None = None
    """If set, the choices for discoveries that replace those of the group."""


class DropObjective(Command, frozen=True):
    """Remove an objective."""

    name: str


class ReportObjectiveAccess(Command, frozen=True):
    """Report a change in which objectives a node can query, or in their number of series."""

    node: str
    incarnation: Count
    reports: list[ObjectiveAccess]


class ReportWarnings(Command, frozen=True):
    """Report the warnings of a node's host and objectives that have begun, changed or ended. Repeating it is safe."""

    node: str
    incarnation: Count
    changed: list[WordedWarning]
    ended: dict[str, EndCause]
    """The cause of each end, by the key of its warning."""


class AnnounceProblems(LeaderCommand, frozen=True):
    """Send a notice for each problem that has not had one, and forget the problems that have ended."""

    begun: list[Problem]
    ended: list[ProblemKey]


class DeclareRepaired(Command, frozen=True):
    """Forget that tasks have left a service broken, in any environment."""

    service: str


class Halt(Command, frozen=True):
    """Stop all faults until the halt is lifted.

    The state machine remembers `id`, so a delayed duplicate of this command has no effect.
    """

    id: str
    reason: str
    origin: str
    """The name of the node at which the halt was requested."""


class Resume(Command, frozen=True):
    """Lift the halts with these IDs. Other halts stay in effect."""

    halts: list[str]


class CreateToken(Command, frozen=True):
    """Issue an API token that is valid for `seconds`. `digest` is the SHA-256 hash of its secret."""

    id: str
    name: str
    role: str
    digest: bytes
    seconds: Finite
    replaces: str | None = None
    """The ID of the token that is revoked when this one is first used."""


class CreateJoinToken(Command, frozen=True):
    """Issue a token with which nodes can join the cluster. It is valid for `seconds`, and `key` is its public key."""

    id: str
    key: bytes
    seconds: Finite
    is_single_use: bool
    """Whether only one node is allowed to use the token."""


class RevokeToken(Command, frozen=True):
    """Revoke a token. `id` is either the token's ID or its name."""

    id: str


class SpendJoinToken(Command, frozen=True):
    """Use a join token that the node `name` has presented. The result says whether the token is valid for that node."""

    id: str
    name: str
    directory: str


class TrustAuthority(Command, frozen=True):
    """Trust an additional certificate authority (CA), or replace all trusted CAs with it if `replaces_all` is set."""

    fingerprint: str
    certificate: str
    replaces_all: bool = False
    cross_signer: str | None = None
    """The fingerprint of the exposed signer that has cross-signed this CA, if the leader replaces it by itself."""


class SignWith(Command, frozen=True):
    """Make a trusted CA the one that signs new certificates."""

    fingerprint: str


class DropAuthority(Command, frozen=True):
    """Stop trusting a CA."""

    fingerprint: str


class ReportIdentity(Command, frozen=True):
    """Report the CAs that a node trusts, and the issuer of the node's certificate.

    A node that votes in Raft elections reports a CA as trusted only if the node also has that CA's private key.
    """

    name: str
    incarnation: Count
    trusted_fingerprints: list[str]
    issuer: str
    key_hash: str | None = None
    """The SHA-256 hash of the node's public key, which no admission has recorded for the founder."""
    may_have_ca_key: bool | None = None


class NoticesDelivered(Command, frozen=True):
    """Record that the leader has delivered the notifications `ids` to the receiver named `notifier`."""

    notifier: str
    ids: list[str]
    abandoned_ids: list[str] = field(default_factory=list)
    """The notifications that the leader has given up delivering to that receiver."""


KINDS: dict[str, type[Command]] = {
    cls.kind: cls for cls in (*Command.__subclasses__(), *LeaderCommand.__subclasses__()) if cls is not LeaderCommand
}
"""The class of each command, by its kind."""


class UnknownCommandError(RaftchaosError):
    """A command comes from another release of raftchaos, and this release cannot apply it.

    The node must stop, because its state would diverge from that of the other nodes if it skipped the command.
    """


class _CommandEnvelope(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """An encoded command. Its fields stay undecoded until its kind is known."""

    version: int
    kind: str
    fields: Raw
    caller: Raw = _NO_CALLER


def encode(command: Command, caller: Caller | None = None) -> bytes:
    """Encode a command and its caller. Equal commands give equal bytes on every node."""
    return record.pack((VERSION, command.kind, command, caller))


def kind_of(data: bytes) -> type[Command]:
    """Return the class of an encoded command without decoding its fields.

    Raises:
        KeyError: If the kind is unknown.
    """
    return KINDS[record.unpack(data, _CommandEnvelope).kind]


def decode(data: bytes) -> Command:
    """Decode a command and discard its caller. See `decode_with_caller` for the errors."""
    return decode_with_caller(data)[0]


def decode_with_caller(data: bytes) -> tuple[Command, Caller | None]:
    """Decode and type-check a command and its caller.

    Every node raises the same class of error for the same bytes, but the messages may differ.

    Raises:
        UnknownCommandError: If the kind, the version, a field or the caller's role is from another release.
        UsageError: If the bytes are not a valid command.
    """
    try:
        envelope = record.unpack(data, _CommandEnvelope)
        if migrations.can_migrate("commands", envelope.version, VERSION):
            envelope = record.unpack(migrations.migrate("commands", envelope.version, VERSION, data), _CommandEnvelope)
    except ValueError as error:
        raise UsageError(f"the {len(data)} bytes are not a valid command ({error})") from None
    command_type = KINDS.get(envelope.kind)
    if envelope.version != VERSION or command_type is None:
        description = f"{envelope.kind!r} of version {envelope.version} (this release knows version {VERSION})"
        raise _unknown_command_error(description, EARLIER_BUILD_HINT if envelope.version < VERSION else UPGRADE_HINT)
    try:
        command = record.unpack(envelope.fields, command_type)
        caller = None if envelope.caller == _NO_CALLER else record.unpack(envelope.caller, Caller)
    except ValueError as error:
        unknown_fields = _unknown_fields(envelope.fields, command_type)
        if unknown_fields:
            names = ", ".join(sorted(unknown_fields))
            raise _unknown_command_error(
                f"{envelope.kind!r} with fields that this release does not know: {names}"
            ) from None
        raise UsageError(f"the command {envelope.kind!r} has invalid fields: {error}") from None
    if caller is not None and caller.role not in ASSIGNABLE_ROLES:
        raise _unknown_command_error(f"{envelope.kind!r} from a caller with the role {caller.role!r}")
    return command, caller


def is_before_0_6(data: bytes) -> bool:
    """Return whether a release before 0.6.0 has encoded a valid command."""
    return record.unpack(data, _CommandEnvelope).version <= _VERSION_OF_0_5


def _unknown_fields(fields: Raw, command_type: type[Command]) -> set[str]:
    try:
        return record.unpack(fields, dict[str, Raw]).keys() - set(command_type.__struct_encode_fields__)
    except ValueError:
        return set()


def _unknown_command_error(description: str, hint: str = UPGRADE_HINT) -> UnknownCommandError:
    return UnknownCommandError(f"unsupported command {description}", hint=hint)
