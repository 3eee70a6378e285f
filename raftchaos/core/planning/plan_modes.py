"""What comes next in a running task, mode by mode: the planner's decisions about runs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from itertools import pairwise

from raftchaos.core import capability, reasons
from raftchaos.core.commands import (
    Command,
    EndSearch,
    FinishTask,
    OmitRuns,
    PlanRuns,
    SkipRun,
    WatchRecovery,
    WindDownTask,
)
from raftchaos.core.exploring import one_by_one
from raftchaos.core.exploring.nodes import entry_is_gone
from raftchaos.core.judging import search
from raftchaos.core.judging.recovery import WATCHED
from raftchaos.core.judging.steady_state import Judge
from raftchaos.core.judging.verdict import first_failure, step_failure
from raftchaos.core.planning.conditions import takes_place
from raftchaos.core.progress import FAILING, UNSETTLED, Progress, SlotState, slots
from raftchaos.core.state import ClusterState
from raftchaos.model.nodes import Node, NodeStatus
from raftchaos.model.reasons.execution import ConditionNotEvaluated
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.resolved import Claim, Phase, ResolvedStep
from raftchaos.model.runs import ANY_NODE
from raftchaos.model.statuses import CoordinationMode, ReasonCategory, TaskStatus
from raftchaos.model.variables import WrongExpression
from raftchaos.records.record import INTEGER


@dataclass(slots=True)
class Round:
    """The state as the leader sees it in one round of planning."""

    state: ClusterState
    now_ms: int
    load: dict[str, int] = field(default_factory=dict)
    """How many runs each node has, those included that this round gives it."""
    judge: Judge = field(default_factory=Judge)
    """Of the tasks' services."""


def next_commands(round_: Round, progress: Progress) -> list[Command]:
    """The next commands for a running task; none while it waits. An iteration with a failure is the last one, and so is
    a stage of a rollout of which it is unknown whether the service survived it."""
    task = progress.task
    if task.orchestration.explore is not None:
        return (_one_by_one if task.orchestration.one_by_one else _searching)(round_, progress)
    found = _MODES[task.orchestration.mode](round_, progress)
    if found is not None:
        return found
    unsure = task.orchestration.rollout is not None and bool(task.judged.unknown)
    if progress.iteration == task.iterations or unsure or first_failure(progress):
        return finish(round_, progress)
    if not _held(round_, progress):
        return []
    return _MODES[task.orchestration.mode](round_, progress.at(progress.iteration + 1)) or []


def _searching(round_: Round, progress: Progress) -> list[Command]:
    """Each target takes part in a search for weak spots whenever it can, until the search is over."""
    task = progress.task
    nodes = round_.state.nodes
    if task.searched.over:
        return finish(round_, progress)
    if task.searched.findings.ending or (task.touched and round_.now_ms >= task.deadline_ms):
        return [EndSearch(round_.state.term, task.id, reasons.SEARCHED)]
    if task.started_ms and entry_is_gone(round_.state, progress, round_.now_ms):
        return [EndSearch(round_.state.term, task.id, reasons.NO_ENTRY)]
    due = [
        (0, name, name)
        for name, state in progress.states(0).items()
        if state in (SlotState.EMPTY, SlotState.AGAIN) and name in nodes and nodes[name].schedulable
    ]
    return _plan(round_, progress, due) if due else []


def _one_by_one(round_: Round, progress: Progress) -> list[Command]:
    """All requests get one set of a search after another, while time and the failures that are allowed last."""
    task = progress.task
    exploration = progress.task.orchestration.explore
    assert exploration is not None
    if task.searched.over or next(one_by_one.order(progress), None) is None:
        return finish(round_, progress)
    if task.touched and round_.now_ms >= task.deadline_ms:
        return [EndSearch(round_.state.term, task.id, reasons.SEARCHED)]
    failed = max(round_.judge.failed(task), task.searched.findings.failed) if task.touched else 0
    if failed >= exploration.failures_at_most:
        return [EndSearch(round_.state.term, task.id, reasons.SPENT)]
    return _parallel(round_, progress) or []


