"""The progress of a task, derived from its runs. A *run* is one step of the task on one node.

A *slot* is a unit of work that one run at a time carries out, and the runs of a slot are its *attempts*. Each iteration
of the steps has its own slots. What a slot is depends on the coordination mode:

- In parallel and sequential, a step has one slot for each target node.
- In leaderAssigned, a step has a single slot.
- In peerToPeer, a step has as many slots as it needs nodes.

A run is *cut short* if a pause or the replacement of its target ends it. The next attempt gets the remaining time.
"""

from __future__ import annotations

import copy
from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import Final

from raftchaos import limits
from raftchaos.core.fsm import run_reasons
from raftchaos.core.planning.targeting import selection_size
from raftchaos.model.reasons.execution import RolloutPosition
from raftchaos.model.state.resolved import Pod, ResolvedStep
from raftchaos.model.state.runs import ANY_NODE, Run, RunId, RunStatus
from raftchaos.model.state.statuses import CoordinationMode
from raftchaos.model.state.tasks import Task

MIN_REMAINING_SECONDS: Final = 0.1
"""A run that is cut short with no more than this remaining counts as complete."""

ASSIGNED_MODES: Final = frozenset({CoordinationMode.LEADER_ASSIGNED, CoordinationMode.PEER_TO_PEER})
"""The modes in which a slot is not tied to a node, so that another node can take over."""


class SlotState(StrEnum):
    """The state of a slot."""

    EMPTY = "empty"
    """No run has been planned yet."""
    OPEN = "open"
    """The last attempt has not ended."""
    RETRY_PENDING = "again"
    """Another attempt will follow. The last one was cut short, or it was lost or failed and retries remain."""
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    """The fault itself failed, and no attempt will follow."""
    LOST = "lost"
    """The node was lost, or no node requested the run in time."""
    SKIPPED = "skipped"
    """The run was skipped without failing the step, for example because its node was drained."""
    OMITTED = "omitted"
    """The step's condition does not hold."""


_STATE_BY_REASON: Final = {
    run_reasons.STAGE_BROKE_SERVICE: SlotState.SUCCEEDED,
    run_reasons.CONDITION_FALSE: SlotState.OMITTED,
}

FAILING_STATES: Final = frozenset({SlotState.FAILED, SlotState.LOST})
UNSETTLED_STATES: Final = frozenset({SlotState.EMPTY, SlotState.OPEN, SlotState.RETRY_PENDING})


def nodes_per_step(task: Task) -> int:
    """Return how many nodes run each step of a peerToPeer task."""
    count = selection_size(task.orchestration.targets, len(task.targets))
    return max(1, count if count is not None else 1)


def slots(task: Task, step: int, iteration: int = 1) -> tuple[str, ...]:
    """Return the names of a step's slots in an iteration, in planning order."""
    mode = task.orchestration.mode
    if mode is CoordinationMode.LEADER_ASSIGNED:
        return ("",)
    if mode is CoordinationMode.PEER_TO_PEER:
        return tuple(str(number) for number in range(nodes_per_step(task)))
    return task.orchestration.steps[step].nodes or task.targets_in(iteration)


def max_concurrent_nodes(task: Task) -> int:
    """Return the largest number of nodes that run one step at the same time."""
    if not task.targets or task.orchestration.mode is CoordinationMode.SEQUENTIAL:
        return min(len(task.targets), 1)
    return max(len(slots(task, step, task.iterations)) for step in range(len(task.orchestration.steps)))


def slot_of(task: Task, run: RunId) -> str:
    """Return the slot that a run belongs to.

    In peerToPeer, the k slots of a step interleave their attempt numbers: attempts 1, k + 1 and 2k + 1 belong to the
    first slot.
    """
    mode = task.orchestration.mode
    if mode is CoordinationMode.LEADER_ASSIGNED:
        return ""
    if mode is CoordinationMode.PEER_TO_PEER:
        return str((run.attempt - 1) % nodes_per_step(task))
    return run.node


