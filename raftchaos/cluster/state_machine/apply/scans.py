"""Handlers for the commands that end a scan.

A *scan* is a task with a single run, during which a client chooses the faults. Those choices are not replicated. The
log records only that the scan has started, and how it has ended.
"""

from __future__ import annotations

from msgspec.structs import replace

from raftchaos.cluster.state_machine import commands, results
from raftchaos.cluster.state_machine.apply.tasks import stop_runs, wind_down
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.cluster.state_machine.results import CommandResult
from raftchaos.common.runs import RunStatus
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.state import run_reasons
from raftchaos.experiments.state.statuses import TaskStatus


def finish_scan(transaction: Transaction, command: commands.FinishScan) -> CommandResult:
    """Record the summary of a scan's result, and stop its run. A scan that has been interrupted accepts no result."""
    task = transaction.tasks.get(command.id)
    if task is None:
        return results.task_not_found(command.id)
    caller = transaction.context.caller
    is_submitter = caller is not None and task.is_submitted_by(caller.name, caller.token)
    if not task.orchestration.is_scan or not is_submitter:
        return results.refuse(results.REFUSED, f"the task {task.id} is not a scan that this caller has started")
    if not any(run.status is RunStatus.ACTIVE for run in transaction.runs_of(task.id)):
        return results.refuse(results.REFUSED, f"the scan {task.id} is not running")
    transaction.tasks.put(task.id, replace(task, scan_counts=command.counts))
    stop_runs(transaction, task.id, command.kind, run_reasons.SCAN_FINISHED)
    return results.ok(task=task.id)


def abandon_scan(transaction: Transaction, command: commands.AbandonScan) -> CommandResult:
    """End a scan without a result. A scan that has a result, or is already ending, is left unchanged."""
    task = transaction.tasks.get(command.id)
    if task is None:
        return results.task_not_found(command.id)
    if not task.orchestration.is_scan:
        return results.refuse(results.REFUSED, f"the task {task.id} is not a scan")
    if task.scan_counts is not None or task.status not in (TaskStatus.PENDING, TaskStatus.RUNNING):
        return results.ok(task=task.id, existing=True)
    explanation = Explanation.of(None, command.obstacle)
    wind_down(transaction, task, command.kind, TaskStatus.FAILED, explanation, run_reasons.STEP_FAILED)
    return results.ok(task=task.id)