def _held(round_: Round, progress: Progress) -> bool:
    """Whether a rollout may continue: the last fault is off for long enough, and no probe is in doubt. Nobody looked
    while the task was paused."""
    rollout = progress.task.orchestration.rollout
    judge = round_.judge
    if rollout is None:
        return True
    since_ms = max(progress.off_ms, progress.task.resting_ms)
    over = round_.now_ms - since_ms >= rollout.hold_seconds * 1000
    return over and judge.heard(progress.off_ms) and not judge.judgement(progress.task).waits


def unable(nodes: Mapping[str, Node], name: str) -> str:
    """Why a run for this node will certainly not take place; empty if it may. A degraded node may soon recover."""
    node = nodes.get(name)
    if node is None:
        return reasons.NODE_REMOVED
    if node.drained:  # also while its peer is down: it was drained for that
        return reasons.NODE_DRAINED
    return reasons.NODE_FAILED if node.status is NodeStatus.FAILED else ""


def _parallel(round_: Round, progress: Progress) -> list[Command] | None:
    """Every target runs each step at the same time; the next step begins when all of them have ended."""
    return _steps(round_, progress, lambda _step, slot: slot, frozenset({SlotState.FAILED}))


def _leader_assigned(round_: Round, progress: Progress) -> list[Command] | None:
    """Each step goes to one capable node, the least loaded; after a loss to another one."""
    return _steps(round_, progress, lambda step, slot: _least_loaded(round_, progress, step, slot), FAILING)


def _peer_to_peer(round_: Round, progress: Progress) -> list[Command] | None:
    """Each step is offered; nodes ask for it themselves."""
    return _steps(round_, progress, lambda _step, _slot: ANY_NODE, FAILING)


def _sequential(round_: Round, progress: Progress) -> list[Command] | None:
    """One node at a time, in name order, runs the whole list. The list of a lost node is not moved to another one."""
    for node in progress.task.targets:
        found = _steps(round_, progress, lambda _step, slot: slot, frozenset({SlotState.FAILED}), only=node)
        if found is not None:
            return found
    return None


def _steps(
    round_: Round,
    progress: Progress,
    node_for: Callable[[int, str], str],
    stopping: frozenset[SlotState],
    *,
    only: str = "",
) -> list[Command] | None:
    """Step after step with a barrier between them, or all side by side; None once all of them are over. A slot in a
    `stopping` state ends the task unless the step says `continueOnFailure`. With `only` the list of this one node."""
    together = progress.task.orchestration.steps_in_parallel
    found: list[Command] = []
    waits = False
    for index in (one_by_one if progress.task.orchestration.one_by_one else search).order(progress):
        mine = [slot for slot in slots(progress.task, index, progress.iteration) if only in ("", slot)]
        states = {slot: progress.state(index, slot) for slot in mine}
        ended = _stop(round_, progress, index, states, stopping)
        if ended:
            return ended
        due = [
            slot
            for slot, state in states.items()
            if state in (SlotState.EMPTY, SlotState.AGAIN) and round_.now_ms >= progress.due_ms(index, slot)
        ]
        fresh = all(state is SlotState.EMPTY for state in states.values())
        never = only and unable(round_.state.nodes, only)
        before_ms = _began_ms(progress, index, only) if together and due and fresh else progress.off_ms
        if due and (not fresh or never or _delay_is_over(round_, progress, index, before_ms)):
            found += _plan(round_, progress, [(index, slot, node_for(index, slot)) for slot in due])
        open_ = not UNSETTLED.isdisjoint(states.values())
        waits = waits or open_
        if together:
            continue
        if open_:
            break
        if only and states.get(only) in (SlotState.LOST, SlotState.SKIPPED):
            break  # the rest of its list, too
    return found if waits else None


