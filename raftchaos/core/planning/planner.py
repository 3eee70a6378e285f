"""`plan`: what the leader does next for every task.

A pure function of the state and the leader's clock, so that a new leader continues where the old one stopped. It may be
called any number of times: `apply` refuses what has been done already. It reads in sorted order only; equal states give
equal plans.
"""

from __future__ import annotations

from raftchaos import limits
from raftchaos.core import reasons
from raftchaos.core.commands import Command, FinishTask, JudgeStep, RecordFindings, SkipRun, WindDownTask
from raftchaos.core.counting import counted
from raftchaos.core.exploring.one_by_one import findings_of
from raftchaos.core.judging.parts import parts_of
from raftchaos.core.judging.steady_state import Judge
from raftchaos.core.judging.verdict import not_reverted
from raftchaos.core.planning import timing
from raftchaos.core.planning.hooks import after_hooks
from raftchaos.core.planning.plan_modes import Round, finish, next_commands, unable
from raftchaos.core.progress import Progress, SlotState
from raftchaos.core.state import ClusterState
from raftchaos.model.reasons.execution import DeadlinePassed, HealthNeverEstablished, NeverApproved, RunUnfinished
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.resolved import HookAt, Phase
from raftchaos.model.runs import ANY_NODE, Run, RunStatus, Survival
from raftchaos.model.statuses import CoordinationMode, ReasonCategory, TaskStatus
from raftchaos.model.tasks import Task

_UNJUDGED = Judge()


def plan(state: ClusterState, now_ms: int, judge: Judge = _UNJUDGED) -> list[Command]:
    """The commands that are due, in the order in which they are to be proposed, with the term of the state.

    `now_ms` is the leader's wall clock, `judge` knows how their services do. A run that cannot take
    place is planned and skipped in the same plan.
    """
    runs_of: dict[str, list[Run]] = {}
    for run in state.runs.values():
        runs_of.setdefault(run.id.task, []).append(run)
    round_ = Round(state, now_ms, load_of(state), judge)
    found: list[Command] = []
    for key in sorted(state.tasks):
        progress = Progress(state.tasks[key], runs_of.get(key, []))
        found += _news(round_, progress) + _plan_task(round_, progress)
    return found


def _news(round_: Round, progress: Progress) -> list[Command]:
    """What a search has found whose sets are steps, if the task does not have that yet."""
    task = progress.task
    if not (task.orchestration.one_by_one and task.started_ms):
        return []
    findings = findings_of(progress)
    return [] if findings == task.searched.findings else [RecordFindings(round_.state.term, task.id, findings)]


def _plan_task(round_: Round, progress: Progress) -> list[Command]:
    task = progress.task
    if task.hooks_at is HookAt.END:
        return after_hooks(round_, progress, [FinishTask(round_.state.term, task.id, task.judged)])
    if task.status in (TaskStatus.REVERTING, TaskStatus.RECOVERING):
        return after_hooks(round_, progress, finish(round_, progress))
    searches = task.orchestration.explore is not None and task.touched and task.status is TaskStatus.RUNNING
    if round_.now_ms >= task.deadline_ms and not searches:  # for a search that is a normal end
        return [_wind_down(round_, task, TaskStatus.FAILED, _explain_deadline(round_, progress))]
    if task.status in (TaskStatus.PAUSED, TaskStatus.AWAITING_APPROVAL):
        return []
    if _halt_follows(round_, progress):
        return []
    unreverted = [run for run in progress.runs if run.status is RunStatus.REVERT_FAILED]
    if unreverted:
        explanation = Explanation.of(ReasonCategory.STEP_FAILED, not_reverted(unreverted[0]))
        return [_wind_down(round_, task, TaskStatus.REVERT_FAILED, explanation)]
    if (found := _outcomes(round_, progress)) is not None:
        return found
    breach = round_.judge.judgement(task).breach
    if breach:
        return [_wind_down(round_, task, TaskStatus.ABORTED, breach.extended(progress.rollout_position))]
    return after_hooks(round_, progress, _skips(round_, progress) + next_commands(round_, progress))


