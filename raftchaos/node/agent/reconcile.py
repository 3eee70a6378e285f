"""Decides what this node must do, by comparing the desired runs in the replicated state with its local runs.

A planned run is either assigned to a specific node or *offered* to any node. A node requests the run, the cluster
grants it, and the node then injects the run's faults.

Faults may be active only while the node holds a lease. A grant is valid only during the epoch in which the node first
saw it.

`reconcile` is a pure function from a `View` to a `Decision`. Its caller, the agent, carries out the actions of the
decision. The rules for runs have been verified with a model checker, and each rule is implemented exactly once in this
module.
"""

import hashlib
from collections.abc import Iterator, Mapping, Set
from dataclasses import dataclass, field
from typing import Final

from raftchaos.cluster.admission.blast_radius import fault_keys, faults_conflict
from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.registry import Node
from raftchaos.cluster.state.runs import ANY_NODE, Effect, Run
from raftchaos.cluster.state.unconfirmed import UnconfirmedStatus
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.common import limits
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.experiments.statuses import InterruptReason, TaskStatus
from raftchaos.faults.results import early_end_reasons
from raftchaos.faults.results.target_loss import TargetLoss
from raftchaos.faults.spec.redirect_steps import uses_redirect
from raftchaos.node.agent.run_status import EXPIRED_EPOCH, LocalRun, LocalRunPhase

MAX_OFFER_JITTER: Final = 0.5
"""The longest delay before a node asks to start a planned run. The actual delay depends on the node and the run."""

Effects = tuple[Effect, ...]


@dataclass(frozen=True, slots=True)
class RequestRun:
    """Ask the cluster to grant a run to this node."""

    run: RunId


@dataclass(frozen=True, slots=True)
class Start:
    """Inject the faults of a granted run."""

    run: RunId


@dataclass(frozen=True, slots=True)
class ReportActive:
    """Report that a run's faults are active, and whether they have lost a target."""

    run: RunId


@dataclass(frozen=True, slots=True)
class Drain:
    """Switch off a run's faults, and let its connections become idle, since reverting it will close them."""

    run: RunId
    is_urgent: bool
    """Whether a user has ended the run, and waits for the confirmation of its revert."""


@dataclass(frozen=True, slots=True)
class Revert:
    """Revert a run's faults, and end the run with this status and reason."""

    run: RunId
    status: RunStatus
    reason: str | None = None


@dataclass(frozen=True, slots=True)
class ReportFinished:
    """Report the end of a run."""

    run: RunId
    status: RunStatus
    reason: str | None = None
    effects: Effects = ()


@dataclass(frozen=True, slots=True)
class Forget:
    """Delete the local records of a run, because the cluster already knows how the run ended."""

    run: RunId


Action = RequestRun | Start | ReportActive | Drain | Revert | ReportFinished | Forget


