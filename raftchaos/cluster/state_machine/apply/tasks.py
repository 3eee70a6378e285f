"""Handlers for the life cycle of a task, from its submission until it moves to the history of finished tasks.

The code calls a task's experiment an `orchestration`.

A task that ends early is first *wound down*: its planned runs are skipped, its live runs are reverted, and the status
with which it will end is stored in `Task.final_status`. The task *finishes* once all runs have ended,
and the leader has proposed its verdict.
"""

from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from raftchaos.cluster.admission import admission
from raftchaos.cluster.state import results, run_reasons, task_summary
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.results import CommandResult
from raftchaos.cluster.state.runs import Run, Survival
from raftchaos.cluster.state.tasks import HookCall, Task
from raftchaos.cluster.state_machine import commands
from raftchaos.cluster.state_machine.apply import cells, damage, transitions
from raftchaos.cluster.state_machine.apply.transaction import Transaction
from raftchaos.cluster.state_machine.truncation import abridge_evaluation, abridge_explanation
from raftchaos.common import limits
from raftchaos.common.events import EventType
from raftchaos.common.hints import InspectWith
from raftchaos.common.records.record import pack
from raftchaos.common.runs import RunStatus
from raftchaos.common.text import clip, shorten_message
from raftchaos.experiments.probe_summaries import CountsDuringFaults, StoredProbeSummary
from raftchaos.experiments.reasons.execution import CancelRequested
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.resolved import HookAt, ResolvedOrchestration
from raftchaos.experiments.statuses import TaskStatus
from raftchaos.faults.results import early_end_reasons

MAX_PAUSED_RUNS: Final = 32
"""The maximum number of a task's runs that may be interrupted by pausing the task.

If the task has more target nodes than this, the number of target nodes is the limit instead.
"""
WIND_DOWN_STATUSES = frozenset({TaskStatus.FAILED, TaskStatus.ABORTED, TaskStatus.REVERT_FAILED})
"""The final statuses that the planner may give a task that it winds down."""


class Submitter(NamedTuple):
    """The caller on whose behalf the cluster submits a task, and the ID of that caller's token, if any."""

    name: str
    token_id: str


def submit_task(
    transaction: Transaction, command: commands.SubmitTask, submitter: Submitter | None = None
) -> CommandResult:
    """Accept an experiment as a task. If a task already has this ID, return `existing_task_result` instead.

    Args:
        submitter: The owner of the schedule or suite run that starts the task. By default, the command's caller.
    """
    problem = admission.task_id_problem(command.id)
    if problem:
        return results.refuse(results.USAGE, problem)
    orchestration = command.orchestration
    existing_result = existing_task_result(transaction, command.id, orchestration)
    if existing_result is not None:
        return existing_result
    context = transaction.context
    decision = admission.admit(
        transaction.base, command.id, orchestration, context.wall_ms, is_before_0_6=context.is_before_0_6
    )
    task = decision.accepted
    if task is None:
        refusal = dict(decision.refusals[0])
        other_errors = [str(other["error"]) for other in decision.refusals[1:]]
        if other_errors:
            refusal["error"] = shorten_message(
                "; ".join([str(refusal["error"]), *other_errors]), limits.MAX_RESULT_TEXT_LENGTH
            )
        return refusal
    caller = transaction.context.caller
    if submitter is not None:
        task = replace(task, submitted_by=submitter.name, token_id=submitter.token_id)
    elif caller:
        task = replace(task, submitted_by=caller.name, token_id=caller.token)
    _, leader, _ = transaction.leadership
    task = replace(task, leader_at_submission=leader)
    if orchestration.require_approval and task.targets:
        task = replace(task, status=TaskStatus.AWAITING_APPROVAL)
    elif overlap_refusal := cells.check_overlap(transaction, orchestration):
        return overlap_refusal
    transaction.tasks.put(task.id, task)
    damage.forget_repaired(transaction, orchestration)
    data = {
        "name": orchestration.name,
        "mode": str(orchestration.mode),
        "targets": len(task.targets),
        "steps": len(orchestration.steps),
    }
    transaction.emit(EventType.TASK_SUBMITTED, data, task=task.id)
    return results.ok(task=task.id, status=str(task.status), targets=len(task.targets), maxNodes=task.max_nodes)


