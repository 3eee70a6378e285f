"""The progress of a task, derived from its runs.

A slot has at most one unfinished run. Each iteration of a task has its own slots. The number of slots depends on the
task's coordination mode:

- In the modes `parallel` and `sequential`, a step has one slot for each target node.
- In the mode `leaderAssigned`, a step has a single slot.
- In the mode `peerToPeer`, a step has one slot for each of the nodes that it requires.

The leader plans a run, and a node then *requests* permission to start it. A run is *lost* if its node fails or never
requests it. A run is *cut short* if the task is paused or the targeted process or pod is replaced. The attempt that
follows a cut-short run lasts for the remaining time. An attempt is *late* if its faults were not active in time. Its
step is then tried once more, and the new runs *supersede* the earlier ones.
"""

import copy
from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import Final

from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state.runs import ANY_NODE, Run
from raftchaos.cluster.state.targeting import selection_size
from raftchaos.cluster.state.tasks import Task
from raftchaos.common import limits
from raftchaos.common.runs import REDIRECT_ITERATION, RunId, RunStatus
from raftchaos.experiments.reasons.execution import RolloutPosition
from raftchaos.experiments.resolved import AssertionKind
from raftchaos.experiments.statuses import CoordinationMode
from raftchaos.faults.results.early_end_reasons import TARGET_REPLACED
from raftchaos.faults.spec.resolved import Pod, ResolvedStep

MIN_REMAINING_SECONDS: Final = 0.1
"""A run that is cut short counts as complete if no more than this many seconds of it remain."""

ASSIGNED_MODES: Final = frozenset({CoordinationMode.LEADER_ASSIGNED, CoordinationMode.PEER_TO_PEER})
"""The modes in which a slot is not tied to a node, so that another node can take over."""

_MEASURED_FROM_FIRST_FAULT: Final = frozenset(
    {AssertionKind.MAX_DETECTION_SECONDS, AssertionKind.MAX_BREAKER_TRIP_SECONDS, AssertionKind.MAX_RETRY_AMPLIFICATION}
)
"""The assertions that need to know when the faults began, which is unknown after a late attempt.

That attempt may already have set off the alert or the circuit breaker, or have added retries to the baseline.
"""


class SlotState(StrEnum):
    """The state of a slot."""

    EMPTY = "empty"
    """No run has been planned yet."""
    OPEN = "open"
    """The last attempt has not ended."""
    RETRY_PENDING = "again"
    """Another attempt will follow: the last one was cut short or late, or was lost or failed with retries left."""
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    """The fault could not be injected or reverted, and no attempt will follow."""
    LOST = "lost"
    """The node was lost, or no node requested the run in time."""
    SKIPPED = "skipped"
    """The run was skipped without failing the step, for example because its node was drained."""
    OMITTED = "omitted"
    """The step's condition does not hold."""


_STATE_BY_REASON: Final = {
    # In a search for the breaking point of a service, breaking the service counts as success.
    run_reasons.STAGE_BROKE_SERVICE: SlotState.SUCCEEDED,
    run_reasons.STEP_JUDGED: SlotState.SUCCEEDED,
    run_reasons.CONDITION_FALSE: SlotState.OMITTED,
}

FAILING_STATES: Final = frozenset({SlotState.FAILED, SlotState.LOST})
UNSETTLED_STATES: Final = frozenset({SlotState.EMPTY, SlotState.OPEN, SlotState.RETRY_PENDING})


def nodes_per_step(task: Task) -> int:
    """Return how many nodes run each step of a peerToPeer task."""
    count = selection_size(task.orchestration.targets, len(task.targets))
    return max(1, count if count is not None else 1)


