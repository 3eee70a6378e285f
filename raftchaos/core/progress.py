"""How far a task is, read from its runs.

A *slot* is a place that one run at a time fills: a step on a node (parallel, sequential), a step (leaderAssigned), or
one of the takers of a step (peerToPeer). The runs of a slot are its attempts, one after another. Each iteration of the
steps has slots of its own.
"""

from __future__ import annotations

import copy
from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import Final

from raftchaos import limits
from raftchaos.core import reasons
from raftchaos.core.targeting import wanted_of
from raftchaos.model.reasons.execution import RolloutPosition
from raftchaos.model.resolved import Pod, ResolvedStep
from raftchaos.model.runs import ANY_NODE, Run, RunId, RunStatus
from raftchaos.model.statuses import CoordinationMode
from raftchaos.model.tasks import Task

NOTHING_LEFT: Final = 0.1
"""Seconds: a paused run with no more left than this has done what it was to do."""

ASSIGNED: Final = frozenset({CoordinationMode.LEADER_ASSIGNED, CoordinationMode.PEER_TO_PEER})
"""Modes in which a run belongs to no node from the start, so that another one can take it up."""


class SlotState(StrEnum):
    """The state of a slot."""

    EMPTY = "empty"
    """Nothing was planned yet."""
    OPEN = "open"
    """Its last run has not ended."""
    AGAIN = "again"
    """There will be a new attempt: it was paused, or was lost or failed with retries left."""
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    """The fault itself failed, and there is no new attempt."""
    LOST = "lost"
    """Its node was lost, or nobody took it in time."""
    SKIPPED = "skipped"
    """Left out without being a failure, e.g. because its node was drained."""
    OMITTED = "omitted"
    """The condition of its step does not hold."""


_BY_REASON: Final = {
    reasons.BROKE: SlotState.SUCCEEDED,
    reasons.NOT_WANTED: SlotState.OMITTED,
}

FAILING: Final = frozenset({SlotState.FAILED, SlotState.LOST})
UNSETTLED: Final = frozenset({SlotState.EMPTY, SlotState.OPEN, SlotState.AGAIN})


def takers(task: Task) -> int:
    """How many nodes take each step of a peerToPeer task."""
    wanted = wanted_of(task.orchestration.targets, len(task.targets))
    return max(1, wanted if wanted is not None else 1)


def slots(task: Task, step: int, iteration: int = 1) -> tuple[str, ...]:
    """The slots of a step of a task in an iteration, in the order in which they are planned."""
    mode = task.orchestration.mode
    if mode is CoordinationMode.LEADER_ASSIGNED:
        return ("",)
    if mode is CoordinationMode.PEER_TO_PEER:
        return tuple(str(place) for place in range(takers(task)))
    return task.orchestration.steps[step].nodes or task.targets_in(iteration)


def width(task: Task) -> int:
    """How many nodes take a step together, at most."""
    if not task.targets or task.orchestration.mode is CoordinationMode.SEQUENTIAL:
        return min(len(task.targets), 1)
    return max(len(slots(task, step, task.iterations)) for step in range(len(task.orchestration.steps)))


def slot_of(task: Task, run: RunId) -> str:
    """The slot that a run fills. In peerToPeer the attempts of k takers take turns: 1, k + 1, 2k + 1 are of one."""
    mode = task.orchestration.mode
    if mode is CoordinationMode.LEADER_ASSIGNED:
        return ""
    if mode is CoordinationMode.PEER_TO_PEER:
        return str((run.attempt - 1) % takers(task))
    return run.node


