"""Decides when a task's start and end hooks are due.

The leader marks them as due in the log. A node then calls them (`raftchaos.agent.hooks`) and reports the results.
"""

from __future__ import annotations

from typing import Final

from raftchaos.core.fsm import run_reasons
from raftchaos.core.fsm.commands import CallHooks, Command, FinishTask, PlanRuns, WindDownTask
from raftchaos.core.fsm.progress import Progress
from raftchaos.core.planning.modes import PlanningRound
from raftchaos.model.reasons.execution import StartHookFailed
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.state.evaluation import Evaluation
from raftchaos.model.state.resolved import HookAt
from raftchaos.model.state.statuses import ReasonCategory, TaskStatus

_END_HOOK_TIMEOUT_SECONDS: Final = 300.0
"""How long a task waits for its end hooks. There may be no node left that can call them."""


def gate_on_hooks(round_: PlanningRound, progress: Progress, planned: list[Command]) -> list[Command]:
    """Return a task's planned commands, or hold them back while hooks have to be called first.

    In their place, the result is the command that makes the hooks due, nothing while calls are outstanding, or the
    command that aborts the task if a start hook has failed.
    """
    task = progress.task
    term = round_.state.term
    # A start hook may have silenced alerts, so the end hooks must follow even if no fault did.
    has_begun = task.started_ms or task.hooks_at is not None
    finish_command = next((command for command in planned if isinstance(command, FinishTask)), None)
    no_step_ran = all(run.reason == run_reasons.CONDITION_FALSE for run in progress.runs)
    if no_step_ran and any(isinstance(command, PlanRuns) for command in planned):
        at = HookAt.START
    elif finish_command is not None and has_begun and not round_.state.halted:
        at = HookAt.END
    else:
        return planned
    hook_indexes = [index for index, hook in enumerate(task.orchestration.hooks) if at in hook.at]
    if not hook_indexes:
        return planned
    if task.hooks_at is not at:
        return [CallHooks(term, task.id, at, Evaluation() if finish_command is None else finish_command.judged)]
    called = {call.hook: call.failure for call in task.called if call.at is at}
    for hook, failure in called.items():
        if at is HookAt.START and failure is not None:
            reason = StartHookFailed(task.orchestration.hooks[hook].asks.name, failure)
            return [WindDownTask(term, task.id, str(TaskStatus.ABORTED), Explanation.of(ReasonCategory.HOOK, reason))]
    timed_out = round_.now_ms - task.hooks_ms >= _END_HOOK_TIMEOUT_SECONDS * 1000
    return planned if len(called) == len(hook_indexes) or (at is HookAt.END and timed_out) else []