def slots(task: Task, step: int, iteration: int = 1) -> tuple[str, ...]:
    """Return the names of a step's slots in an iteration, in planning order.

    A slot's name is an empty string in leaderAssigned, a number in peerToPeer, and otherwise the name of its node.
    """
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

    def __init__(self, task: Task, runs: Iterable[Run], *, first_open_step: int = 0) -> None:
        self.task = task
        self.first_open_step = first_open_step
        """The step at which planning begins. All earlier ones have succeeded, and no search is split by it."""
        self.all_runs = sorted(runs, key=lambda run: run.id)
        self.runs = [run for run in self.all_runs if not run.id.is_redirect]
        """The runs of the steps. Unless it says otherwise, each query is about these."""
        self.redirects = [run for run in self.all_runs if run.id.is_redirect]
        # An iteration whose pods have been looked up may have no runs yet.
        self.iteration = max((task.pod_lookup_iteration, *(run.id.iteration for run in self.runs)))
        self._slots: dict[tuple[int, int, str], list[Run]] = {}
        for run in sorted(self.runs, key=lambda run: run.id.attempt):
            self._slots.setdefault((run.id.iteration, run.id.step, slot_of(task, run.id)), []).append(run)

    def for_iteration(self, iteration: int) -> Progress:
        """Return a view of the same task whose queries refer to another iteration."""
        view = copy.copy(self)
        view.iteration = iteration
        view.first_open_step = 0
        return view

    @property
    def rollout_position(self) -> RolloutPosition | None:
        """The stage that a rollout has reached, or None if the task is not a rollout or has not begun.

        A *rollout* is a task that extends its faults to more nodes in stages, with one iteration per stage.
        `Task.first_stages` holds the stage at which each target node joins, and is empty for other tasks.
        """
        if not self.task.first_stages or not self.runs:
            return None
        return RolloutPosition(self.iteration, self.task.iterations, len(self.task.targets_in(self.iteration)))

    @property
    def started_slots(self) -> Iterable[tuple[int, str]]:
        """The step index and the slot name of each slot that has a run."""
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

    @property
    def first_failed_slot(self) -> tuple[int, str] | None:
        """The step index and the name of the first slot that had to succeed and did not, or None."""
        for index, step in enumerate(self.task.orchestration.steps):
            if step.continue_on_failure:
                continue
            for slot, state in self.states(index).items():
                if state in FAILING_STATES:
                    return index, slot
        return None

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
        full_duration_seconds = task.orchestration.steps[step].duration_seconds
        if not attempts and task.orchestration.mode is CoordinationMode.PARALLEL:
            # All nodes begin a step together. A node starts late only if pods moved to that node during the step, so
            # its run lasts only for the step's remaining time.
            step_runs = [run for run in self.runs if (run.id.iteration, run.id.step) == (self.iteration, step)]
            cut_short_runs = [run for run in step_runs if run.reason in run_reasons.RESUMABLE]
            if cut_short_runs:
                latest_run = max(cut_short_runs, key=lambda run: run.ended_ms)
                full_duration_seconds = max(seconds_left(latest_run), MIN_REMAINING_SECONDS)
        duration_seconds = next_duration(attempts, full_duration_seconds)
        return RunId(task.id, self.iteration, step, node, attempt), duration_seconds

    def due_ms(self, step: int, slot: str) -> int:
        """Return the earliest time of a slot's next attempt, or 0 if there is no need to wait.

        Failed attempts are retried with exponential backoff.
        """
        attempts = self.attempts(step, slot)
        failures = [
            run for run in attempts if run.status is RunStatus.FAILED and run.reason not in run_reasons.LATE_START
        ]
        if not attempts or attempts[-1] not in failures:
            return 0
        backoff_seconds = self.task.orchestration.steps[step].backoff_seconds or 0.0
        return attempts[-1].ended_ms + int(backoff_seconds * 1000 * 2 ** (len(failures) - 1))

    def allows_second_attempt(self, run: Run) -> bool:
        """Return whether a granted run whose faults were not active in time may be tried once more.

        Faults that are meant to overlap must begin again together, or the service could pass without ever having met
        them at once. That is possible only for the runs of one step, and only while none of them is over.

        The evaluation of the step begins anew with the second attempt. It would lose the responses to an earlier part
        of the step, such as that before a pause.
        """
        orchestration = self.task.orchestration
        if run.id.is_redirect:
            related_runs = [other for other in self.redirects if (other.id.step, other.node) == (run.id.step, run.node)]
            return all(other.reason != run_reasons.FIRST_ATTEMPT_LATE for other in related_runs)
        has_one_shot_fault = any(fault.one_shot for fault in orchestration.steps[run.id.step].faults)
        has_overlapping_steps = orchestration.steps_in_parallel and len(orchestration.steps) > 1
        if has_one_shot_fault or has_overlapping_steps or run.survival is not None:
            return False
        if any(assertion.kind in _MEASURED_FROM_FIRST_FAULT for assertion in orchestration.assertions):
            return False
        states = self.states(run.id.step)
        related_runs = [
            other for other in self.runs if (other.id.iteration, other.id.step) == (self.iteration, run.id.step)
        ]
        if orchestration.mode is CoordinationMode.SEQUENTIAL:
            states = {run.node: self.state(run.id.step, run.node)}
            related_runs = list(self.attempts(run.id.step, run.node))
        is_first = all(other.reason != run_reasons.FIRST_ATTEMPT_LATE for other in related_runs)
        has_earlier_part = any(other.active_ms and other.ended for other in related_runs)
        return is_first and not has_earlier_part and UNSETTLED_STATES.issuperset(states.values())

    def runs_to_repeat(self, step: int) -> list[Run]:
        """Return the runs of a step that have ended because of a late attempt, and that wait for the second one."""
        pending_slots = [slot for slot, state in self.states(step).items() if state is SlotState.RETRY_PENDING]
        last_runs = [self.attempts(step, slot)[-1] for slot in pending_slots]
        return [run for run in last_runs if run.reason in run_reasons.LATE_START]

    def is_superseded(self, run: Run) -> bool:
        """Return whether a run of a step has ended because of a late attempt, and a new run has taken its place."""
        if run.reason not in run_reasons.LATE_START:
            return False
        return self._slots[run.id.iteration, run.id.step, slot_of(self.task, run.id)][-1].id != run.id

    @property
    def counted_runs(self) -> list[Run]:
        """The runs of the steps that are not superseded. Only these show what the service was tested with."""
        return [run for run in self.runs if not self.is_superseded(run)]

    def step_ended_ms(self, step: int) -> int:
        """Return when the last run of a step ended in any iteration, or 0 if none has."""
        return max((run.ended_ms for run in self.runs if run.id.step == step), default=0)

    @property
    def last_ended_ms(self) -> int:
        """The time at which the task's most recent run ended, or 0 if none has."""
        return max((run.ended_ms for run in self.runs), default=0)

    @property
    def pods_changed_ms(self) -> int:
        """The last time at which pods may have been replaced, which is when a step's or a redirect's run ended."""
        return max((run.ended_ms for run in self.all_runs), default=0)

    def last_redirect(self, index: int, node: str) -> Run | None:
        """Return the latest run of one of the task's redirects on a node, or None if there is none."""
        return next((run for run in reversed(self.redirects) if (run.id.step, run.node) == (index, node)), None)

    def next_redirect(self, index: int, node: str) -> RunId | None:
        """Return the ID of a redirect's next run on a node, or None if it has none.

        A redirect gets another run only if its client was replaced, or if its first attempt was late.
        """
        last_run = self.last_redirect(index, node)
        if last_run is None:
            return RunId(self.task.id, REDIRECT_ITERATION, index, node, 1)
        if last_run.ended and last_run.reason in (TARGET_REPLACED, run_reasons.FIRST_ATTEMPT_LATE):
            return last_run.id._replace(attempt=last_run.id.attempt + 1)
        return None

    @property
    def missing_redirects(self) -> list[RunId]:
        """The IDs of the next runs of the redirects that have not begun, were late, or have a new client."""
        run_ids = (
            self.next_redirect(index, node)
            for index, redirect in enumerate(self.task.orchestration.redirects)
            for node in self.task.nodes_of(redirect)
        )
        return [run_id for run_id in run_ids if run_id is not None]

    @property
    def needs_pod_lookup(self) -> bool:
        """Whether pods may have been replaced, and so must be looked up again before the next runs."""
        task = self.task
        return (
            task.orchestration.targets_pods
            and task.orchestration.steps[0].retarget  # The setting belongs to the experiment, so all steps agree.
            and self.pods_changed_ms > task.pods_refreshed_after_ms
            and not (task.redirect and task.redirect.ending_since_ms)
        )

    def pods_after_replacement(self, step: int, current_pods: Sequence[Pod]) -> tuple[Pod, ...]:
        """Return the pods that a step should target, given the pods that exist now.

        The number of pods never grows. On a node where the step is running or has ended, the step keeps its previous
        pods, so that replacing a pod does not cause the step to be repeated. It also keeps them after a late attempt,
        which has to be judged before the step continues anywhere.
        """
        previous_pods = self.task.orchestration.steps[step].pods
        late_nodes = {run.node for run in self.runs_to_repeat(step)}
        retained_pods = [
            pod
            for pod in previous_pods
            if pod.node in late_nodes or self.state(step, pod.node) not in (SlotState.EMPTY, SlotState.RETRY_PENDING)
        ]
        retained_nodes = [pod.node for pod in retained_pods]
        candidates = sorted(
            (pod for pod in current_pods if pod.node not in retained_nodes), key=lambda pod: pod not in previous_pods
        )
        # A run with more pods than the limit allows would wait forever.
        max_per_node = self.task.orchestration.limits.max_pods or limits.MAX_STEP_PODS
        candidate_nodes = [pod.node for pod in candidates]
        pods_within_limit = [
            pod for index, pod in enumerate(candidates) if candidate_nodes[:index].count(pod.node) < max_per_node
        ]
        return (*retained_pods, *pods_within_limit[: len(previous_pods) - len(retained_pods)])

    def is_over(self, step: int) -> bool:
        """Return whether all slots of a step have reached a final state."""
        return UNSETTLED_STATES.isdisjoint(self.states(step).values())

    @property
    def for_next_runs(self) -> Progress:
        """A view of this task's next iteration if the current one is over and another follows, and otherwise `self`."""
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
    if not attempts:
        return SlotState.EMPTY
    last_run = attempts[-1]
    if not last_run.ended:
        return SlotState.OPEN
    if last_run.status in (RunStatus.SUCCEEDED, RunStatus.DONE):
        return SlotState.SUCCEEDED
    if last_run.status is RunStatus.REVERT_FAILED:
        return SlotState.FAILED
    if last_run.reason in run_reasons.LATE_START:
        return _state_after_late_start(last_run)
    if last_run.status is RunStatus.FAILED:
        is_repeatable = step.backoff_seconds is not None and not any(fault.one_shot for fault in step.faults)
        return SlotState.RETRY_PENDING if is_repeatable and _has_retry_left(step, attempts) else SlotState.FAILED
    return _state_without_result(task, step, attempts)


