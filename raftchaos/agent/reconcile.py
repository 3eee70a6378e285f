"""Decides what this node must do, by comparing the desired runs in the replicated state with its local runs.

`reconcile` is a pure function from a `View` to a `Decision`. Each of the model-checked rules appears here exactly once.

A planned run names a node or is *offered* to any node. A node requests the run, the cluster *grants* it, and the node
then injects its faults. A grant is valid only during the lease epoch in which the node first saw it.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from raftchaos import limits
from raftchaos.agent.records import OVER, LocalRun, Phase
from raftchaos.core import reasons
from raftchaos.core.counting import types_of
from raftchaos.core.state import ClusterState
from raftchaos.model.nodes import Node
from raftchaos.model.runs import ANY_NODE, Effect, Run, RunId, RunStatus
from raftchaos.model.statuses import InterruptReason, TaskStatus

Effects = tuple[Effect, ...]


@dataclass(frozen=True, slots=True)
class Ask:
    """Ask the cluster to grant a run to this node."""

    run: RunId


@dataclass(frozen=True, slots=True)
class Start:
    """Inject the faults of a granted run."""

    run: RunId


@dataclass(frozen=True, slots=True)
class ReportActive:
    """Report that a run's faults are active."""

    run: RunId


@dataclass(frozen=True, slots=True)
class Revert:
    """Revert a run's faults, and end the run with this status and reason."""

    run: RunId
    status: RunStatus
    reason: str = ""


@dataclass(frozen=True, slots=True)
class ReportFinished:
    """Report the end of a run."""

    run: RunId
    status: RunStatus
    reason: str = ""
    effects: Effects = ()


@dataclass(frozen=True, slots=True)
class Forget:
    """Delete the local records of a run whose end the cluster knows."""

    run: RunId


Action = Ask | Start | ReportActive | Revert | ReportFinished | Forget


@dataclass(frozen=True, slots=True)
class View:
    """A snapshot of everything that a decision depends on."""

    node: str
    incarnation: int
    registered: Node | None
    """This node's registry entry, or None if the entry does not belong to this incarnation."""
    state: ClusterState
    now: float
    """The current time in boot seconds."""
    lease_epoch: int
    lease_left: float
    """The remaining time of the lease. It is zero or negative if there is no lease."""
    replayed: bool
    """Whether the log that existed at startup has been applied. Until then, `state` is outdated."""
    clean: bool
    """Whether all faults of earlier incarnations have been reverted."""
    ready: bool
    """Whether the executor can inject faults."""
    halted: bool = False
    """Whether a local halt is in force."""
    stopping: bool = False
    """Whether the peer is shutting down."""
    local: Mapping[RunId, LocalRun] = field(default_factory=dict)
    reverted: Mapping[str, Effects] = field(default_factory=dict)
    """The runs that the undo journal marks as reverted, with their effects."""
    happened: Mapping[str, bool] = field(default_factory=dict)
    """The one-shot runs that were certainly (True) or possibly (False) injected."""
    troubles: Mapping[str, str] = field(default_factory=dict)
    """The runs whose faults ended prematurely, with the reason, which is usually a failure."""
    unfinished: frozenset[str] = frozenset()
    """The runs that have an open record in the undo journal."""
    grants: Mapping[RunId, int] = field(default_factory=dict)
    """The lease epoch in which each grant was first seen, or `EXPIRED_EPOCH` if that lease is not running."""
    offered: Mapping[RunId, float] = field(default_factory=dict)
    """The time at which each offered run was first seen."""

    @property
    def halting(self) -> bool:
        """Whether all faults must be reverted."""
        return self.halted or self.stopping or (self.replayed and self.state.halted)

    @property
    def halt_reason(self) -> str:
        """The reason with which runs are interrupted while `is_halting` is true."""
        halted = self.halted or self.state.halted
        return str(InterruptReason.HALT if halted else InterruptReason.RESTART)

    @property
    def leased(self) -> bool:
        """Whether the node holds a lease."""
        return self.lease_left > 0


@dataclass(frozen=True, slots=True)
class Decision:
    """The actions to take, and the values to carry over into the next `View`."""

    actions: tuple[Action, ...]
    grants: dict[RunId, int]
    offered: dict[RunId, float]


