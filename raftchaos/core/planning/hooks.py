"""When the hooks of a task are due. The leader says so in the log; a node calls them (`agent.hooks`) and tells it."""

from __future__ import annotations

from typing import Final

from raftchaos.core import reasons
from raftchaos.core.commands import CallHooks, Command, FinishTask, PlanRuns, WindDownTask
from raftchaos.core.planning.plan_modes import Round
from raftchaos.core.progress import Progress
from raftchaos.model.judged import Judged
from raftchaos.model.reasons.execution import StartHookFailed
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.resolved import HookAt
from raftchaos.model.statuses import ReasonCategory, TaskStatus

_PATIENCE: Final = 300.0
"""Seconds until a task ends although its last hooks have not been called: no node may be there that could."""


def after_hooks(round_: Round, progress: Progress, found: list[Command]) -> list[Command]:
    """These next commands of a task, or what comes before them: its hooks."""
    task = progress.task
    term = round_.state.term
    begun = task.started_ms or task.hooks_at is not None  # a hook of the start may have silenced alerts
    end = next((command for command in found if isinstance(command, FinishTask)), None)
    untouched = all(run.reason == reasons.NOT_WANTED for run in progress.runs)
    if untouched and any(isinstance(command, PlanRuns) for command in found):
        at = HookAt.START
    elif end is not None and begun and not round_.state.halted:
        at = HookAt.END
    else:
        return found
    places = [place for place, hook in enumerate(task.orchestration.hooks) if at in hook.at]
    if not places:
        return found
    if task.hooks_at is not at:
        return [CallHooks(term, task.id, at, Judged() if end is None else end.judged)]
    called = {call.hook: call.failure for call in task.called if call.at is at}
    for hook, failure in called.items():
        if at is HookAt.START and failure is not None:
            reason = StartHookFailed(task.orchestration.hooks[hook].asks.name, failure)
            return [WindDownTask(term, task.id, str(TaskStatus.ABORTED), Explanation.of(ReasonCategory.HOOK, reason))]
    waited = round_.now_ms - task.hooks_ms >= _PATIENCE * 1000
    return found if len(called) == len(places) or (at is HookAt.END and waited) else []