class Progress:
    """The runs of one task, sorted into slots. What it says of slots is about one iteration: the newest with a run."""

    def __init__(self, task: Task, runs: Iterable[Run]) -> None:
        self.task = task
        self.runs = sorted(runs, key=lambda run: run.id)
        self.iteration = max((task.iteration, *(run.id.iteration for run in self.runs)))
        self._slots: dict[tuple[int, int, str], list[Run]] = {}
        for run in sorted(self.runs, key=lambda run: run.id.attempt):
            self._slots.setdefault((run.id.iteration, run.id.step, slot_of(task, run.id)), []).append(run)

    def at(self, iteration: int) -> Progress:
        """The same task, but about another iteration."""
        other = copy.copy(self)
        other.iteration = iteration
        return other

    @property
    def rollout_position(self) -> RolloutPosition | None:
        """The stage that the rollout has reached, or None if the task is no rollout or has not begun."""
        if not self.task.joins or not self.runs:
            return None
        return RolloutPosition(self.iteration, self.task.iterations, len(self.task.targets_in(self.iteration)))

    @property
    def begun(self) -> Iterable[tuple[int, str]]:
        """Step and slot of all runs of the iteration."""
        return [(step, slot) for iteration, step, slot in self._slots if iteration == self.iteration]

    def attempts(self, step: int, slot: str) -> Sequence[Run]:
        """The runs of a slot, first attempt first."""
        return self._slots.get((self.iteration, step, slot), ())

    def state(self, step: int, slot: str) -> SlotState:
        """The state of a slot."""
        return slot_state(self.task, self.task.orchestration.steps[step], self.attempts(step, slot))

    def states(self, step: int) -> dict[str, SlotState]:
        """The state of each slot of a step."""
        return {slot: self.state(step, slot) for slot in slots(self.task, step, self.iteration)}

    def takes_place(self, step: int) -> bool | None:
        """Whether the condition of a step held when it was planned; None if it was not."""
        runs = [run for run in self.runs if (run.id.iteration, run.id.step) == (self.iteration, step)]
        return all(run.reason != reasons.NOT_WANTED for run in runs) if runs else None

    def next_run(self, step: int, slot: str, node: str) -> tuple[RunId, float]:
        """The id and the duration in seconds of the next attempt of a slot, on `node`."""
        attempts = self.attempts(step, slot)
        task = self.task
        if task.orchestration.mode is CoordinationMode.PEER_TO_PEER:
            node = ANY_NODE
            attempt = attempts[-1].id.attempt + takers(task) if attempts else int(slot) + 1
        else:
            attempt = attempts[-1].id.attempt + 1 if attempts else 1
        whole = task.orchestration.steps[step].duration_seconds
        if not attempts and task.orchestration.mode is CoordinationMode.PARALLEL:
            # All nodes begin a step together: to one that comes later, pods have moved amid the step.
            before = [run for run in self.runs if (run.id.iteration, run.id.step) == (self.iteration, step)]
            cut = [run for run in before if run.reason in reasons.CUT_SHORT]
            whole = max(seconds_left(max(cut, key=lambda run: run.ended_ms)), NOTHING_LEFT) if cut else whole
        anew = attempts and attempts[-1].survival is not None and step == task.searched.again
        return RunId(task.id, self.iteration, step, node, attempt), whole if anew else next_duration(attempts, whole)

    def due_ms(self, step: int, slot: str) -> int:
        """When a slot may have its next attempt: after failures it waits, each time twice as long."""
        attempts = self.attempts(step, slot)
        if not attempts or attempts[-1].status is not RunStatus.FAILED:
            return 0
        failures = sum(1 for run in attempts if run.status is RunStatus.FAILED)
        backoff = self.task.orchestration.steps[step].backoff_seconds or 0.0
        return attempts[-1].ended_ms + int(backoff * 1000 * 2 ** (failures - 1))

    def ended_ms(self, step: int) -> int:
        """When the last run of a step ended; 0 if none did."""
        return max((run.ended_ms for run in self.runs if run.id.step == step), default=0)

    @property
    def off_ms(self) -> int:
        """When its last run ended until now; 0 if none did."""
        return max((run.ended_ms for run in self.runs), default=0)

    @property
    def seeks_pods(self) -> bool:
        """Whether its pods have to be looked up again before the next runs: some may have been replaced."""
        task = self.task
        return task.orchestration.in_pods and task.orchestration.steps[0].retarget and self.off_ms > task.pods_ms

    def after_replacing(self, step: int, found: Sequence[Pod]) -> tuple[Pod, ...]:
        """The pods of a step if these are there now: no more than before. Where it is over, or has a run now, they
        stay, as it is not repeated because its pods are replaced."""
        before = self.task.orchestration.steps[step].pods
        stay = [pod for pod in before if self.state(step, pod.node) not in (SlotState.EMPTY, SlotState.AGAIN)]
        nodes = [pod.node for pod in stay]
        others = sorted((pod for pod in found if pod.node not in nodes), key=lambda pod: pod not in before)
        most = self.task.orchestration.limits.max_pods or limits.PODS  # a run on more pods would wait for ever
        places = [pod.node for pod in others]
        fitting = [pod for index, pod in enumerate(others) if places[:index].count(pod.node) < most]
        return (*stay, *fitting[: len(before) - len(stay)])

    def is_over(self, step: int) -> bool:
        """Whether a step has no run left."""
        return UNSETTLED.isdisjoint(self.states(step).values())

    @property
    def coming(self) -> Progress:
        """The same task, but about the iteration of its next runs."""
        over = all(map(self.is_over, range(len(self.task.orchestration.steps))))
        return self.at(self.iteration + 1) if over and self.iteration < self.task.iterations else self

    @property
    def all_ended(self) -> bool:
        """Whether no run is open."""
        return all(run.ended for run in self.runs)


def slot_state(task: Task, step: ResolvedStep, attempts: Sequence[Run]) -> SlotState:
    """The state of a slot with these attempts."""
    if task.orchestration.explore is None:
        return _of_step(task, step, attempts)
    return (_of_set if step.drawn else _of_search)(task, step, attempts)