def approve_task(transaction: Transaction, command: commands.ApproveTask) -> CommandResult:
    """Approve a task. The approver must be neither its submitter nor the user on whose behalf it was submitted."""
    task = transaction.tasks.get(command.id)
    if task is None:
        return results.task_not_found(command.id)
    if task.approved_by:
        return results.ok(task=task.id, status=str(task.status), existing=True)
    if task.status is not TaskStatus.AWAITING_APPROVAL:
        return results.refuse(results.REFUSED, f"the task {task.id} is {task.status} and is not waiting for approval")
    approver = transaction.context.caller.name if transaction.context.caller else ""
    impersonation = task.orchestration.impersonation
    impersonated_user = impersonation.user if impersonation else None
    if approver in ("", task.submitted_by, impersonated_user):
        return results.refuse(
            results.REFUSED,
            f"the task {task.id} needs approval from someone other than {results.quoted(task.submitted_by)}",
            hint="another person must approve it with their own token (`raftchaos token create`)",
        )
    if freeze_refusal := admission.check_freezes(transaction.base, transaction.context.wall_ms):
        return freeze_refusal
    if overlap_refusal := cells.check_overlap(transaction, task.orchestration):
        return overlap_refusal
    now_ms = transaction.context.wall_ms
    # The time spent waiting for approval does not count toward the deadline.
    deadline_ms = now_ms + int(task.orchestration.deadline_seconds * 1000)
    approved = replace(task, approved_by=approver, approved_ms=now_ms, deadline_ms=deadline_ms)
    transaction.transition_task(approved, command.kind, TaskStatus.PENDING)
    return results.ok(task=task.id, status=str(TaskStatus.PENDING))


def cancel_task(transaction: Transaction, command: commands.CancelTask) -> CommandResult:
    """Revert a task's faults and end it as cancelled. A finished task is left unchanged."""
    task = transaction.tasks.get(command.id)
    if task is None:
        return existing_task_result(transaction, command.id) or results.task_not_found(command.id)
    if task.status is TaskStatus.REVERTING:
        # An aborted task normally waits for the service to recover. Setting `recovering_since_ms` marks that wait as
        # having taken place, so the task skips it.
        if task.final_status is TaskStatus.ABORTED:
            transaction.tasks.put(
                task.id, replace(task, recovering_since_ms=task.recovering_since_ms or transaction.context.wall_ms)
            )
            stop_redirects(transaction, task.id, command.kind)
    else:
        explanation = Explanation.of(None, CancelRequested(clip(command.reason, limits.MAX_REASON_LENGTH)))
        wind_down(transaction, task, command.kind, TaskStatus.CANCELLED, explanation, run_reasons.CANCELLED)
    return results.ok(task=task.id, status=str(TaskStatus.REVERTING))


def pause_task(transaction: Transaction, command: commands.PauseTask) -> CommandResult:
    """Revert a task's faults, and plan no runs until the task is resumed. The task's deadline is not extended."""
    task = transaction.tasks.get(command.id)
    if task is None:
        return results.task_not_found(command.id)
    if task.redirect is not None:
        return results.refuse(
            results.REFUSED,
            f"the task {task.id} cannot be paused, because interception would close the service's connections again",
            hint="cancel it instead",
        )
    if task.status is TaskStatus.PAUSED:
        return results.ok(task=task.id, status=str(task.status), existing=True)
    if task.status is TaskStatus.AWAITING_APPROVAL:
        return results.refuse(results.REFUSED, f"the task {task.id} has not begun: it is waiting for approval")
    if task.status in (TaskStatus.REVERTING, TaskStatus.RECOVERING) or task.hook_phase is HookAt.END:
        return _already_ending(task)
    runs = transaction.runs_of(task.id)
    interrupted_run_count = sum(1 for run in runs if run.reason == run_reasons.PAUSED or not run.ended)
    if interrupted_run_count > max(MAX_PAUSED_RUNS, len(task.targets)):
        return results.refuse(
            results.REFUSED,
            f"the task {task.id} was paused too often: {interrupted_run_count} of its runs were interrupted",
        )
    extra_bytes = admission.extra_bytes_to_repeat(task, (run for run in runs if not run.ended))
    if extra_bytes > admission.free_bytes(transaction.base):
        return results.refuse(
            results.REFUSED, f"the replicated state has no space for the resumed runs ({extra_bytes} more bytes)"
        )
    transaction.transition_task(task, command.kind, TaskStatus.PAUSED, reserved_bytes=task.reserved_bytes + extra_bytes)
    stop_runs(transaction, task.id, command.kind, run_reasons.PAUSED)
    return results.ok(task=task.id, status=str(TaskStatus.PAUSED))