@dataclass(frozen=True, slots=True)
class View:
    """A snapshot of everything that a decision depends on."""

    node: str
    incarnation: int
    registry_entry: Node | None
    """This node's entry in the cluster's registry of nodes, or None if this incarnation is not registered."""
    state: ClusterState
    now: float
    """The current time in seconds since boot."""
    lease_epoch: int
    lease_seconds_left: float
    """The remaining time of the lease. It is zero or negative if there is no lease."""
    log_replayed: bool
    """Whether the log that existed at startup has been applied. Until then, `state` is outdated."""
    earlier_faults_reverted: bool
    """Whether all faults of earlier incarnations have been reverted."""
    executor_ready: bool
    """Whether the executor, the component that injects and reverts faults, is ready."""
    uptime_seconds: float = 0.0
    """The time since this incarnation began."""
    halted: bool = False
    """Whether this node has received a halt directly. `state.halted` covers the halts in the replicated log."""
    stopping: bool = False
    """Whether the peer is shutting down."""
    local_runs: Mapping[RunId, LocalRun] = field(default_factory=dict)
    reverted_runs: Mapping[str, Effects] = field(default_factory=dict)
    """The runs that the undo journal marks as reverted, with their effects."""
    one_shot_injected: Mapping[str, bool] = field(default_factory=dict)
    """The runs whose faults act only once. The value is True if they were injected, and False if that is unknown."""
    early_end_reasons: Mapping[str, str] = field(default_factory=dict)
    """The runs whose faults ended prematurely, with the reason, which is usually a failure."""
    target_losses: Mapping[str, TargetLoss] = field(default_factory=dict)
    """The runs that have lost a target, each with the loss."""
    retargetable_runs: frozenset[str] = frozenset()
    """The active runs that may be injected again into the replacements of their targets."""
    undrained_runs: frozenset[str] = frozenset()
    """The active runs whose revert would close connections that have not had time to become idle."""
    unfinished_runs: frozenset[str] = frozenset()
    """The runs that the undo journal lists but has not marked as reverted."""
    grant_epochs: Mapping[RunId, int] = field(default_factory=dict)
    """The lease epoch in which each grant was first seen, or `EXPIRED_EPOCH` if that lease has ended."""
    offered_at: Mapping[RunId, float] = field(default_factory=dict)
    """The time at which each offered run was first seen."""
    waiting_runs: Set[RunId] = frozenset()
    """The planned runs that wait for other runs, and need not be requested now."""

    @property
    def is_halting(self) -> bool:
        """Whether all faults must be reverted."""
        return self.halted or self.stopping or (self.log_replayed and self.state.halted)

    @property
    def halt_reason(self) -> str:
        """The reason with which runs are interrupted while `is_halting` is true."""
        halted = self.halted or self.state.halted
        return str(InterruptReason.HALT if halted else InterruptReason.RESTART)

    @property
    def has_lease(self) -> bool:
        """Whether the node holds a lease."""
        return self.lease_seconds_left > 0


@dataclass(frozen=True, slots=True)
class Decision:
    """The actions to take, and the values to carry over into the next `View`."""

    actions: tuple[Action, ...]
    grant_epochs: dict[RunId, int]
    offered_at: dict[RunId, float]


def reconcile(view: View) -> Decision:
    """Return the actions to take now. For each run, at most one of them injects or reverts faults."""
    grant_epochs = _grant_epochs(view)
    offered_at = _offer_times(view)
    actions: list[Action] = []
    for run_id in sorted(view.local_runs):
        actions.extend(_reconcile_local(view, view.local_runs[run_id]))
    if view.log_replayed:
        for run_id in sorted(set(view.state.runs) - view.waiting_runs):
            run = view.state.runs[run_id]
            if not run.ended:
                actions.extend(_reconcile_desired(view, run, grant_epochs, offered_at))
        actions.extend(_confirm_untracked(view))
        actions.extend(_report_stuck_leftovers(view))
    return Decision(tuple(actions), grant_epochs, offered_at)


def runs_to_confirm(state: ClusterState, node: str) -> list[RunId]:
    """Return the ended runs for which the cluster still waits for this node's confirmation of the revert."""
    return sorted(record.id for record in state.unreverted_runs.values() if record.can_be_confirmed_by(node))


def offer_delay(node: str, run: RunId) -> float:
    """Return the seconds that a node waits before it requests an offered run.

    The delay is derived from a hash of the node and the run. Nodes therefore do not all ask at once, and the node that
    asks first varies from run to run.
    """
    digest = hashlib.sha256(f"{node}|{run}".encode()).digest()
    return int.from_bytes(digest[:4], "big") / 2**32 * MAX_OFFER_JITTER


# ---- Runs that exist on this node


def _reconcile_local(view: View, local: LocalRun) -> Iterator[Action]:
    desired = view.state.runs.get(local.id) if view.log_replayed else None
    if local.phase is LocalRunPhase.ACTIVE:
        if local.irreversible:
            yield from _reconcile_irreversible(view, local, desired)
        else:
            yield from _reconcile_active(view, local, desired)
    elif local.phase is LocalRunPhase.REVERTING and local.stuck and _is_failure_unreported(view, local, desired):
        # Reverting has kept failing (`stuck`), and `problem` is the latest error.
        yield ReportFinished(local.id, RunStatus.REVERT_FAILED, local.problem, local.effects)
    elif local.phase is LocalRunPhase.REVERTED and view.log_replayed:
        yield from _reconcile_reverted(view, local, desired)