def _of_step(task: Task, step: ResolvedStep, attempts: Sequence[Run]) -> SlotState:
    if not attempts:
        return SlotState.EMPTY
    last = attempts[-1]
    if not last.ended:
        return SlotState.OPEN
    if last.status in (RunStatus.SUCCEEDED, RunStatus.DONE):
        return SlotState.SUCCEEDED
    if last.status is RunStatus.REVERT_FAILED:
        return SlotState.FAILED
    without_target = sum(1 for run in attempts if run.reason == reasons.NO_TARGET)
    tried = sum(1 for run in attempts if run.reason not in reasons.CUT_SHORT) - without_target
    if last.status is RunStatus.FAILED:
        again = step.backoff_seconds is not None and tried <= step.retries
        return SlotState.AGAIN if again and not any(fault.one_shot for fault in step.faults) else SlotState.FAILED
    if last.reason in _BY_REASON:
        return _BY_REASON[last.reason]
    if last.reason in reasons.CUT_SHORT:
        return _after_cut(step, last)
    if last.status is RunStatus.SKIPPED and not _was_due(task, last):
        return SlotState.SKIPPED
    if last.reason == reasons.NO_TARGET:
        return SlotState.AGAIN if without_target < len(task.targets) else SlotState.LOST
    if may_have_happened(step, last):
        return SlotState.LOST
    if _may_move(task, last) and tried <= step.retries:
        return SlotState.AGAIN
    return SlotState.LOST


def _of_search(task: Task, step: ResolvedStep, attempts: Sequence[Run]) -> SlotState:
    """A search needs no node in particular, so none fails it; one that was lost takes part again."""
    if attempts and not attempts[-1].ended:
        return SlotState.OPEN
    if attempts and attempts[-1].status is RunStatus.REVERT_FAILED:
        return SlotState.FAILED
    lost = sum(1 for run in attempts if run.reason != reasons.PAUSED)
    if task.searched.over or lost > step.retries or (attempts and attempts[-1].status is RunStatus.SUCCEEDED):
        return SlotState.SUCCEEDED if any(run.active_ms for run in attempts) else SlotState.SKIPPED
    return SlotState.AGAIN if attempts else SlotState.EMPTY


def _of_set(task: Task, step: ResolvedStep, attempts: Sequence[Run]) -> SlotState:
    """The faults of a search's set must be active together, so a lost run is repeated only with all others."""
    state = _of_step(task, step, attempts)
    if state in (SlotState.EMPTY, SlotState.OPEN, SlotState.FAILED, SlotState.OMITTED):
        return state
    last = attempts[-1]
    over = task.searched.over
    if last.survival is not None and last.id.step == task.searched.again and not over:
        return SlotState.AGAIN
    ends = state is SlotState.LOST or (state is SlotState.AGAIN and (over or last.survival is not None))
    return SlotState.SKIPPED if ends else state


def _after_cut(step: ResolvedStep, run: Run) -> SlotState:
    """What follows a run that was cut short. If its pods are on other nodes now, those do the rest."""
    if step.nodes and run.node not in step.nodes:
        return SlotState.SKIPPED
    return SlotState.AGAIN if seconds_left(run) > NOTHING_LEFT else SlotState.SUCCEEDED


def may_have_happened(step: ResolvedStep, run: Run) -> bool:
    """Whether a lost run of a one-shot step may have been done: it was granted, and its result is unknown. It is never
    repeated."""
    lost = run.reason in (reasons.NODE_FAILED, reasons.RESTARTED)
    return step.one_shot and run.status is RunStatus.INTERRUPTED and lost


def seconds_left(run: Run) -> float:
    """How much of its duration an interrupted run has left, in seconds."""
    if not run.active_ms:
        return run.duration_seconds
    return run.duration_seconds - max(run.ended_ms - run.active_ms, 0) / 1000


def next_duration(attempts: Sequence[Run], whole: float) -> float:
    """How long the next attempt lasts: what the last one left that was cut short, or what the lost one was to last."""
    if not attempts:
        return whole
    last = attempts[-1]
    return seconds_left(last) if last.reason in reasons.CUT_SHORT else last.duration_seconds


def _was_due(task: Task, run: Run) -> bool:
    """Whether a skipped run counts as lost."""
    if run.reason in reasons.LOST:
        return True
    return task.orchestration.mode is CoordinationMode.LEADER_ASSIGNED and run.reason == reasons.NODE_DRAINED


def _may_move(task: Task, run: Run) -> bool:
    """Whether another node may repeat a lost run. An offer that no node asked for is not repeated."""
    mode = task.orchestration.mode
    if mode is CoordinationMode.PEER_TO_PEER:
        return run.status is RunStatus.INTERRUPTED
    return mode is CoordinationMode.LEADER_ASSIGNED