class Progress:
    """The runs of one task, grouped into slots.

    Queries about slots refer to `iteration`, which defaults to the task's current iteration.
    """

    def __init__(self, task: Task, runs: Iterable[Run]) -> None:
        self.task = task
        self.runs = sorted(runs, key=lambda run: run.id)
        self.iteration = max((task.pods_iteration, *(run.id.iteration for run in self.runs)))
        self._slots: dict[tuple[int, int, str], list[Run]] = {}
        for run in sorted(self.runs, key=lambda run: run.id.attempt):
            self._slots.setdefault((run.id.iteration, run.id.step, slot_of(task, run.id)), []).append(run)

    def for_iteration(self, iteration: int) -> Progress:
        """Return a view of the same task whose queries refer to another iteration."""
        view = copy.copy(self)
        view.iteration = iteration
        return view

    @property
    def rollout_position(self) -> RolloutPosition | None:
        """The stage that the rollout has reached, or None if the task is not a rollout or has not begun."""
        if not self.task.first_stages or not self.runs:
            return None
        return RolloutPosition(self.iteration, self.task.iterations, len(self.task.targets_in(self.iteration)))

    @property
    def started_slots(self) -> Iterable[tuple[int, str]]:
        """The step and name of each slot that has a run."""
        return [(step, slot) for iteration, step, slot in self._slots if iteration == self.iteration]

    def attempts(self, step: int, slot: str) -> Sequence[Run]:
        """Return the runs of a slot, oldest first."""
        return self._slots.get((self.iteration, step, slot), ())

    def state(self, step: int, slot: str) -> SlotState:
        """Return the state of a slot."""
        return slot_state(self.task, self.task.orchestration.steps[step], self.attempts(step, slot))

    def states(self, step: int) -> dict[str, SlotState]:
        """Return the state of each slot of a step."""
        return {slot: self.state(step, slot) for slot in slots(self.task, step, self.iteration)}

    def condition_held(self, step: int) -> bool | None:
        """Return whether a step's condition held when the step was planned, or None if it is not planned yet."""
        runs = [run for run in self.runs if (run.id.iteration, run.id.step) == (self.iteration, step)]
        return all(run.reason != run_reasons.CONDITION_FALSE for run in runs) if runs else None

    def next_run(self, step: int, slot: str, node: str) -> tuple[RunId, float]:
        """Return the ID and the duration in seconds of a slot's next attempt on `node`."""
        attempts = self.attempts(step, slot)
        task = self.task
        if task.orchestration.mode is CoordinationMode.PEER_TO_PEER:
            node = ANY_NODE
            attempt = attempts[-1].id.attempt + nodes_per_step(task) if attempts else int(slot) + 1
        else:
            attempt = attempts[-1].id.attempt + 1 if attempts else 1
        full_duration = task.orchestration.steps[step].duration_seconds
        if not attempts and task.orchestration.mode is CoordinationMode.PARALLEL:
            # All nodes begin a step together. A node starts late only if pods moved to it during the step, so it gets
            # just the remaining time.
            step_runs = [run for run in self.runs if (run.id.iteration, run.id.step) == (self.iteration, step)]
            cut_short = [run for run in step_runs if run.reason in run_reasons.RESUMABLE]
            if cut_short:
                latest = max(cut_short, key=lambda run: run.ended_ms)
                full_duration = max(seconds_left(latest), MIN_REMAINING_SECONDS)
        repeats_fault_set = (
            attempts and attempts[-1].survival is not None and step == task.exploration_progress.repeated_step
        )
        duration = full_duration if repeats_fault_set else next_duration(attempts, full_duration)
        return RunId(task.id, self.iteration, step, node, attempt), duration

    def due_ms(self, step: int, slot: str) -> int:
        """Return the earliest time of a slot's next attempt, with exponential backoff after failures."""
        attempts = self.attempts(step, slot)
        if not attempts or attempts[-1].status is not RunStatus.FAILED:
            return 0
        failures = sum(1 for run in attempts if run.status is RunStatus.FAILED)
        backoff = self.task.orchestration.steps[step].backoff_seconds or 0.0
        return attempts[-1].ended_ms + int(backoff * 1000 * 2 ** (failures - 1))

    def step_ended_ms(self, step: int) -> int:
        """Return when the last run of a step ended, or 0 if none has."""
        return max((run.ended_ms for run in self.runs if run.id.step == step), default=0)

    @property
    def last_ended_ms(self) -> int:
        """The time at which the task's most recent run ended, or 0 if none has."""
        return max((run.ended_ms for run in self.runs), default=0)

    @property
    def needs_pod_lookup(self) -> bool:
        """Whether pods may have been replaced, and so must be looked up again before the next runs."""
        task = self.task
        return (
            task.orchestration.targets_pods
            and task.orchestration.steps[0].retarget
            and self.last_ended_ms > task.pods_refreshed_after_ms
        )

    def pods_after_replacement(self, step: int, current_pods: Sequence[Pod]) -> tuple[Pod, ...]:
        """Return the pods that a step should target, given the pods that exist now.

        The number of pods never grows. Nodes on which the step is running or over keep their old pods, so that a
        replacement does not cause the step to be repeated.
        """
        previous_pods = self.task.orchestration.steps[step].pods
        retained = [
            pod for pod in previous_pods if self.state(step, pod.node) not in (SlotState.EMPTY, SlotState.RETRY_PENDING)
        ]
        retained_nodes = [pod.node for pod in retained]
        candidates = sorted(
            (pod for pod in current_pods if pod.node not in retained_nodes), key=lambda pod: pod not in previous_pods
        )
        # A run with more pods than the limit allows would wait forever.
        max_per_node = self.task.orchestration.limits.max_pods or limits.MAX_STEP_PODS
        candidate_nodes = [pod.node for pod in candidates]
        within_limit = [
            pod for index, pod in enumerate(candidates) if candidate_nodes[:index].count(pod.node) < max_per_node
        ]
        return (*retained, *within_limit[: len(previous_pods) - len(retained)])

    def is_over(self, step: int) -> bool:
        """Return whether all slots of a step have reached a final state."""
        return UNSETTLED_STATES.isdisjoint(self.states(step).values())

    @property
    def for_next_runs(self) -> Progress:
        """A view of the same task for the iteration to which its next runs belong."""
        iteration_is_over = all(map(self.is_over, range(len(self.task.orchestration.steps))))
        return (
            self.for_iteration(self.iteration + 1)
            if iteration_is_over and self.iteration < self.task.iterations
            else self
        )

    @property
    def all_ended(self) -> bool:
        """Whether every run of the task has ended."""
        return all(run.ended for run in self.runs)