def _is_failure_unreported(view: View, local: LocalRun, desired: Run | None) -> bool:
    """Return whether the cluster still takes a run that cannot be reverted for live, or for lost with its node."""
    if desired is not None and desired.live:
        return _is_own_run(view, desired)
    record = view.state.unreverted_runs.get(local.id) if view.log_replayed else None
    if record is None or not record.can_be_confirmed_by(view.node):
        return False
    return record.run.status is not RunStatus.REVERT_FAILED


def _reconcile_active(view: View, local: LocalRun, desired: Run | None) -> Iterator[Action]:
    if view.is_halting:
        yield Revert(local.id, RunStatus.INTERRUPTED, view.halt_reason)
    elif str(local.id) in view.reverted_runs or not view.has_lease or local.lease_epoch != view.lease_epoch:
        # An active run appears in `reverted_runs` only if the lease expired and the watchdog process reverted it.
        yield Revert(local.id, RunStatus.INTERRUPTED, str(InterruptReason.LEASE))
    elif not view.log_replayed:
        return
    elif desired is None or not desired.live or not _is_own_run(view, desired):
        reason = desired.reason if desired is not None and desired.reason else str(InterruptReason.NODE_FAILED)
        yield Revert(local.id, RunStatus.INTERRUPTED, reason)
    elif desired.status is RunStatus.REVERTING:
        reason = desired.reason or str(InterruptReason.CANCEL)
        yield _after_draining(view, Revert(local.id, RunStatus.INTERRUPTED, reason))
    elif view.early_end_reasons.get(str(local.id)) == early_end_reasons.NO_OPEN_CONNECTION:
        # The cluster has to learn first that the faults were active. Otherwise, the step would not have taken place.
        yield ReportActive(local.id) if desired.status is RunStatus.GRANTED else Revert(local.id, RunStatus.SUCCEEDED)
    elif str(local.id) in view.early_end_reasons:
        cause = view.early_end_reasons[str(local.id)]
        yield Revert(
            local.id, RunStatus.INTERRUPTED if cause == early_end_reasons.TARGET_REPLACED else RunStatus.FAILED, cause
        )
    elif view.now - local.started_at >= local.duration_seconds:
        yield _after_draining(view, Revert(local.id, RunStatus.SUCCEEDED))
    elif str(local.id) in view.retargetable_runs and _has_lost_redirect(view.state, desired):
        yield Revert(local.id, RunStatus.INTERRUPTED, early_end_reasons.TARGET_REPLACED)
    elif desired.status is RunStatus.GRANTED or _is_loss_unreported(view, desired):
        yield ReportActive(local.id)


def _after_draining(view: View, revert: Revert) -> Drain | Revert:
    """Return the next action of a regular end. A run stays active while it drains, so a halt can still end it."""
    if str(revert.run) not in view.undrained_runs:
        return revert
    return Drain(revert.run, is_urgent=revert.reason in (run_reasons.CANCELLED, run_reasons.PAUSED))


def _has_lost_redirect(state: ClusterState, run: Run) -> bool:
    """Return whether the redirect for which a run was planned has ended, in order to follow a replaced client.

    A run that began after the replacement has all of its targets, and so does not move by itself. But only the task's
    redirect may close the new client's connections, which would otherwise bypass the fault.
    """
    task = state.tasks.get(run.id.task)
    if task is None or task.redirect is None or run.id.is_redirect:
        return False
    step_of = task.orchestration.step_of
    latest_by_index = {}
    for redirect in sorted(state.redirects_of(task.id), key=lambda redirect: redirect.id.attempt):
        if redirect.node == run.node and uses_redirect(step_of(run.id), step_of(redirect.id)):
            latest_by_index[redirect.id.step] = redirect
    return any(
        redirect.reason == early_end_reasons.TARGET_REPLACED or redirect.planned_ms > run.planned_ms
        for redirect in latest_by_index.values()
    )


def _is_loss_unreported(view: View, desired: Run) -> bool:
    """Return whether a run has lost its first or its last target, and the cluster does not know that yet."""
    loss = view.target_losses.get(str(desired.id))
    if loss is None:
        return False
    return desired.target_loss is None or desired.target_loss.last_after_ms != loss.last_after_ms


