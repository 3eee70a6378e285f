"""Handlers for a task's redirects. Their runs are granted and reported like all others (see `runs`)."""

from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.state import results
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.redirects import RedirectState
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state.runs import Run, Survival
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply import transitions
from raftchaos.cluster.state_machine.apply.tasks import stop_redirects
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.cluster.state_machine.truncation import abridge_evaluation, abridge_switch
from raftchaos.common import limits
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.statuses import TaskStatus

_RUN_SECONDS: Final = 2.0 * limits.MAX_DEADLINE
"""Longer than any task and its recovery, so that only the cluster or the lease ends a redirect."""


def plan_redirects(transaction: Transaction, command: commands.PlanRedirects) -> CommandResult:
    """Add runs to a task's redirects. If any of them is not missing, none is added."""
    task = transaction.tasks.get(command.id)
    if task is None:
        return results.task_not_found(command.id)
    state = task.redirect or RedirectState()
    if task.status not in (TaskStatus.PENDING, TaskStatus.RUNNING) or state.ending_since_ms:
        return results.refuse(results.REFUSED, f"the task {task.id} is {task.status}, or its interceptions have ended")
    progress = Progress(task, transaction.runs_of(task.id))
    run_ids = [run_id for run_id in progress.missing_redirects if str(run_id) in command.runs]
    if not run_ids or len(run_ids) != len(command.runs):
        return results.refuse(results.REFUSED, f"these are not the next interceptions of the task {task.id}")
    now_ms = transaction.context.wall_ms
    task = replace(task, redirect=state)
    transaction.tasks.put(task.id, task)
    if task.status is TaskStatus.PENDING:
        transaction.transition_task(task, transitions.PLAN, TaskStatus.RUNNING, started_ms=now_ms)
    for run_id in run_ids:
        transaction.plan_run(
            Run(run_id, RunStatus.PLANNED, run_id.node, planned_ms=now_ms, duration_seconds=_RUN_SECONDS)
        )
    return results.ok(planned=len(run_ids))


def end_redirects(transaction: Transaction, command: commands.EndRedirects) -> CommandResult:
    """Store a task's final evaluation, and begin to end its redirects."""
    task = transaction.tasks.get(command.id)
    if task is None:
        return results.task_not_found(command.id)
    if task.redirect is None or not Progress(task, transaction.runs_of(task.id)).all_ended:
        return results.refuse(results.REFUSED, f"the task {task.id} has no interception, or its steps have not ended")
    if task.redirect.ending_since_ms:
        return results.ok(task=task.id, existing=True)
    state = replace(task.redirect, ending_since_ms=transaction.context.wall_ms)
    transaction.tasks.put(task.id, replace(task, redirect=state, evaluation=abridge_evaluation(command.evaluation)))
    stop_redirects(transaction, task.id, command.kind)
    return results.ok(task=task.id)


def record_switch(transaction: Transaction, command: commands.RecordSwitch) -> CommandResult:
    """Record what the start or the end of a task's redirects did. If the start did no harm, the baseline begins."""
    task = transaction.tasks.get(command.id)
    if task is None:
        return results.task_not_found(command.id)
    state = task.redirect
    outcome = abridge_switch(command.outcome)
    if state and command.at_end and state.ending_since_ms and state.end is None:
        state = replace(state, end=outcome)
    elif state and not command.at_end and state.is_starting:
        state = replace(state, start=outcome)
        if outcome.survival in (None, Survival.SURVIVED):
            state = replace(state, baseline_since_ms=transaction.context.wall_ms)
    else:
        return results.refuse(results.REFUSED, f"the task {task.id} is not waiting for this outcome")
    transaction.tasks.put(task.id, replace(task, redirect=state))
    return results.ok(task=task.id)