def _state_after_late_start(run: Run) -> SlotState:
    """Return the state of a slot whose step was late. If the service suffers, the step is evaluated, and so is over."""
    if run.survival is None:
        return SlotState.RETRY_PENDING
    return SlotState.FAILED if run.reason == run_reasons.FIRST_ATTEMPT_LATE else SlotState.SKIPPED


def _state_without_result(task: Task, step: ResolvedStep, attempts: Sequence[Run]) -> SlotState:
    """Return the state of a slot whose last run has neither succeeded nor failed, so that its reason decides.

    The reasons for which a run ends on purpose come first. Any other reason means that the run was lost.
    """
    last_run = attempts[-1]
    if last_run.reason in _STATE_BY_REASON:
        return _STATE_BY_REASON[last_run.reason]
    if last_run.reason in run_reasons.RESUMABLE:
        return _state_after_cut_short(step, last_run)
    if last_run.status is RunStatus.SKIPPED and not _skip_counts_as_lost(task, last_run):
        return SlotState.SKIPPED
    return SlotState.RETRY_PENDING if _may_repeat_lost_run(task, step, attempts) else SlotState.LOST


def _may_repeat_lost_run(task: Task, step: ResolvedStep, attempts: Sequence[Run]) -> bool:
    last_run = attempts[-1]
    if last_run.reason == run_reasons.NO_TARGET:  # Each node gets a chance to find the target, whatever `retries` says.
        return sum(run.reason == run_reasons.NO_TARGET for run in attempts) < len(task.targets)
    if may_have_happened(step, last_run):
        return False
    return _may_be_reassigned(task, last_run) and _has_retry_left(step, attempts)