def resume_task(transaction: Transaction, command: commands.ResumeTask) -> CommandResult:
    """Resume a paused task. The planner repeats each interrupted run for the time that the run had left."""
    task = transaction.tasks.get(command.id)
    if task is None:
        return results.task_not_found(command.id)
    if task.status in (TaskStatus.PENDING, TaskStatus.RUNNING):
        return results.ok(task=task.id, status=str(task.status), existing=True)
    if task.status is TaskStatus.AWAITING_APPROVAL:
        return results.refuse(
            results.REFUSED, f"the task {task.id} is waiting for approval; use `raftchaos task approve`"
        )
    if task.status is not TaskStatus.PAUSED:
        return _already_ending(task)
    status = TaskStatus.RUNNING if task.started_ms else TaskStatus.PENDING
    transaction.transition_task(task, command.kind, status, awaiting_health_since_ms=transaction.context.wall_ms)
    return results.ok(task=task.id, status=str(status))


def replace_pods(transaction: Transaction, command: commands.ReplacePods) -> CommandResult:
    """Update the pods that a task's next runs will target, because Kubernetes has replaced some of them."""
    task = transaction.tasks.get(command.id)
    if task is None:
        return results.task_not_found(command.id)
    steps = task.orchestration.steps
    if task.status is not TaskStatus.RUNNING or len(command.pods) != len(steps) or not all(command.pods):
        return results.refuse(
            results.REFUSED, f"the task {task.id} is {task.status}, or the pods do not match its steps"
        )
    progress = Progress(task, transaction.runs_of(task.id))
    if progress.first_failed_slot is None:
        progress = progress.for_next_runs
    steps = tuple(
        replace(step, pods=progress.pods_after_replacement(index, command.pods[index]))
        for index, step in enumerate(steps)
    )
    updated = replace(
        task,
        orchestration=replace(task.orchestration, steps=steps),
        targets=tuple(sorted({*task.targets, *(node for step in steps for node in step.nodes)})),
        pods_refreshed_after_ms=command.ended_ms,
        pod_lookup_iteration=progress.iteration,
    )
    # Reserve space for the existing runs, and also for the maximum number of new runs on each node.
    existing_run_bytes = sum(admission.max_run_bytes(updated, run.id.step) for run in progress.runs)
    existing_run_bytes += len(progress.redirects) * admission.max_redirect_bytes(updated)
    is_old = transaction.context.is_before_0_6
    task_bytes = admission.max_task_bytes(updated, transaction.base.nodes, is_before_0_6=is_old)
    extra_bytes = max(task_bytes + existing_run_bytes - task.reserved_bytes, 0)
    if extra_bytes > admission.free_bytes(transaction.base):
        return results.refuse(
            results.REFUSED, f"the replicated state has no space for the new runs ({extra_bytes} more bytes)"
        )
    transaction.tasks.put(task.id, replace(updated, reserved_bytes=task.reserved_bytes + extra_bytes))
    return results.ok(task=task.id)


def _already_ending(task: Task) -> CommandResult:
    """Return the refusal to pause or resume a task that is about to finish."""
    awaited = "its end hooks" if task.hook_phase is HookAt.END else "its service to recover"
    message = f"the steps of the task {task.id} are over; the task is only waiting for {awaited}"
    if task.final_status is not None:
        message = f"the task {task.id} is ending as {task.final_status}"
    return results.refuse(results.REFUSED, message, hint=InspectWith(f"raftchaos task watch {task.id}", "how it ends"))


def wind_down_task(transaction: Transaction, command: commands.WindDownTask) -> CommandResult:
    """Wind down a task at the planner's request."""
    task = transaction.tasks.get(command.id)
    if task is None:
        return results.task_not_found(command.id)
    if task.status is TaskStatus.REVERTING:
        return results.ok(task=task.id, existing=True)
    if command.final_status not in WIND_DOWN_STATUSES:
        return results.refuse(results.USAGE, f"{results.quoted(command.final_status)} is not a final task status")
    run_reason = run_reasons.for_category(command.explanation.category)
    wind_down(transaction, task, command.kind, TaskStatus(command.final_status), command.explanation, run_reason)
    return results.ok(task=task.id)


