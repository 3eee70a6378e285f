"""The planner: decides which commands the cluster's leader proposes next for every task.

`plan` is a pure function of the replicated state, the time, and the evaluation of the services under test. A new leader
therefore continues where the old one stopped. `plan` may be called any number of times, because the state machine
refuses commands that have already been applied. The planner iterates in sorted order, so equal states give equal plans.

To *wind down* a task is to revert its faults and end it early.
"""

from collections.abc import Callable
from typing import Final

from raftchaos.cluster.admission.blast_radius import runs_in_blast_radius
from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.progress import Progress, SlotState
from raftchaos.cluster.state.runs import ANY_NODE, Run, Survival
from raftchaos.cluster.state.tasks import Task
from raftchaos.cluster.state_machine.commands import (
    Command,
    PlanRuns,
    RecordBaselines,
    RecordStepEvaluation,
    SkipRun,
    WindDownTask,
    decode,
    encode,
)
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.reasons.execution import DeadlinePassed, HealthNeverEstablished, NeverApproved, RunUnfinished
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.resolved import HookAt
from raftchaos.experiments.statuses import CoordinationMode, ReasonCategory, TaskStatus
from raftchaos.faults.results import early_end_reasons
from raftchaos.leader.planning import modes, redirects
from raftchaos.leader.planning.after_error import plan_after_error
from raftchaos.leader.planning.ending import plan_ending
from raftchaos.leader.planning.hooks import gate_on_start_hooks
from raftchaos.leader.planning.modes import next_commands, plan_finish, skip_reason
from raftchaos.leader.planning.planning_round import PlanningRound
from raftchaos.verdicts.evaluation.evaluator import Evaluator
from raftchaos.verdicts.evaluation.verdict import not_reverted
from raftchaos.verdicts.evaluation.windows import unevaluated_windows
from raftchaos.verdicts.wording.obstacle_text import run_reason_text

HALT_COMMIT_TIMEOUT: Final = 5.0
"""After a node has stopped a run because of a halt, it waits this long for the halt to reach the Raft log."""
_EMPTY_EVALUATOR = Evaluator()


ErrorHandler = Callable[[str, Exception], None]
"""A function that reports an exception, given the ID of the task for which it was raised."""


def _raise(task: str, error: Exception) -> None:
    raise error


def plan(
    state: ClusterState, now_ms: int, evaluator: Evaluator = _EMPTY_EVALUATOR, on_error: ErrorHandler = _raise
) -> list[Command]:
    """Return the commands that are due, in the order in which to propose them. Each carries the current Raft term.

    Args:
        now_ms: The leader's time on the clock of the replicated log.
        evaluator: The leader's evaluation of the tasks' services.
        on_error: Gets each exception. If it returns, the affected task is ended, and the others continue.
    """
    runs_by_task: dict[str, list[Run]] = {}
    for run in state.runs.values():
        runs_by_task.setdefault(run.id.task, []).append(run)
    round_ = PlanningRound(state, now_ms, count_runs_per_node(state), evaluator)
    commands: list[Command] = []
    for task_id in sorted(state.tasks):
        progress = Progress(state.tasks[task_id], runs_by_task.get(task_id, []))
        commands += _plan_task_despite_errors(round_, progress, on_error)
    return commands


def _plan_task_despite_errors(round_: PlanningRound, progress: Progress, on_error: ErrorHandler) -> list[Command]:
    task = progress.task
    needs_samples = task.hook_phase is not HookAt.END  # From then on, the log holds all that the verdict depends on.
    if not (needs_samples and round_.evaluator.has_lost_samples(task)):
        try:
            # The state machine would refuse an invalid command each time, and the task would never end.
            return [decode(encode(command)) for command in _plan_task(round_, progress)]
        except Exception as error:  # noqa: BLE001 - `on_error` gets it
            on_error(task.id, error)
    try:
        return plan_after_error(round_, progress)
    except Exception as error:  # noqa: BLE001 - `on_error` gets it
        on_error(task.id, error)
        return []