def _has_retry_left(step: ResolvedStep, attempts: Sequence[Run]) -> bool:
    """Return whether `retries` allows another attempt. Those that were cut short, late or without a target are free."""
    uncounted_reasons = {*run_reasons.RESUMABLE, *run_reasons.LATE_START, run_reasons.NO_TARGET}
    return sum(run.reason not in uncounted_reasons for run in attempts) <= step.retries


def _state_after_cut_short(step: ResolvedStep, run: Run) -> SlotState:
    """Return the state of a slot whose run was cut short.

    If the step's pods have moved away from the run's node, the slot is skipped and the step continues on their new
    nodes.
    """
    if step.nodes and run.node not in step.nodes:
        return SlotState.SKIPPED
    return SlotState.RETRY_PENDING if seconds_left(run) > MIN_REMAINING_SECONDS else SlotState.SUCCEEDED


def may_have_happened(step: ResolvedStep, run: Run) -> bool:
    """Return whether a one-shot fault may have taken effect without being reported.

    This is the case if the run was allowed to start, but its node failed or restarted before reporting a result. Such a
    run is never repeated.
    """
    node_was_lost = run.reason in (run_reasons.NODE_FAILED, run_reasons.PEER_RESTARTED)
    return step.one_shot and run.status is RunStatus.INTERRUPTED and node_was_lost