def _began_ms(progress: Progress, step: int, only: str) -> int:
    """When steps that run side by side have begun to wait for their delays, as far as this one is concerned. They keep
    their distances, whatever has held one of them back: each follows the earlier ones, and what a pause has cut short.
    """
    steps = progress.task.orchestration.steps
    began: list[int] = []
    for index, one in enumerate(steps):
        mine = [slot for slot in slots(progress.task, index, progress.iteration) if only in ("", slot)]
        tried = [runs for slot in mine if (runs := progress.attempts(index, slot))]
        due = mine and not tried and one.when is None and one.delay_before_seconds < steps[step].delay_before_seconds
        cut = (slot for slot in mine if progress.state(index, slot) is SlotState.AGAIN)
        if due or any(progress.attempts(index, slot)[-1].reason == reasons.PAUSED for slot in cut):
            return INTEGER
        firsts = [run for runs in tried for before, run in pairwise(runs) if before.reason == reasons.PAUSED]
        if tried and one.when is None:
            firsts.append(min((runs[0] for runs in tried), key=lambda run: run.planned_ms))
        ends = one.delay_before_seconds + one.duration_seconds
        began += [run.planned_ms - int(1000 * (ends - run.duration_seconds)) for run in firsts]
    return max(began, default=progress.off_ms)


_MODES: dict[CoordinationMode, Callable[[Round, Progress], list[Command] | None]] = {
    CoordinationMode.PARALLEL: _parallel,
    CoordinationMode.SEQUENTIAL: _sequential,
    CoordinationMode.LEADER_ASSIGNED: _leader_assigned,
    CoordinationMode.PEER_TO_PEER: _peer_to_peer,
}


def _stop(
    round_: Round, progress: Progress, step: int, states: Mapping[str, SlotState], stopping: frozenset[SlotState]
) -> list[Command]:
    """The command that ends the task, if this step has failed and must not."""
    task = progress.task
    if task.orchestration.steps[step].continue_on_failure:
        return []
    for slot, state in states.items():
        if state in stopping:
            failure = step_failure(progress, step, slot, state)
            explanation = Explanation.of(ReasonCategory.STEP_FAILED, failure, progress.rollout_position)
            return [WindDownTask(round_.state.term, task.id, str(TaskStatus.FAILED), explanation)]
    return []


def finish(round_: Round, progress: Progress) -> list[Command]:
    """What ends a task that starts nothing more, once its runs have ended. If faults were active and the service was to
    be well, the task first waits until it is again."""
    task = progress.task
    term = round_.state.term
    if not progress.all_ended:
        return []
    if task.status is TaskStatus.RECOVERING:
        over = round_.judge.judgement(task).over
        return [FinishTask(term, task.id, round_.judge.judged(task))] if over else []
    judged = task.touched and not task.recovering_ms and task.final in (None, TaskStatus.ABORTED)
    if judged and not round_.judge.heard(progress.off_ms):
        return []  # the verdict says what was seen until the last fault was off
    watched = judged and not round_.state.halted
    wanted = task.orchestration
    after = any(Phase.AFTER in probe.during for probe in wanted.steady_state)
    if watched and (after or any(one.claim in (Claim.ANOMALIES, Claim.LEDGER) for one in wanted.assertions)):
        return [WatchRecovery(term, task.id, round_.judge.judged(task))]
    return [FinishTask(term, task.id, round_.judge.judged(task))]


def _waits_for_health(round_: Round, progress: Progress, step: int) -> bool:
    """Whether the service has to be seen healthy first. Not so amid a step whose fault follows its target, nor beside
    a fault that this one is to meet: a one-shot fault is felt for some time."""
    task = progress.task
    steps = progress.task.orchestration.steps
    here = [run for run in progress.runs if run.id.iteration == progress.iteration]
    felt = (
        not steps[run.id.step].lasts and round_.now_ms - run.ended_ms < 1000 * WATCHED
        for run in here
        if run.active_ms and run.id.step != step
    )
    if task.orchestration.steps_in_parallel and (any(run.live for run in here) or any(felt)):
        return False
    health = round_.judge.judgement(task)
    follows = any(run.id.step == step and run.reason == reasons.REPLACED for run in here)
    return (health.ill and not follows) or bool(health.waits and (task.resting_ms or not task.touched))