def _plan_task(round_: PlanningRound, progress: Progress) -> list[Command]:
    """Return the next commands for one task, or an empty list if the task has to wait."""
    task = progress.task
    is_skipped = not task.targets and task.status is not TaskStatus.PAUSED  # This needs `onNoTargets: skip`.
    if is_skipped or task.hook_phase is HookAt.END:
        return plan_ending(round_, progress, task.evaluation)
    if task.redirect is not None and task.redirect.ending_since_ms:
        return redirects.plan_end(round_, progress, task.redirect)
    if task.status in (TaskStatus.REVERTING, TaskStatus.RECOVERING):
        return plan_finish(round_, progress)
    if round_.now_ms >= task.deadline_ms:
        return [_wind_down(round_, task, TaskStatus.FAILED, _explain_deadline(round_, progress))]
    if task.status in (TaskStatus.PAUSED, TaskStatus.AWAITING_APPROVAL):
        return []
    if _is_halt_in_flight(round_, progress):
        return []
    unreverted_runs = [run for run in progress.all_runs if run.status is RunStatus.REVERT_FAILED]
    unreverted_runs += [
        record.run
        for run_id, record in sorted(round_.state.unreverted_runs.items())
        if run_id.task == task.id and record.is_late_failure and record.is_known_active
    ]
    if unreverted_runs:
        explanation = Explanation.of(ReasonCategory.STEP_FAILED, not_reverted(unreverted_runs[0]))
        return [_wind_down(round_, task, TaskStatus.REVERT_FAILED, explanation)]
    if task.redirect is not None:
        commands = _plan_skips(round_, task, progress.redirects) or redirects.supervise(round_, progress, task.redirect)
        if commands is not None:
            return commands
    return _plan_steps(round_, progress)


def _plan_steps(round_: PlanningRound, progress: Progress) -> list[Command]:
    """Return the next commands for a task whose steps may proceed as far as the health of its service allows."""
    task = progress.task
    if _only_awaits_restart(progress):
        return []
    if (evaluations := _plan_step_evaluations(round_, progress)) is not None:
        return evaluations
    breach = round_.evaluator.assess_health(task).breach
    if breach:
        return [_wind_down(round_, task, TaskStatus.ABORTED, breach.extended(progress.rollout_position))]
    commands = _plan_skips(round_, task, progress.runs) + next_commands(round_, progress)
    commands = gate_on_start_hooks(round_, progress, commands)
    return _gate_on_baselines(round_, task, redirects.gate_on_start(round_, progress, commands))


def _only_awaits_restart(progress: Progress) -> bool:
    """Return whether a task does nothing but wait for a dependency that it has restarted.

    A breach is judged only afterward. Ending the step would revert nothing, and nobody would see the dependency return.
    """
    orchestration = progress.task.orchestration
    open_runs = [run for run in progress.runs if not run.ended]
    faults = [fault for run in open_runs for fault in orchestration.step_of(run.id).faults]
    if orchestration.steps_in_parallel or not (faults and all(fault.restarted_dependency for fault in faults)):
        return False
    return all(run.status is RunStatus.ACTIVE for run in open_runs)


def _gate_on_baselines(round_: PlanningRound, task: Task, commands: list[Command]) -> list[Command]:
    """Hold back a task's first runs until the shapes of the service's good responses are in the replicated log."""
    if not (task.collects_baselines and any(isinstance(command, PlanRuns) for command in commands)):
        return commands
    baselines = round_.evaluator.response_baselines(task)
    return commands if baselines is None else [RecordBaselines(round_.state.term, task.id, baselines)]


def _plan_step_evaluations(round_: PlanningRound, progress: Progress) -> list[Command] | None:
    """Return the commands that record step results. A step has a result once it ends or breaks the service.

    None means that there is nothing to record, so planning can continue. An empty list means that the task has to wait
    for a result.
    """
    task = progress.task
    term = round_.state.term
    steps = task.orchestration.steps
    judges_all_steps = any(probe.judges_fault_windows for probe in task.orchestration.steady_state)
    if not (judges_all_steps or any(step.until_recovered for step in steps)):
        return None
    commands: list[Command] = []
    awaits_result = False
    for window in unevaluated_windows(progress):
        if not (judges_all_steps or steps[window.step_scope.step_index].until_recovered):
            continue
        outcome = round_.evaluator.window_outcome(task, window)
        awaits_result = awaits_result or (outcome is None and window.has_ended)
        if outcome is None:
            continue
        scope = window.step_scope
        survival = outcome.survival
        # A step with a `stage` is part of a search for what breaks the service. A breach in such a step is expected and
        # does not end the task.
        ends_task = survival is Survival.BROKE and steps[scope.step_index].stage is None
        # "Confounded" means that something other than the faults may have broken the service.
        if survival is Survival.BROKE and outcome.is_confounded:
            survival = Survival.UNCLEAR
        needs_recovery = outcome.outage_continues or outcome.survival is Survival.BROKE
        inconclusive_reason = outcome.reason if survival is Survival.UNCLEAR else None
        breach_location = outcome.breach_location if ends_task and not inconclusive_reason else None
        commands.append(
            RecordStepEvaluation(
                term=term,
                id=task.id,
                iteration=scope.iteration,
                step=scope.step_index,
                survival=survival,
                node=scope.node or "",
                inconclusive_reason=inconclusive_reason,
                probe_counts=outcome.probe_counts,
                needs_recovery=needs_recovery,
                breach_location=breach_location,
            )
        )
        if ends_task:
            category = ReasonCategory.UNKNOWN if outcome.is_confounded else ReasonCategory.STEADY_STATE
            explanation = Explanation.of(category, outcome.reason, progress.rollout_position)
            return [*commands, _wind_down(round_, task, TaskStatus.ABORTED, explanation)]
    if commands:
        return commands
    if awaits_result and not _has_pending_concurrent_steps(progress):
        return []
    return None


