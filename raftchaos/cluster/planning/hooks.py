"""Decides when a task's hooks are due.

A *hook* is a call to an external system at the task's start or end. The leader marks hooks as due in the replicated
log. A node then calls the hooks (see `raftchaos.peer.agent.hooks`) and reports the results.
"""

from __future__ import annotations

from typing import Final

from raftchaos.cluster.planning.modes import PlanningRound
from raftchaos.cluster.state_machine.commands import CallHooks, Command, FinishTask, PlanRuns, WindDownTask
from raftchaos.experiments.reasons.execution import StartHookFailed
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.state import run_reasons
from raftchaos.experiments.state.evaluation import Evaluation
from raftchaos.experiments.state.progress import Progress
from raftchaos.experiments.state.resolved import HookAt
from raftchaos.experiments.state.statuses import ReasonCategory, TaskStatus

_END_HOOK_TIMEOUT_SECONDS: Final = 300.0
"""The longest wait for a task's end hooks. Without a limit, the task would hang if no node were left to call them."""


def gate_on_hooks(round_: PlanningRound, progress: Progress, planned_commands: list[Command]) -> list[Command]:
    """Return a task's planned commands, unless hooks have to be called first.

    In that case, the planned commands are held back, and the result is one of the following:

    - the command that marks the hooks as due;
    - an empty list, while some hooks have not reported a result;
    - the command that aborts the task, if a start hook has failed.
    """
    task = progress.task
    term = round_.state.term
    # The end hooks must run even if no fault was injected, because they may have to undo what a start hook did, such as
    # silencing alerts.
    has_begun = task.started_ms or task.hook_phase is not None
    finish_command = next((command for command in planned_commands if isinstance(command, FinishTask)), None)
    no_step_ran = all(run.reason == run_reasons.CONDITION_FALSE for run in progress.runs)
    if no_step_ran and any(isinstance(command, PlanRuns) for command in planned_commands):
        hook_phase = HookAt.START
    elif finish_command is not None and has_begun and not round_.state.halted:
        hook_phase = HookAt.END
    else:
        return planned_commands
    hook_indexes = [index for index, hook in enumerate(task.orchestration.hooks) if hook_phase in hook.at]
    if not hook_indexes:
        return planned_commands
    if task.hook_phase is not hook_phase:
        return [
            CallHooks(term, task.id, hook_phase, Evaluation() if finish_command is None else finish_command.evaluation)
        ]
    failure_or_none_by_hook = {call.hook_index: call.failure for call in task.hook_calls if call.phase is hook_phase}
    for hook_index, failure in failure_or_none_by_hook.items():
        if hook_phase is HookAt.START and failure is not None:
            reason = StartHookFailed(task.orchestration.hooks[hook_index].action.name, failure)
            return [WindDownTask(term, task.id, str(TaskStatus.ABORTED), Explanation.of(ReasonCategory.HOOK, reason))]
    timed_out = round_.now_ms - task.hooks_due_ms >= _END_HOOK_TIMEOUT_SECONDS * 1000
    all_hooks_called = len(failure_or_none_by_hook) == len(hook_indexes)
    if all_hooks_called or (hook_phase is HookAt.END and timed_out):
        return planned_commands
    return []