def slot_state(task: Task, step: ResolvedStep, attempts: Sequence[Run]) -> SlotState:
    """Return the state of a slot with these attempts."""
    if task.orchestration.explore is None:
        return _ordinary_slot_state(task, step, attempts)
    if step.fault_set:
        return _fault_set_slot_state(task, step, attempts)
    return _exploration_slot_state(task, step, attempts)


def _ordinary_slot_state(task: Task, step: ResolvedStep, attempts: Sequence[Run]) -> SlotState:
    if not attempts:
        return SlotState.EMPTY
    last = attempts[-1]
    if not last.ended:
        return SlotState.OPEN
    if last.status in (RunStatus.SUCCEEDED, RunStatus.DONE):
        return SlotState.SUCCEEDED
    if last.status is RunStatus.REVERT_FAILED:
        return SlotState.FAILED
    attempts_without_target = sum(1 for run in attempts if run.reason == run_reasons.NO_TARGET)
    counted_attempts = sum(1 for run in attempts if run.reason not in run_reasons.RESUMABLE) - attempts_without_target
    if last.status is RunStatus.FAILED:
        may_retry = step.backoff_seconds is not None and counted_attempts <= step.retries
        return (
            SlotState.RETRY_PENDING
            if may_retry and not any(fault.one_shot for fault in step.faults)
            else SlotState.FAILED
        )
    if last.reason in _STATE_BY_REASON:
        return _STATE_BY_REASON[last.reason]
    if last.reason in run_reasons.RESUMABLE:
        return _state_after_cut_short(step, last)
    if last.status is RunStatus.SKIPPED and not _skip_counts_as_lost(task, last):
        return SlotState.SKIPPED
    if last.reason == run_reasons.NO_TARGET:
        return SlotState.RETRY_PENDING if attempts_without_target < len(task.targets) else SlotState.LOST
    if may_have_happened(step, last):
        return SlotState.LOST
    if _may_be_reassigned(task, last) and counted_attempts <= step.retries:
        return SlotState.RETRY_PENDING
    return SlotState.LOST


