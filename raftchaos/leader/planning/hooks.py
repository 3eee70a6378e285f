"""Decides when a task's hooks are due.

The leader marks hooks as due in the replicated log. A node then calls the hooks (see `raftchaos.node.agent.hooks`) and
reports the results.
"""

from typing import Final

from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.tasks import Task
from raftchaos.cluster.state_machine.commands import CallHooks, Command, PlanRuns, WindDownTask
from raftchaos.experiments.reasons.execution import StartHookFailed
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.resolved import HookAt
from raftchaos.experiments.statuses import ReasonCategory, TaskStatus
from raftchaos.leader.planning.planning_round import PlanningRound

_END_HOOK_TIMEOUT_SECONDS: Final = 300.0
"""The longest wait for a task's end hooks. Without a limit, the task would hang if no node were left to call them."""


def gate_on_start_hooks(round_: PlanningRound, progress: Progress, planned_commands: list[Command]) -> list[Command]:
    """Return a task's planned commands, unless they plan its first runs and the start hooks have not succeeded.

    In that case, the planned commands are held back, and the result is one of the following:

    - the command that marks the hooks as due;
    - an empty list, while some hooks have not reported a result;
    - the command that aborts the task, if a hook has failed.
    """
    task = progress.task
    term = round_.state.term
    no_step_ran = all(run.reason == run_reasons.CONDITION_FALSE for run in progress.runs)
    plans_first_runs = no_step_ran and any(isinstance(command, PlanRuns) for command in planned_commands)
    if not plans_first_runs or not _count_hooks(task, HookAt.START):
        return planned_commands
    if task.hook_phase is not HookAt.START:
        return [CallHooks(term, task.id, HookAt.START)]
    for call in task.hook_calls:
        if call.failure is not None:
            reason = StartHookFailed(task.orchestration.hooks[call.hook_index].action.name, call.failure)
            return [WindDownTask(term, task.id, str(TaskStatus.ABORTED), Explanation.of(ReasonCategory.HOOK, reason))]
    return planned_commands if _all_hooks_called(task, HookAt.START) else []


def plan_end_hooks(round_: PlanningRound, task: Task, evaluation: Evaluation) -> list[Command] | None:
    """Return the command that marks a task's end hooks as due, an empty list while they run, or None to go on."""
    # The end hooks must run even if no fault was injected, because they may have to undo what a start hook did, such as
    # silencing alerts.
    has_begun = task.started_ms or task.hook_phase is not None
    if not has_begun or round_.state.halted or not _count_hooks(task, HookAt.END):
        return None
    if task.hook_phase is not HookAt.END:
        return [CallHooks(round_.state.term, task.id, HookAt.END, evaluation)]
    timed_out = round_.now_ms - task.hooks_due_ms >= _END_HOOK_TIMEOUT_SECONDS * 1000
    return None if timed_out or _all_hooks_called(task, HookAt.END) else []


def _count_hooks(task: Task, phase: HookAt) -> int:
    return sum(phase in hook.at for hook in task.orchestration.hooks)


def _all_hooks_called(task: Task, phase: HookAt) -> bool:
    return sum(call.phase is phase for call in task.hook_calls) == _count_hooks(task, phase)