def seconds_left(run: Run) -> float:
    """Return the remaining duration of an interrupted run. The time since it lost a target also remains."""
    if not run.active_ms:
        return run.duration_seconds
    return run.duration_seconds - max(run.faults_ended_ms - run.active_ms, 0) / 1000


def next_duration(attempts: Sequence[Run], full_duration: float) -> float:
    """Return the duration of the next attempt in seconds.

    The first attempt lasts for `full_duration`. If the previous attempt was cut short, the next one lasts for the
    remaining time. Otherwise it has the same planned duration as the previous attempt.
    """
    if not attempts:
        return full_duration
    last_run = attempts[-1]
    return seconds_left(last_run) if last_run.reason in run_reasons.RESUMABLE else last_run.duration_seconds


def _skip_counts_as_lost(task: Task, run: Run) -> bool:
    """Return whether a skipped run counts as lost."""
    if run.reason in run_reasons.COUNTED_AS_LOST:
        return True
    return task.orchestration.mode is CoordinationMode.LEADER_ASSIGNED and run.reason == run_reasons.NODE_DRAINED


def _may_be_reassigned(task: Task, run: Run) -> bool:
    """Return whether another node may repeat a lost run.

    In peerToPeer, a run is offered to all nodes. If none of them requested the run, it is not repeated.
    """
    mode = task.orchestration.mode
    if mode is CoordinationMode.PEER_TO_PEER:
        return run.status is RunStatus.INTERRUPTED
    return mode is CoordinationMode.LEADER_ASSIGNED