def record_baselines(transaction: Transaction, command: commands.RecordBaselines) -> CommandResult:
    """Store the shapes of the service's good responses, with which the nodes compare all later responses."""
    task = transaction.tasks.get(command.id)
    if task is None:
        return results.task_not_found(command.id)
    if not task.collects_baselines:
        return results.refuse(results.REFUSED, f"the baseline of the task {task.id} has already ended")
    if len(pack(command.baselines)) > admission.max_baseline_bytes(task.orchestration):
        return results.refuse(results.USAGE, f"the baselines do not match the requests of the task {task.id}")
    transaction.tasks.put(task.id, replace(task, response_baselines=command.baselines))
    return results.ok(task=task.id)


def record_step_evaluation(transaction: Transaction, command: commands.RecordStepEvaluation) -> CommandResult:
    """Record whether the service survived a step.

    A *stage* is one of a series of steps that search for the service's breaking point. If a stage breaks the service,
    the active runs are reverted, but the task continues.
    """
    task = transaction.tasks.get(command.id)
    if task is None:
        return results.task_not_found(command.id)
    steps = task.orchestration.steps
    if task.status is not TaskStatus.RUNNING or command.step >= len(steps):
        return results.refuse(results.REFUSED, f"the task {task.id} is {task.status}, or has no such step")
    should_stop_runs = command.survival is Survival.BROKE and steps[command.step].stage is not None
    runs = transaction.base.runs_of(task.id)
    for run in runs:
        if (run.id.iteration, run.id.step) == (command.iteration, command.step) and command.node in ("", run.id.node):
            is_complete = (
                run.status in (RunStatus.SUCCEEDED, RunStatus.DONE) or run.reason == early_end_reasons.TARGET_REPLACED
            )
            reason = run_reasons.STAGE_BROKE_SERVICE if should_stop_runs and is_complete else run.reason
            transaction.runs.put(run.id, replace(run, survival=command.survival, reason=reason))
    evaluation = replace(
        task.evaluation,
        inconclusive_reason=task.evaluation.inconclusive_reason or command.inconclusive_reason,
        probes=_add_probe_counts(task, command.probe_counts),
        breach=task.evaluation.breach or command.breach_location,
    )
    awaiting_health_since_ms = task.awaiting_health_since_ms
    if command.needs_recovery:
        # The recovery time is measured from the end of the faults, not from this evaluation.
        now_ms = transaction.context.wall_ms
        faults_ended_ms = max((run.ended_ms or now_ms for run in runs if run.active_ms), default=now_ms)
        awaiting_health_since_ms = max(awaiting_health_since_ms, faults_ended_ms)
    transaction.tasks.put(
        task.id,
        replace(task, evaluation=abridge_evaluation(evaluation), awaiting_health_since_ms=awaiting_health_since_ms),
    )
    if should_stop_runs:
        stop_runs(transaction, task.id, command.kind, run_reasons.STAGE_BROKE_SERVICE)
    elif steps[command.step].until_recovered and command.survival is not Survival.BROKE:
        stop_runs(transaction, task.id, command.kind, run_reasons.STEP_JUDGED)
    return results.ok(task=task.id)


def _add_probe_counts(task: Task, step_counts: tuple[CountsDuringFaults, ...]) -> tuple[StoredProbeSummary, ...]:
    """Return the task's probe summaries, with one step's counts added to `counts_during_faults`.

    A *probe* is a repeated check of the service's health.
    """
    probes = task.evaluation.probes or tuple(
        StoredProbeSummary(probe.name) for probe in task.orchestration.steady_state
    )
    if len(step_counts) != len(probes):
        return probes
    return tuple(
        replace(probe, counts_during_faults=probe.counts_during_faults.plus(counts))
        for probe, counts in zip(probes, step_counts, strict=True)
    )


def call_hooks(transaction: Transaction, command: commands.CallHooks) -> CommandResult:
    """Mark a task's start hooks or end hooks (`command.at`) as due, so that a node calls them."""
    task = transaction.tasks.get(command.id)
    if task is None:
        return results.task_not_found(command.id)
    if task.status is TaskStatus.PAUSED:
        return results.refuse(results.REFUSED, f"the task {task.id} is {task.status}")
    if task.hook_phase is not command.at:
        updated = replace(
            task,
            hook_phase=command.at,
            hooks_due_ms=transaction.context.wall_ms,
            evaluation=abridge_evaluation(command.evaluation),
        )
        transaction.tasks.put(task.id, updated)
    return results.ok(task=task.id)