def _outcomes(round_: Round, progress: Progress) -> list[Command] | None:
    """What came of the steps that are over, or have broken the service already; None if there is nothing new. Empty:
    what comes next waits for it."""
    task = progress.task
    term = round_.state.term
    if not any(Phase.CHAOS in probe.during for probe in task.orchestration.steady_state):
        return None
    found: list[Command] = []
    waits = False
    for part in parts_of(progress):
        outcome = round_.judge.outcome(task, part)
        waits = waits or (outcome is None and part.over)
        if outcome is None:
            continue
        survival = outcome.survival
        ends = survival is Survival.BROKE and task.orchestration.steps[part.step].stage is None
        if survival is Survival.BROKE and outcome.confounded:
            survival = Survival.UNCLEAR
        rest = outcome.ill or outcome.survival is Survival.BROKE
        place = task.id, part.iteration, part.step, survival, part.node
        unclear = outcome.reason if survival is Survival.UNCLEAR else None
        broke_in = outcome.broke_in if ends and not unclear else None
        found.append(JudgeStep(term, *place, unclear, outcome.under, rest, broke_in))
        if ends:
            category = ReasonCategory.UNKNOWN if outcome.confounded else ReasonCategory.STEADY_STATE
            explanation = Explanation.of(category, outcome.reason, progress.rollout_position)
            return [*found, _wind_down(round_, task, TaskStatus.ABORTED, explanation)]
    return found if found or (waits and not _more_beside(progress)) else None


def _more_beside(progress: Progress) -> bool:
    """Whether steps are still to begin beside those that have. They keep their time, and wait for no judgement."""
    wanted = progress.task.orchestration
    begun = {slot for _, slot in progress.begun}
    states = (progress.states(step) for step in range(len(wanted.steps)) if wanted.steps_in_parallel)
    return any(state is SlotState.EMPTY and slot in begun for some in states for slot, state in some.items())


def _halt_follows(round_: Round, progress: Progress) -> bool:
    """Whether a node has ended a run because it was told to halt, and the halt itself is still on its way to the log.

    A node obeys a halt before the log has it, so its report may come first. The halt then ends the task as halted.
    """
    since = round_.now_ms - int(limits.HALT_FOLLOWS * 1000)
    return any(
        run.status is RunStatus.INTERRUPTED and run.reason == reasons.HALTED and run.ended_ms > since
        for run in progress.runs
    )


def _skips(round_: Round, progress: Progress) -> list[Command]:
    """The planned runs that will not take place: no node asked for them in time, or theirs cannot run them."""
    found: list[Command] = []
    assigned = progress.task.orchestration.mode is CoordinationMode.LEADER_ASSIGNED
    for run in progress.runs:
        if run.status is not RunStatus.PLANNED:
            continue
        why = "" if assigned or run.node == ANY_NODE else unable(round_.state.nodes, run.node)
        if not why and timing.nobody_asks(round_.state, round_.now_ms, run):
            step = progress.task.orchestration.steps[run.id.step]
            moved = step.retarget and step.pods and run.id.attempt <= limits.REPLACEMENTS
            why = reasons.REPLACED if moved else reasons.NOBODY_ASKED
        if why:
            found.append(SkipRun(round_.state.term, str(run.id), why))
    return found


def _wind_down(round_: Round, task: Task, final: TaskStatus, explanation: Explanation) -> WindDownTask:
    return WindDownTask(round_.state.term, task.id, str(final), explanation)


def _explain_deadline(round_: Round, progress: Progress) -> Explanation:
    """Explain that the deadline has passed, and what the task was waiting for."""
    task = progress.task
    explanation = Explanation.of(ReasonCategory.DEADLINE, DeadlinePassed(task.orchestration.deadline_seconds))
    obstacle = round_.judge.judgement(task).waits
    if task.status is TaskStatus.PENDING and obstacle:
        return explanation.extended(HealthNeverEstablished(obstacle))
    if task.status is TaskStatus.AWAITING_APPROVAL:
        return explanation.extended(NeverApproved())
    for run in progress.runs:
        if not run.ended:
            return explanation.extended(RunUnfinished(str(run.id), str(run.status), run.reason))
    return explanation


def load_of(state: ClusterState) -> dict[str, int]:
    """How many runs each node has or is about to have."""
    load: dict[str, int] = {}
    waiting = [run for run in state.runs.values() if run.status is RunStatus.PLANNED and run.node != ANY_NODE]
    for run in counted(state) + waiting:
        load[run.node] = load.get(run.node, 0) + 1
    return load