def _exploration_slot_state(task: Task, step: ResolvedStep, attempts: Sequence[Run]) -> SlotState:
    """Return the state of a node's slot in an exploration.

    An exploration depends on no particular node, so a lost node does not fail it and may take part again.
    """
    if attempts and not attempts[-1].ended:
        return SlotState.OPEN
    if attempts and attempts[-1].status is RunStatus.REVERT_FAILED:
        return SlotState.FAILED
    lost_attempts = sum(1 for run in attempts if run.reason != run_reasons.PAUSED)
    if (
        task.exploration_progress.end_reason
        or lost_attempts > step.retries
        or (attempts and attempts[-1].status is RunStatus.SUCCEEDED)
    ):
        return SlotState.SUCCEEDED if any(run.active_ms for run in attempts) else SlotState.SKIPPED
    return SlotState.RETRY_PENDING if attempts else SlotState.EMPTY


def _fault_set_slot_state(task: Task, step: ResolvedStep, attempts: Sequence[Run]) -> SlotState:
    """Return the state of a slot in an exploration that tries one set of faults per step.

    The faults of a set must be active together, so a lost run is repeated only if the step's other runs are too.
    """
    state = _ordinary_slot_state(task, step, attempts)
    if state in (SlotState.EMPTY, SlotState.OPEN, SlotState.FAILED, SlotState.OMITTED):
        return state
    last = attempts[-1]
    exploration_is_over = task.exploration_progress.end_reason
    if (
        last.survival is not None
        and last.id.step == task.exploration_progress.repeated_step
        and not exploration_is_over
    ):
        return SlotState.RETRY_PENDING
    is_abandoned = state is SlotState.LOST or (
        state is SlotState.RETRY_PENDING and (exploration_is_over or last.survival is not None)
    )
    return SlotState.SKIPPED if is_abandoned else state


def _state_after_cut_short(step: ResolvedStep, run: Run) -> SlotState:
    """Return the state of a slot whose run was cut short. If the pods have moved, the step continues on their new
    nodes.
    """
    if step.nodes and run.node not in step.nodes:
        return SlotState.SKIPPED
    return SlotState.RETRY_PENDING if seconds_left(run) > MIN_REMAINING_SECONDS else SlotState.SUCCEEDED


def may_have_happened(step: ResolvedStep, run: Run) -> bool:
    """Return whether a lost run of a one-shot step was granted and has an unknown result.

    Such a run may have taken effect, so it is never repeated.
    """
    node_was_lost = run.reason in (run_reasons.NODE_FAILED, run_reasons.PEER_RESTARTED)
    return step.one_shot and run.status is RunStatus.INTERRUPTED and node_was_lost


def seconds_left(run: Run) -> float:
    """Return the remaining duration of an interrupted run."""
    if not run.active_ms:
        return run.duration_seconds
    return run.duration_seconds - max(run.ended_ms - run.active_ms, 0) / 1000


def next_duration(attempts: Sequence[Run], full_duration: float) -> float:
    """Return the next attempt's duration in seconds: the remainder of a run that was cut short, or the same again."""
    if not attempts:
        return full_duration
    last = attempts[-1]
    return seconds_left(last) if last.reason in run_reasons.RESUMABLE else last.duration_seconds


def _skip_counts_as_lost(task: Task, run: Run) -> bool:
    """Return whether a skipped run counts as lost."""
    if run.reason in run_reasons.COUNTED_AS_LOST:
        return True
    return task.orchestration.mode is CoordinationMode.LEADER_ASSIGNED and run.reason == run_reasons.NODE_DRAINED


def _may_be_reassigned(task: Task, run: Run) -> bool:
    """Return whether another node may repeat a lost run. An offer that no node requested is not repeated."""
    mode = task.orchestration.mode
    if mode is CoordinationMode.PEER_TO_PEER:
        return run.status is RunStatus.INTERRUPTED
    return mode is CoordinationMode.LEADER_ASSIGNED