def _reconcile_irreversible(view: View, local: LocalRun, desired: Run | None) -> Iterator[Action]:
    """Yield the actions for an active run whose faults cannot be reverted.

    After injecting its faults, such a run only watches its targets until they recover, so `Revert` merely ends the run.
    The run must never be repeated, so it gets the status `DONE` even if it ends early. It gets `INTERRUPTED` only at a
    shutdown, because the peer can then no longer watch the targets.
    """
    is_desired = (
        desired is not None and desired.status in (RunStatus.GRANTED, RunStatus.ACTIVE) and _is_own_run(view, desired)
    )
    if view.stopping:
        yield Revert(local.id, RunStatus.INTERRUPTED, str(InterruptReason.RESTART))
    elif (
        view.is_halting
        or (view.log_replayed and not is_desired)
        or str(local.id) in view.early_end_reasons
        or view.now - local.started_at >= local.duration_seconds
    ):
        yield Revert(local.id, RunStatus.DONE)
    elif desired is not None and desired.status is RunStatus.GRANTED:
        yield ReportActive(local.id)


def _reconcile_reverted(view: View, local: LocalRun, desired: Run | None) -> Iterator[Action]:
    assert local.status is not None
    report = ReportFinished(local.id, local.status, local.reason, local.effects)
    if desired is not None and desired.live and _is_own_run(view, desired):
        yield report
    elif local.id in runs_to_confirm(view.state, view.node):
        yield report  # The cluster has ended the run without the confirmation of its revert.
    elif (
        desired is not None
        and desired.node == view.node
        and not desired.effects
        and local.effects
        and not local.end_reported
    ):
        # The cluster ended the run without a report from this node, so it lacks the run's effects.
        yield report
    else:
        yield Forget(local.id)


# ---- Runs in the replicated state


def _reconcile_desired(
    view: View, run: Run, grant_epochs: Mapping[RunId, int], offered_at: Mapping[RunId, float]
) -> Iterator[Action]:
    if run.status is RunStatus.PLANNED:
        if _may_request(view, run, offered_at):
            yield RequestRun(run.id)
    elif run.live and run.node == view.node and run.id not in view.local_runs:
        yield from _reconcile_untracked(view, run, grant_epochs)


def _reconcile_untracked(view: View, run: Run, grant_epochs: Mapping[RunId, int]) -> Iterator[Action]:
    """Yield the actions for a live run that is assigned to this node but has no `LocalRun`."""
    run_id = str(run.id)
    if not view.earlier_faults_reverted or run_id in view.unfinished_runs:
        return
    effects = view.reverted_runs.get(run_id, ())
    if run_id in view.one_shot_injected:
        was_injected = view.one_shot_injected[run_id]
        status = RunStatus.DONE if was_injected else RunStatus.FAILED
        yield ReportFinished(run.id, status, None if was_injected else run_reasons.ONE_SHOT_OUTCOME_UNKNOWN, effects)
    elif run.incarnation != view.incarnation:
        yield ReportFinished(run.id, RunStatus.INTERRUPTED, str(InterruptReason.RESTART), effects)
    elif run.status is not RunStatus.GRANTED or run_id in view.reverted_runs:
        yield ReportFinished(run.id, RunStatus.INTERRUPTED, run.reason or str(InterruptReason.LEASE), effects)
    elif view.is_halting:
        yield ReportFinished(run.id, RunStatus.INTERRUPTED, view.halt_reason)
    elif grant_epochs.get(run.id, EXPIRED_EPOCH) == EXPIRED_EPOCH:
        yield ReportFinished(run.id, RunStatus.INTERRUPTED, str(InterruptReason.LEASE))
    elif (
        view.registry_entry is not None
        and view.executor_ready
        and view.lease_seconds_left > limits.MIN_LEASE_TO_INJECT
        and _are_targets_free(view, run)
    ):
        yield Start(run.id)