def hook_called(transaction: Transaction, command: commands.HookCalled) -> CommandResult:
    """Record the result of a hook. Only the first report counts."""
    task = transaction.tasks.get(command.id)
    if task is None:
        return results.task_not_found(command.id)
    hooks = task.orchestration.hooks
    if command.at is not task.hook_phase or command.hook >= len(hooks) or command.at not in hooks[command.hook].at:
        return results.refuse(results.REFUSED, f"the task {task.id} has no such hook, or the hook is not due")
    if any(
        (earlier_call.hook_index, earlier_call.phase) == (command.hook, command.at) for earlier_call in task.hook_calls
    ):
        return results.ok(task=task.id, existing=True)
    call = HookCall(command.hook, command.at, command.failure)
    transaction.tasks.put(task.id, replace(task, hook_calls=(*task.hook_calls, call)))
    data: dict[str, Any] = {"hook": hooks[command.hook].action.name, "at": str(command.at), "reason": ""}
    if command.failure is not None:
        data |= {"reason": command.failure, "code": command.failure.code}
    transaction.emit(EventType.HOOK_CALLED, data, task=task.id)
    return results.ok(task=task.id)


def watch_recovery(transaction: Transaction, command: commands.WatchRecovery) -> CommandResult:
    """Start the recovery phase, which lasts until the service recovers or the recovery timeout expires."""
    task = transaction.tasks.get(command.id)
    if task is None:
        return results.task_not_found(command.id)
    progress = Progress(task, transaction.runs_of(task.id))
    if task.status not in (TaskStatus.RUNNING, TaskStatus.REVERTING) or not progress.all_ended:
        return results.refuse(results.REFUSED, f"the task {task.id} is {task.status} and has not ended")
    if transaction.halts:
        return results.refuse(
            results.HALTED, f"the cluster is halted, so the task {task.id} ends without waiting for recovery"
        )
    # The recovery time is measured from the end of the last run that became active. Skipped runs are ignored.
    end_times_ms = (run.ended_ms for run in progress.runs if run.active_ms)
    faults_ended_ms = max(end_times_ms, default=progress.last_ended_ms) or transaction.context.wall_ms
    transaction.transition_task(
        task,
        command.kind,
        TaskStatus.RECOVERING,
        recovering_since_ms=faults_ended_ms,
        evaluation=abridge_evaluation(command.evaluation),
    )
    return results.ok(task=task.id)


def finish_task(transaction: Transaction, command: commands.FinishTask) -> CommandResult:
    """Store the leader's verdict of a task, unless the task or its runs have changed since the leader computed it."""
    task = transaction.tasks.get(command.id)
    if task is None:
        return results.task_not_found(command.id)
    if command.revision != transaction.base.revision_of(task.id):
        return results.refuse(results.CONFLICT, f"the task {task.id} has changed since its verdict was computed")
    summary = replace(command.summary, ended_ms=transaction.context.wall_ms)
    has_ended = all(run.ended for run in transaction.runs_of(task.id))
    is_waiting_to_start = task.status is TaskStatus.PENDING and bool(task.targets)
    if is_waiting_to_start or not has_ended:
        return results.refuse(results.REFUSED, f"the task {task.id} is {task.status} and has not ended")
    if not transitions.is_legal_for_task(task.status, command.kind, summary.status):
        return results.refuse(results.REFUSED, f"the task {task.id} is {task.status}, and cannot be {summary.status}")
    is_too_large = (
        len(task_summary.encode_summary(summary)) > limits.MAX_FINISHED_TASK_BYTES
        or len(pack(summary.explanation)) > limits.MAX_TASK_REASONS_BYTES
    )
    if summary.id != task.id or is_too_large:
        return results.refuse(results.USAGE, f"the summary is too large, or is not that of the task {task.id}")
    has_recovered = summary.evaluation.time_to_recovery_ms is not None
    damage.note_damage(transaction, task, command.damage, has_recovered=has_recovered)
    damage.note_health(transaction, task, command.health)
    finish(transaction, summary)
    return results.ok(task=task.id, status=str(summary.status))


def wind_down(
    transaction: Transaction,
    task: Task,
    cause: str,
    final_status: TaskStatus,
    explanation: Explanation,
    run_reason: str,
) -> None:
    """Stop a task's runs, and record the status that the task gets once they have ended.

    If the task already has a final status, that status is kept. Cancelling an aborted task therefore only ends its wait
    for the service to recover.

    Args:
        cause: The kind of the command that winds down the task.
    """
    if task.final_status is not None:
        final_status = task.final_status
        explanation = task.explanation
    task = transaction.transition_task(
        task, cause, TaskStatus.REVERTING, final_status=final_status, explanation=abridge_explanation(explanation)
    )
    stop_runs(transaction, task.id, cause, run_reason)
    if not task.awaits_verdict:
        stop_redirects(transaction, task.id, cause)