def _has_pending_concurrent_steps(progress: Progress) -> bool:
    """Return whether any of the task's parallel steps has yet to begin.

    Such steps start on time, without waiting for the results of other steps. A *slot* is one node's share of a step. It
    is `EMPTY` until a run is planned for it.
    """
    orchestration = progress.task.orchestration
    if not orchestration.steps_in_parallel:
        return False
    slots_in_use = {slot for _, slot in progress.started_slots}
    return any(
        state is SlotState.EMPTY and slot in slots_in_use
        for step in range(len(orchestration.steps))
        for slot, state in progress.states(step).items()
    )


def _is_halt_in_flight(round_: PlanningRound, progress: Progress) -> bool:
    """Return whether a node has reported a run as halted while the halt itself has not reached the log.

    A node obeys a halt before the halt is logged, so the node's report may arrive first. The planner then waits briefly
    for the halt, so that the halt is recorded as the reason why the task ended.
    """
    since_ms = round_.now_ms - int(HALT_COMMIT_TIMEOUT * 1000)
    return any(
        run.status is RunStatus.INTERRUPTED and run.reason == run_reasons.HALTED and run.ended_ms > since_ms
        for run in progress.all_runs
    )


def _plan_skips(round_: PlanningRound, task: Task, runs: list[Run]) -> list[Command]:
    """Skip each planned run whose node is unavailable, or that no node has asked to start in time."""
    commands: list[Command] = []
    is_leader_assigned = task.orchestration.mode is CoordinationMode.LEADER_ASSIGNED
    for run in runs:
        if run.status is not RunStatus.PLANNED:
            continue
        reason = None if is_leader_assigned or run.node == ANY_NODE else skip_reason(round_.state.nodes, task, run.node)
        if reason is None and modes.is_offer_expired(round_.state, round_.now_ms, run):
            may_retarget = task.orchestration.step_of(run.id).may_move_to_new_pods(run.id.attempt)
            reason = early_end_reasons.TARGET_REPLACED if may_retarget else run_reasons.NOT_REQUESTED
        if reason:
            commands.append(SkipRun(round_.state.term, str(run.id), reason))
    return commands


def _wind_down(round_: PlanningRound, task: Task, final_status: TaskStatus, explanation: Explanation) -> WindDownTask:
    return WindDownTask(round_.state.term, task.id, str(final_status), explanation)


def _explain_deadline(round_: PlanningRound, progress: Progress) -> Explanation:
    """Explain that the deadline has passed, and what the task was waiting for."""
    task = progress.task
    explanation = Explanation.of(ReasonCategory.DEADLINE, DeadlinePassed(task.orchestration.deadline_seconds))
    wait_reason = round_.evaluator.assess_health(task).wait_reason
    if task.status is TaskStatus.PENDING and wait_reason:
        return explanation.extended(HealthNeverEstablished(wait_reason))
    if task.status is TaskStatus.AWAITING_APPROVAL:
        return explanation.extended(NeverApproved())
    for run in (*progress.runs, *progress.redirects):
        if not run.ended:
            reason = run_reason_text(run, namespace=task.orchestration.namespace)
            return explanation.extended(RunUnfinished(str(run.id), str(run.status), reason))
    return explanation


def count_runs_per_node(state: ClusterState) -> dict[str, int]:
    """Return the number of runs on each node that are planned or whose faults may be active."""
    counts: dict[str, int] = {}
    planned_runs = [run for run in state.runs.values() if run.status is RunStatus.PLANNED and run.node != ANY_NODE]
    for run in runs_in_blast_radius(state) + planned_runs:
        counts[run.node] = counts.get(run.node, 0) + 1
    return counts