def _confirm_untracked(view: View) -> Iterator[Action]:
    """Confirm the revert of each run that the cluster granted, and then ended before this node had started it."""
    for run_id in runs_to_confirm(view.state, view.node):
        was_never_started = run_id not in view.local_runs and str(run_id) not in view.unfinished_runs
        # The runs of earlier incarnations are confirmed by the registration.
        if was_never_started and _is_own_run(view, view.state.unreverted_runs[run_id].run):
            yield ReportFinished(run_id, RunStatus.INTERRUPTED, str(InterruptReason.LEASE))


def _report_stuck_leftovers(view: View) -> Iterator[Action]:
    """Report the runs of earlier incarnations that the reaper has failed to revert for as long as any revert may take.

    The cluster would otherwise take this node for lost, and assume that its faults have ended with its lease.
    """
    if view.earlier_faults_reverted or view.uptime_seconds < limits.REVERT_FAILURE_TIMEOUT:
        return
    for fault in unconfirmed_faults(view.state, node=view.node):
        run_id = RunId.parse(fault.run)
        is_leftover = fault.run in view.unfinished_runs and run_id not in view.local_runs
        is_unreported = fault.status in (UnconfirmedStatus.LIVE, UnconfirmedStatus.NODE_LOST)
        if is_leftover and is_unreported and not fault.is_node_removed and fault.run not in view.one_shot_injected:
            subject = " on ".join(filter(None, (", ".join(fault.faults), ", ".join(fault.targets))))
            problem = f"{subject} remains from before the peer's restart; the peer's log says why"
            yield ReportFinished(run_id, RunStatus.REVERT_FAILED, problem)


def _may_request(view: View, run: Run, offered_at: Mapping[RunId, float]) -> bool:
    if view.registry_entry is None or not view.registry_entry.schedulable or view.is_halting:
        return False
    if (
        not (view.earlier_faults_reverted and view.executor_ready)
        or view.lease_seconds_left <= limits.MIN_LEASE_TO_INJECT
    ):
        return False
    task = view.state.tasks.get(run.id.task)
    if task is None or task.status is not TaskStatus.RUNNING or not task.may_affect(view.node):
        return False
    if run.node == view.node:
        return True
    if run.node != ANY_NODE or _has_run_of_step(view, run):
        return False
    return view.now >= offered_at[run.id] + offer_delay(view.node, run.id)


def _has_run_of_step(view: View, offer: Run) -> bool:
    """Return whether this node has a live or completed run of the offered step. Each node runs a step only once."""
    step_key = (offer.id.task, offer.id.iteration, offer.id.step)
    return any(
        (run.id.task, run.id.iteration, run.id.step) == step_key
        and run.node == view.node
        and (run.live or run.status in (RunStatus.SUCCEEDED, RunStatus.DONE))
        for run in view.state.runs.values()
    )


def _are_targets_free(view: View, run: Run) -> bool:
    """Return whether no conflicting fault may be active on the run's targets.

    Two faults conflict if they have the same type and select the same traffic.
    """
    conflict_keys = fault_keys(view.state, run)
    busy_targets = {
        target
        for local in view.local_runs.values()
        if local.may_be_active and faults_conflict(conflict_keys, local.fault_types)
        for target in local.targets
    }
    return busy_targets.isdisjoint(run.targets)


def _is_own_run(view: View, run: Run | None) -> bool:
    return run is not None and (run.node, run.incarnation) == (view.node, view.incarnation)


# ---- Values that carry over to the next view


def _grant_epochs(view: View) -> dict[RunId, int]:
    """Return the lease epoch of each grant.

    Once the lease under which a grant was first seen has ended, the grant stays expired even if the node gets a new
    lease.
    """
    if not view.log_replayed:
        return dict(view.grant_epochs)
    epoch = view.lease_epoch if view.has_lease and not view.is_halting else EXPIRED_EPOCH
    return {
        run_id: epoch if view.grant_epochs.get(run_id, epoch) == epoch else EXPIRED_EPOCH
        for run_id, run in view.state.runs.items()
        if run.status is RunStatus.GRANTED and _is_own_run(view, run)
    }


def _offer_times(view: View) -> dict[RunId, float]:
    if not view.log_replayed:
        return {}
    return {
        run_id: view.offered_at.get(run_id, view.now)
        for run_id, run in view.state.runs.items()
        if run.status is RunStatus.PLANNED and run.node == ANY_NODE
    }