def stop_runs(transaction: Transaction, task: str, cause: str, reason: str) -> None:
    """Skip the planned runs of a task's steps, and begin to revert the live ones."""
    for run in transaction.runs_of(task):
        if not run.id.is_redirect:
            _stop_run(transaction, run, cause, reason)


def stop_redirects(transaction: Transaction, task: str, cause: str) -> None:
    """Skip a task's planned redirects, and begin to end its live ones."""
    for run in transaction.runs_of(task):
        if run.id.is_redirect:
            _stop_run(transaction, run, cause, run_reasons.REDIRECT_ENDED)


def _stop_run(transaction: Transaction, run: Run, cause: str, reason: str) -> None:
    if run.status is RunStatus.PLANNED:
        transaction.transition_run(run, cause, RunStatus.SKIPPED, reason=reason)
    elif run.status in (RunStatus.GRANTED, RunStatus.ACTIVE):
        transaction.transition_run(run, cause, RunStatus.REVERTING, reason=reason)


def finish(transaction: Transaction, summary: task_summary.FinishedTask) -> None:
    """Replace a task whose runs have all ended with its summary."""
    task = transaction.tasks[summary.id]
    transaction.transition_task(task, transitions.FINISH, summary.status, explanation=summary.explanation)
    # Add the verdict to the event that `transition_task` has just emitted.
    status_event = transaction.events.pop()
    transaction.events.append(replace(status_event, data={**status_event.data, "verdict": str(summary.verdict)}))
    transaction.finished_tasks.put(task.id, task_summary.encode_summary(summary))
    transaction.tasks.drop(task.id)
    transaction.task_revisions.drop(task.id)
    for run in transaction.runs_of(task.id):
        transaction.runs.drop(run.id)
    outcome = str(summary.verdict) if summary.status is TaskStatus.COMPLETED else str(summary.status)
    outcome_key = f"{outcome}/{task.orchestration.mode}"
    transaction.outcome_counts.put(outcome_key, transaction.outcome_counts.get(outcome_key, 0) + 1)
    cells.note_finished_task(transaction, task)
    _trim_history(transaction)


def _trim_history(transaction: Transaction) -> None:
    while len(transaction.finished_tasks) > limits.MAX_FINISHED_TASKS:
        oldest_task_id = next(iter(transaction.finished_tasks))
        transaction.finished_tasks.drop(oldest_task_id)
        if oldest_task_id in transaction.judged_cells:
            transaction.judged_cells.drop(oldest_task_id)
        transaction.retired_task_hashes.put(task_summary.hash_task_id(oldest_task_id), None)
    while len(transaction.retired_task_hashes) > limits.MAX_RETIRED_TASK_IDS:
        transaction.retired_task_hashes.drop(next(iter(transaction.retired_task_hashes)))


def existing_task_result(
    state: Transaction | ClusterState, task_id: str, orchestration: ResolvedOrchestration | None = None
) -> CommandResult | None:
    """Return the result for an ID that already belongs to a task, or None if the ID is unknown.

    If `orchestration` is given and differs from the experiment of that task, the result is a conflict.
    """
    task = state.tasks.get(task_id)
    if task is not None:
        if orchestration is not None and task.orchestration.digest != orchestration.digest:
            return _id_conflict(task_id, task.orchestration.name)
        return results.ok(task=task.id, status=str(task.status), existing=True)
    encoded = state.finished_tasks.get(task_id)
    if encoded is not None:
        summary = task_summary.decode_summary(encoded)
        if orchestration is not None and summary.fingerprint != task_summary.fingerprint(orchestration):
            return _id_conflict(task_id, summary.name)
        return results.ok(task=task_id, status=str(summary.status), verdict=str(summary.verdict), existing=True)
    if task_summary.hash_task_id(task_id) in state.retired_task_hashes:
        return results.refuse(
            results.CONFLICT,
            f"the task {task_id} ended long ago and is no longer in the history",
            hint="to run it again, submit it with another id",
        )
    return None


def _id_conflict(task_id: str, name: str) -> CommandResult:
    return results.refuse(
        results.CONFLICT,
        f"the id {task_id} already belongs to another orchestration, {results.quoted(name)}",
        hint="submit it with another id",
    )