def reconcile(view: View) -> Decision:
    """Return the actions to take now. For each run, at most one of them injects or reverts faults."""
    grant_epochs = _grants(view)
    offered_at = _offered(view)
    actions: list[Action] = []
    for run_id in sorted(view.local):
        actions.extend(_local(view, view.local[run_id]))
    if view.replayed:
        for run_id in sorted(view.state.runs):
            actions.extend(_wanted(view, view.state.runs[run_id], grant_epochs, offered_at))
    return Decision(tuple(actions), grant_epochs, offered_at)


def offer_delay(node: str, run: RunId) -> float:
    """Return the seconds that a node waits before it requests an offered run.

    This jitter is a hash of the node and the run, so that nodes do not all ask at once and the first one varies.
    """
    digest = hashlib.sha256(f"{node}|{run}".encode()).digest()
    return int.from_bytes(digest[:4], "big") / 2**32 * limits.OFFER_DELAY


# ---- Runs that exist on this node


def _local(view: View, local: LocalRun) -> Iterator[Action]:
    desired = view.state.runs.get(local.id) if view.replayed else None
    if local.phase is Phase.ON:
        if local.once:
            yield from _while_away(view, local, desired)
        else:
            yield from _while_on(view, local, desired)
    elif (
        local.phase is Phase.REVERTING and local.stuck and _mine(view, desired) and desired is not None and desired.live
    ):
        yield ReportFinished(local.id, RunStatus.REVERT_FAILED, local.problem, local.effects)
    elif local.phase is Phase.OFF and view.replayed:
        yield from _when_off(view, local, desired)


def _while_on(view: View, local: LocalRun, desired: Run | None) -> Iterator[Action]:
    if view.halting:
        yield Revert(local.id, RunStatus.INTERRUPTED, view.halt_reason)
    elif str(local.id) in view.reverted or not view.leased or local.lease != view.lease_epoch:
        # If the undo journal marks the run as reverted, the reaper saw the lease expire and reverted it.
        yield Revert(local.id, RunStatus.INTERRUPTED, str(InterruptReason.LEASE))
    elif not view.replayed:
        return
    elif desired is None or not desired.live or not _mine(view, desired):
        reason = desired.reason if desired is not None and desired.reason else str(InterruptReason.NODE_FAILED)
        yield Revert(local.id, RunStatus.INTERRUPTED, reason)
    elif desired.status is RunStatus.REVERTING:
        yield Revert(local.id, RunStatus.INTERRUPTED, desired.reason or str(InterruptReason.CANCEL))
    elif str(local.id) in view.troubles:
        cause = view.troubles[str(local.id)]
        yield Revert(local.id, RunStatus.INTERRUPTED if cause == reasons.REPLACED else RunStatus.FAILED, cause)
    elif view.now - local.started >= local.duration:
        yield Revert(local.id, RunStatus.SUCCEEDED)
    elif desired.status is RunStatus.GRANTED:
        yield ReportActive(local.id)


def _while_away(view: View, local: LocalRun, desired: Run | None) -> Iterator[Action]:
    """Yield the actions for an active run whose faults cannot be reverted.

    Such a run is never repeated, so it counts as done even if it ends early. It is interrupted only by a shutdown,
    after which the peer can no longer watch its targets.
    """
    is_desired = (
        desired is not None and desired.status in (RunStatus.GRANTED, RunStatus.ACTIVE) and _mine(view, desired)
    )
    if view.stopping:
        yield Revert(local.id, RunStatus.INTERRUPTED, str(InterruptReason.RESTART))
    elif (
        view.halting
        or (view.replayed and not is_desired)
        or str(local.id) in view.troubles
        or view.now - local.started >= local.duration
    ):
        yield Revert(local.id, RunStatus.DONE)
    elif desired is not None and desired.status is RunStatus.GRANTED:
        yield ReportActive(local.id)


def _when_off(view: View, local: LocalRun, desired: Run | None) -> Iterator[Action]:
    assert local.status is not None
    report = ReportFinished(local.id, local.status, local.reason, local.effects)
    if desired is not None and desired.live and _mine(view, desired):
        yield report
    elif local.id in view.state.unreverted:
        yield report  # The revert was reported as failed, and has now succeeded.
    elif desired is not None and desired.node == view.node and not desired.effects and local.effects and not local.told:
        yield report  # The cluster ended the run by itself, and still lacks its effects.
    else:
        yield Forget(local.id)