def _plan(round_: Round, progress: Progress, due: list[tuple[int, str, str]]) -> list[Command]:
    """Plan the next attempts of slots, each a step, a slot and a node. A run that its node certainly cannot take is
    still planned, and skipped at once, so that the report has every node. Nothing is planned for a service that is not
    known to be healthy, before replaced pods are found, or if it is unknown yet whether the step is to take place."""
    term = round_.state.term
    task = progress.task
    if _waits_for_health(round_, progress, due[0][0]):
        return []
    if progress.seeks_pods:
        return []
    try:
        wanted = takes_place(progress, due[0][0], round_.judge)
    except WrongExpression as error:
        failure = ConditionNotEvaluated(task.orchestration.steps[due[0][0]].name, str(error))
        explanation = Explanation.of(ReasonCategory.STEP_FAILED, failure)
        return [WindDownTask(term, task.id, str(TaskStatus.FAILED), explanation)]
    if wanted is None or (not wanted and _may_still_hold(round_, progress, due[0][0])):
        return []
    planned: list[tuple[str, float]] = []
    idle: list[tuple[str, float]] = []
    skipped: list[Command] = []
    assigned = task.orchestration.mode is CoordinationMode.LEADER_ASSIGNED
    for step, slot, node in due:
        run, seconds = progress.next_run(step, slot, node)
        if _has_no_part(task.orchestration.steps[step], round_.state.nodes.get(node)):
            idle.append((str(run), seconds))
            continue
        planned.append((str(run), seconds))
        if node != ANY_NODE:
            round_.load[node] = round_.load.get(node, 0) + 1
        why = "" if assigned or node == ANY_NODE else unable(round_.state.nodes, node)
        if why:
            skipped.append(SkipRun(term, str(run), why))
    if not wanted:
        return [OmitRuns(term, task.id, planned)]
    runs: list[Command] = [PlanRuns(term, task.id, planned)] if planned else []
    return [*runs, *skipped, *([OmitRuns(term, task.id, idle)] if idle else [])]


def _has_no_part(step: ResolvedStep, node: Node | None) -> bool:
    """Whether all proxies of a search's set are on other nodes."""
    return node is not None and all(step.is_elsewhere(fault, node.proxies) for fault in step.faults)


def _may_still_hold(round_: Round, progress: Progress, step: int) -> bool:
    """Whether a step still waits for its condition, which does not hold yet."""
    task = progress.task
    wanted = progress.task.orchestration.steps[step]
    if wanted.when is None or not wanted.when.holds or progress.takes_place(wanted.when.of) is not None:
        return False
    since_ms = progress.off_ms or task.approved_ms or task.submitted_ms
    return round_.now_ms - since_ms < (wanted.delay_before_seconds + wanted.when.wait_seconds) * 1000


def _delay_is_over(round_: Round, progress: Progress, step: int, before_ms: int) -> bool:
    """Whether `delayBeforeSeconds` have passed since what came before ended, or since the task may begin."""
    task = progress.task
    delay = task.orchestration.steps[step].delay_before_seconds
    return delay <= 0 or round_.now_ms - (before_ms or task.approved_ms or task.submitted_ms) >= delay * 1000


def _least_loaded(round_: Round, progress: Progress, step: int, slot: str) -> str:
    """The node that gets a step: none that found no target, now or in an earlier iteration, and not the one that has
    just lost it if there is another, then the fewest runs, then the name. If no target can take it now, the first one
    that could: it may come back before the run is skipped."""
    task = progress.task
    nodes = round_.state.nodes
    wanted = [task.orchestration.steps[step]]
    able = [name for name in task.targets if name in nodes and not capability.why_not(nodes[name], wanted)]
    candidates = [name for name in able if nodes[name].schedulable] or able or list(task.targets)
    attempts = progress.attempts(step, slot)
    if attempts and attempts[-1].reason == reasons.REPLACED and attempts[-1].node in candidates:
        return attempts[-1].node
    lost_by = attempts[-1].node if attempts and attempts[-1].reason != reasons.PAUSED else ""
    without = {run.node for run in attempts if run.reason == reasons.NO_TARGET}
    before = {run.node for run in progress.runs if run.id.step == step and run.reason == reasons.NO_TARGET}
    return min(
        candidates,
        key=lambda name: (name in without, name in before, name == lost_by, round_.load.get(name, 0), name),
    )