# ---- Runs in the replicated state


def _wanted(
    view: View, run: Run, grant_epochs: Mapping[RunId, int], offered_at: Mapping[RunId, float]
) -> Iterator[Action]:
    if run.status is RunStatus.PLANNED:
        if _may_ask(view, run, offered_at):
            yield Ask(run.id)
    elif run.live and run.node == view.node and run.id not in view.local:
        yield from _without_record(view, run, grant_epochs)


def _without_record(view: View, run: Run, grant_epochs: Mapping[RunId, int]) -> Iterator[Action]:
    """Yield the actions for a live run that is assigned to this node but has no `LocalRun`."""
    run_id = str(run.id)
    if not view.clean or run_id in view.unfinished:
        return
    effects = view.reverted.get(run_id, ())
    if run_id in view.happened:
        injected = view.happened[run_id]
        status = RunStatus.DONE if injected else RunStatus.FAILED
        yield ReportFinished(run.id, status, "" if injected else reasons.MAY_HAVE_HAPPENED, effects)
    elif run.incarnation != view.incarnation:
        yield ReportFinished(run.id, RunStatus.INTERRUPTED, str(InterruptReason.RESTART), effects)
    elif run.status is not RunStatus.GRANTED or run_id in view.reverted:
        yield ReportFinished(run.id, RunStatus.INTERRUPTED, run.reason or str(InterruptReason.LEASE), effects)
    elif view.halting:
        yield ReportFinished(run.id, RunStatus.INTERRUPTED, view.halt_reason)
    elif grant_epochs.get(run.id, OVER) == OVER:
        yield ReportFinished(run.id, RunStatus.INTERRUPTED, str(InterruptReason.LEASE))
    elif view.registered is not None and view.ready and view.lease_left > limits.START_MARGIN and _free(view, run):
        yield Start(run.id)


def _may_ask(view: View, run: Run, offered_at: Mapping[RunId, float]) -> bool:
    if view.registered is None or not view.registered.schedulable or view.halting:
        return False
    if not (view.clean and view.ready) or view.lease_left <= limits.START_MARGIN:
        return False
    task = view.state.tasks.get(run.id.task)
    if task is None or task.status is not TaskStatus.RUNNING or view.node not in task.targets:
        return False
    if run.node == view.node:
        return True
    if run.node != ANY_NODE or _takes_part(view, run):
        return False
    return view.now >= offered_at[run.id] + offer_delay(view.node, run.id)


def _takes_part(view: View, offer: Run) -> bool:
    """Return whether this node has, or has completed, a run of the offered step. Each needs a different node."""
    step_key = offer.id[:3]
    return any(
        run.id[:3] == step_key
        and run.node == view.node
        and (run.live or run.status in (RunStatus.SUCCEEDED, RunStatus.DONE))
        for run in view.state.runs.values()
    )


def _free(view: View, run: Run) -> bool:
    """Return whether the run's targets are free of possibly active faults with the same type and matcher."""
    fault_types = types_of(view.state, run)
    busy_targets = {
        target
        for local in view.local.values()
        if local.present and not fault_types.isdisjoint(local.types)
        for target in local.targets
    }
    return busy_targets.isdisjoint(run.targets)


def _mine(view: View, run: Run | None) -> bool:
    return run is not None and (run.node, run.incarnation) == (view.node, view.incarnation)


# ---- Values that carry over to the next view


def _grants(view: View) -> dict[RunId, int]:
    """Return the lease epoch of each grant. A grant expires for good with the lease under which it was first seen."""
    if not view.replayed:
        return dict(view.grants)
    epoch = view.lease_epoch if view.leased and not view.halting else OVER
    return {
        run_id: epoch if view.grants.get(run_id, epoch) == epoch else OVER
        for run_id, run in view.state.runs.items()
        if run.status is RunStatus.GRANTED and _mine(view, run)
    }


def _offered(view: View) -> dict[RunId, float]:
    if not view.replayed:
        return {}
    return {
        run_id: view.offered.get(run_id, view.now)
        for run_id, run in view.state.runs.items()
        if run.status is RunStatus.PLANNED and run.node == ANY_NODE
    }
