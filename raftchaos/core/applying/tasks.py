"""Commands about tasks: submit, cancel, pause, resume, wind down, finish."""

from __future__ import annotations

from msgspec.structs import replace

from raftchaos import limits
from raftchaos.core import admission, answers, commands, history, reasons
from raftchaos.core.abridging import abridge_explanation, abridge_judged
from raftchaos.core.answers import Answer
from raftchaos.core.applying.draft import Draft
from raftchaos.core.exploring.one_by_one import findings_of, judged_set
from raftchaos.core.exploring.verdict import conclude_search
from raftchaos.core.judging.verdict import conclude, first_failure
from raftchaos.core.progress import Progress
from raftchaos.core.state import ClusterState
from raftchaos.hints import InspectWith
from raftchaos.model.events import EventType
from raftchaos.model.judged import Judged, ProbeSeen
from raftchaos.model.probe_counts import Under
from raftchaos.model.probe_failure_messages import describe_failure
from raftchaos.model.reasons.execution import CancelRequested, EndHookFailed
from raftchaos.model.reasons.explanation import Explanation
from raftchaos.model.resolved import HookAt, ResolvedOrchestration
from raftchaos.model.runs import RunStatus, Survival
from raftchaos.model.schedules import Schedule
from raftchaos.model.statuses import TaskStatus
from raftchaos.model.tasks import Called, Task

WIND_DOWN_FINALS = frozenset({TaskStatus.FAILED, TaskStatus.ABORTED, TaskStatus.REVERT_FAILED})
"""What the planner may end a task as."""
_UNJUDGED = Judged()
_ENDING = (TaskStatus.RUNNING, TaskStatus.REVERTING, TaskStatus.RECOVERING)


def submit_task(draft: Draft, command: commands.SubmitTask, by: Schedule | None = None) -> Answer:
    """Accept an orchestration, or answer with the task of that id if there is or was one. If no caller
    submits it, whoever saved the schedule `by` does."""
    wrong = admission.bad_task_id(command.id)
    if wrong:
        return answers.refuse(answers.USAGE, wrong)
    orchestration = command.orchestration
    known = known_task(draft, command.id, orchestration)
    if known is not None:
        return known
    admitted = admission.admit(draft.base, command.id, orchestration, draft.context.wall_ms)
    task = admitted.accepted
    if task is None:
        first = dict(admitted.refusals[0])
        rest = [str(item["error"]) for item in admitted.refusals[1:]]
        if rest:
            first["error"] = answers.clip("; ".join([str(first["error"]), *rest]), limits.ANSWER_TEXT)
        return first
    caller = draft.context.caller
    name, token = (by.saved_by, by.token) if by else (caller.name, caller.token) if caller else ("", "")
    task = replace(task, submitted_by=name, token=token, led_by=draft.leadership[1])
    if orchestration.require_approval and task.targets:
        task = replace(task, status=TaskStatus.AWAITING_APPROVAL)
    draft.tasks.put(task.id, task)
    data = {
        "name": orchestration.name,
        "mode": str(orchestration.mode),
        "targets": len(task.targets),
        "steps": len(orchestration.steps),
    }
    draft.tell(EventType.TASK_SUBMITTED, data, task=task.id)
    status = task.status
    if not task.targets:
        # onNoTargets: skip. There is nothing to wait for.
        status = finish(draft, task, command.kind)
    return answers.ok(task=task.id, status=str(status), targets=len(task.targets), maxNodes=task.max_nodes)


def approve_task(draft: Draft, command: commands.ApproveTask) -> Answer:
    """Let a task begin. Neither its submitter nor the user on whose behalf it was submitted may."""
    task = draft.tasks.get(command.id)
    if task is None:
        return answers.no_task(command.id)
    if task.approved_by:
        return answers.ok(task=task.id, status=str(task.status), existing=True)
    if task.status is not TaskStatus.AWAITING_APPROVAL:
        return answers.refuse(answers.REFUSED, f"the task {task.id} is {task.status} and waits for no approval")
    name = draft.context.caller.name if draft.context.caller else ""
    mandate = task.orchestration.mandate
    if name in ("", task.submitted_by, mandate and mandate.user):
        return answers.refuse(
            answers.REFUSED,
            f"the task {task.id} was submitted by {answers.quoted(task.submitted_by)}, and needs another person",
            hint="someone else approves it, with a token of their own (`raftchaos token create`)",
        )
    if frozen := admission.frozen(draft.base, draft.context.wall_ms):
        return frozen
    now_ms = draft.context.wall_ms
    deadline_ms = now_ms + int(task.orchestration.deadline_seconds * 1000)  # it has all its time, however late it is
    approved = replace(task, approved_by=name, approved_ms=now_ms, deadline_ms=deadline_ms)
    draft.move_task(approved, command.kind, TaskStatus.PENDING)
    return answers.ok(task=task.id, status=str(TaskStatus.PENDING))


def cancel_task(draft: Draft, command: commands.CancelTask) -> Answer:
    """Revert what is active and end the task as cancelled. A task that has ended stays as it is."""
    task = draft.tasks.get(command.id)
    if task is None:
        return known_task(draft, command.id) or answers.no_task(command.id)
    if task.status is TaskStatus.REVERTING:
        if task.final is TaskStatus.ABORTED:  # as for one that is watched already: the watch is over
            draft.tasks.put(task.id, replace(task, recovering_ms=task.recovering_ms or draft.context.wall_ms))
    else:
        explanation = Explanation.of(None, CancelRequested(answers.clip(command.reason, limits.REASON)))
        wind_down(draft, task, command.kind, TaskStatus.CANCELLED, explanation, reasons.CANCELLED)
    return answers.ok(task=task.id, status=str(TaskStatus.REVERTING))


def pause_task(draft: Draft, command: commands.PauseTask) -> Answer:
    """Revert what is active and plan nothing until the task is resumed. Its deadline stays."""
    task = draft.tasks.get(command.id)
    if task is None:
        return answers.no_task(command.id)
    if task.status is TaskStatus.PAUSED:
        return answers.ok(task=task.id, status=str(task.status), existing=True)
    if task.status is TaskStatus.AWAITING_APPROVAL:
        return answers.refuse(answers.REFUSED, f"the task {task.id} has not begun: it waits for approval")
    if task.status in (TaskStatus.REVERTING, TaskStatus.RECOVERING) or task.hooks_at is HookAt.END:
        return _too_late(task)
    runs = draft.runs_of(task.id)
    cut = sum(1 for run in runs if run.reason == reasons.PAUSED or not run.ended)
    if cut > max(limits.PAUSED_RUNS, len(task.targets)):
        return answers.refuse(
            answers.REFUSED, f"the task {task.id} was paused too often: {cut} of its runs were interrupted"
        )
    grown = admission.pause_growth(task, (run for run in runs if not run.ended))
    if grown > admission.free(draft.base):
        return answers.refuse(answers.REFUSED, f"the replicated state has no room for {grown} bytes of new attempts")
    draft.move_task(task, command.kind, TaskStatus.PAUSED, reserved=task.reserved + grown)
    stop_runs(draft, task.id, command.kind, reasons.PAUSED)
    return answers.ok(task=task.id, status=str(TaskStatus.PAUSED))


def resume_task(draft: Draft, command: commands.ResumeTask) -> Answer:
    """Take up a paused task: the planner gives its runs new attempts for the time that is left."""
    task = draft.tasks.get(command.id)
    if task is None:
        return answers.no_task(command.id)
    if task.status in (TaskStatus.PENDING, TaskStatus.RUNNING):
        return answers.ok(task=task.id, status=str(task.status), existing=True)
    if task.status is TaskStatus.AWAITING_APPROVAL:
        return answers.refuse(answers.REFUSED, f"the task {task.id} waits for approval: `raftchaos task approve`")
    if task.status is not TaskStatus.PAUSED:
        return _too_late(task)
    after = TaskStatus.RUNNING if task.started_ms else TaskStatus.PENDING
    draft.move_task(task, command.kind, after, resting_ms=draft.context.wall_ms)
    return answers.ok(task=task.id, status=str(after))


def replace_pods(draft: Draft, command: commands.ReplacePods) -> Answer:
    """Let the next runs of a task be done to these pods."""
    task = draft.tasks.get(command.id)
    if task is None:
        return answers.no_task(command.id)
    steps = task.orchestration.steps
    if task.status is not TaskStatus.RUNNING or len(command.pods) != len(steps) or not all(command.pods):
        return answers.refuse(answers.REFUSED, f"the task {task.id} is {task.status}, or has other steps")
    progress = Progress(task, draft.runs_of(task.id))
    progress = progress if first_failure(progress) else progress.coming
    steps = tuple(
        replace(step, pods=progress.after_replacing(index, command.pods[index])) for index, step in enumerate(steps)
    )
    changed = replace(
        task,
        orchestration=replace(task.orchestration, steps=steps),
        targets=tuple(sorted({*task.targets, *(node for step in steps for node in step.nodes)})),
        pods_ms=command.ended_ms,
        iteration=progress.iteration,
    )
    # The runs that there are stay, and each node may have as many as if it were the first.
    there = sum(admission.run_size(changed, run.id.step) for run in progress.runs)
    grown = max(admission.reserve(changed, draft.base.nodes) + there - task.reserved, 0)
    if grown > admission.free(draft.base):
        return answers.refuse(answers.REFUSED, f"the replicated state has no room for {grown} bytes of new runs")
    draft.tasks.put(task.id, replace(changed, reserved=task.reserved + grown))
    return answers.ok(task=task.id)


def _too_late(task: Task) -> Answer:
    waits = "its last hooks" if task.hooks_at is HookAt.END else "its service to recover"
    told = f"the faults of the task {task.id} are reverted: it only waits for {waits}"
    if task.final is not None:
        told = f"the task {task.id} is ending as {task.final}"
    return answers.refuse(answers.REFUSED, told, hint=InspectWith(f"raftchaos task watch {task.id}", "how it ends"))


def wind_down_task(draft: Draft, command: commands.WindDownTask) -> Answer:
    """The planner ends a task."""
    task = draft.tasks.get(command.id)
    if task is None:
        return answers.no_task(command.id)
    if task.status is TaskStatus.REVERTING:
        return answers.ok(task=task.id, existing=True)
    if command.final not in WIND_DOWN_FINALS:
        return answers.refuse(answers.USAGE, f"{answers.quoted(command.final)} is not a final status of a task")
    run_reason = reasons.for_category(command.explanation.category)
    wind_down(draft, task, command.kind, TaskStatus(command.final), command.explanation, run_reason)
    return answers.ok(task=task.id)


def judge_step(draft: Draft, command: commands.JudgeStep) -> Answer:
    """Note what came of the service under a step. If a stage of a search broke it, the runs that are still active are
    reverted, and the task continues."""
    task = draft.tasks.get(command.id)
    if task is None:
        return answers.no_task(command.id)
    steps = task.orchestration.steps
    if task.status is not TaskStatus.RUNNING or command.step >= len(steps):
        return answers.refuse(answers.REFUSED, f"the task {task.id} is {task.status}, or has no such step")
    broke = command.survival is Survival.BROKE and steps[command.step].stage is not None
    runs = draft.runs_of(task.id)
    if steps[command.step].drawn:
        runs = [run for run in runs if run.id.step == command.step and run.survival is None]
        task, command = judged_set(task, runs, command)
        broke = broke or (command.rest and any(run.live for run in runs))  # customers suffer, whatever is to blame
    for run in runs:
        if (run.id.iteration, run.id.step) == (command.iteration, command.step) and command.node in ("", run.id.node):
            over = run.status in (RunStatus.SUCCEEDED, RunStatus.DONE) or run.reason == reasons.REPLACED
            reason = reasons.BROKE if broke and over else run.reason
            draft.runs.put(run.id, replace(run, survival=command.survival, reason=reason))
    judged = replace(
        task.judged,
        unknown=task.judged.unknown or command.doubt,
        probes=_added(task, command.under),
        broke_in=task.judged.broke_in or command.broke_in,
    )
    off_ms = max(
        (run.ended_ms or draft.context.wall_ms for run in runs if run.active_ms), default=draft.context.wall_ms
    )
    resting_ms = max(task.resting_ms, off_ms * command.rest)  # its time to recover does not begin with its judgement
    draft.tasks.put(task.id, replace(task, judged=abridge_judged(judged), resting_ms=resting_ms))
    if broke:
        stop_runs(draft, task.id, command.kind, reasons.BROKE)
    return answers.ok(task=task.id)


def _added(task: Task, under: tuple[Under, ...]) -> tuple[ProbeSeen, ...]:
    """What the probes of a task have seen under faults, with those of one more step."""
    probes = task.judged.probes or tuple(ProbeSeen(probe.name) for probe in task.orchestration.steady_state)
    if len(under) != len(probes):
        return probes
    return tuple(replace(probe, under=probe.under.plus(more)) for probe, more in zip(probes, under, strict=True))


def call_hooks(draft: Draft, command: commands.CallHooks) -> Answer:
    """Let a node call the hooks of a task."""
    task = draft.tasks.get(command.id)
    if task is None:
        return answers.no_task(command.id)
    if task.status is TaskStatus.PAUSED:
        return answers.refuse(answers.REFUSED, f"the task {task.id} is {task.status}")
    if task.hooks_at is not command.at:
        called = replace(
            task, hooks_at=command.at, hooks_ms=draft.context.wall_ms, judged=abridge_judged(command.judged)
        )
        draft.tasks.put(task.id, called)
    return answers.ok(task=task.id)


def hook_called(draft: Draft, command: commands.HookCalled) -> Answer:
    """Note what came of a hook. Only the first answer counts."""
    task = draft.tasks.get(command.id)
    if task is None:
        return answers.no_task(command.id)
    hooks = task.orchestration.hooks
    if command.at is not task.hooks_at or command.hook >= len(hooks) or command.at not in hooks[command.hook].at:
        return answers.refuse(answers.REFUSED, f"the task {task.id} has no such hook that is due")
    if any((one.hook, one.at) == (command.hook, command.at) for one in task.called):
        return answers.ok(task=task.id, existing=True)
    called = Called(command.hook, command.at, command.failure)
    draft.tasks.put(task.id, replace(task, called=(*task.called, called)))
    data = {"hook": hooks[command.hook].asks.name, "at": str(command.at), "reason": ""}
    if command.failure is not None:
        data |= {"reason": describe_failure(command.failure), "code": command.failure.code}
    draft.tell(EventType.HOOK_CALLED, data, task=task.id)
    return answers.ok(task=task.id)


def watch_recovery(draft: Draft, command: commands.WatchRecovery) -> Answer:
    """The faults are reverted: the task waits until the service has recovered, or has had its time."""
    task = draft.tasks.get(command.id)
    if task is None:
        return answers.no_task(command.id)
    progress = Progress(task, draft.runs_of(task.id))
    if task.status not in (TaskStatus.RUNNING, TaskStatus.REVERTING) or not progress.all_ended:
        return answers.refuse(answers.REFUSED, f"the task {task.id} is {task.status} and has not ended")
    if draft.halts:
        return answers.refuse(answers.HALTED, f"the cluster is halted: the task {task.id} ends without being watched")
    ends = (run.ended_ms for run in progress.runs if run.active_ms)  # a step that was skipped gives no more time
    off_ms = max(ends, default=progress.off_ms) or draft.context.wall_ms
    draft.move_task(
        task, command.kind, TaskStatus.RECOVERING, recovering_ms=off_ms, judged=abridge_judged(command.judged)
    )
    return answers.ok(task=task.id)


def finish_task(draft: Draft, command: commands.FinishTask) -> Answer:
    """Every run has ended: the task gets its final status and its verdict, and moves to the history."""
    task = draft.tasks.get(command.id)
    if task is None:
        return answers.no_task(command.id)
    progress = Progress(task, draft.runs_of(task.id))
    if task.status not in _ENDING or not progress.all_ended:
        return answers.refuse(answers.REFUSED, f"the task {task.id} is {task.status} and has not ended")
    status = finish(draft, task, command.kind, abridge_judged(command.judged))
    return answers.ok(task=task.id, status=str(status))


def wind_down(
    draft: Draft, task: Task, cause: str, final: TaskStatus, explanation: Explanation, run_reason: str
) -> None:
    """Skip what is planned, revert what is live, and remember what the task becomes once that is done. What it was to
    become already stays: cancelling an aborted task only ends the watch over its service."""
    if task.final is not None:
        final = task.final
        explanation = task.explanation
    draft.move_task(task, cause, TaskStatus.REVERTING, final=final, explanation=abridge_explanation(explanation))
    stop_runs(draft, task.id, cause, run_reason)


def stop_runs(draft: Draft, task: str, cause: str, reason: str) -> None:
    """Skip what is planned, and revert what is live."""
    for run in draft.runs_of(task):
        if run.status is RunStatus.PLANNED:
            draft.move_run(run, cause, RunStatus.SKIPPED, reason=reason)
        elif run.status in (RunStatus.GRANTED, RunStatus.ACTIVE):
            draft.move_run(run, cause, RunStatus.REVERTING, reason=reason)


def finish(draft: Draft, task: Task, cause: str, judged: Judged = _UNJUDGED) -> TaskStatus:
    """Move a task whose runs have all ended to the history."""
    progress = Progress(task, draft.runs_of(task.id))
    if task.orchestration.one_by_one:  # a cancel or a halt may come before the leader has recorded the last of them
        task = replace(task, searched=replace(task.searched, findings=findings_of(progress)))
        progress = Progress(task, progress.runs)
    end = conclude(progress, judged) if task.orchestration.explore is None else conclude_search(progress, judged)
    hook_failures = [
        EndHookFailed(task.orchestration.hooks[call.hook].asks.name, call.failure)
        for call in task.called
        if call.failure is not None and call.at is HookAt.END
    ]
    end = end._replace(explanation=abridge_explanation(end.explanation.extended(*hook_failures)))
    draft.move_task(task, cause, end.status, explanation=end.explanation)
    # The event of `move_task` lacks the verdict.
    last = draft.events.pop()
    draft.events.append(replace(last, data={**last.data, "verdict": str(end.verdict)}))
    draft.finished.put(task.id, history.summarize(progress, end, judged, draft.context.wall_ms))
    draft.tasks.drop(task.id)
    for run in progress.runs:
        draft.runs.drop(run.id)
    word = str(end.verdict) if end.status is TaskStatus.COMPLETED else str(end.status)
    key = f"{word}/{task.orchestration.mode}"
    draft.completed.put(key, draft.completed.get(key, 0) + 1)
    _forget_oldest(draft)
    return end.status


def _forget_oldest(draft: Draft) -> None:
    while len(draft.finished) > limits.TASKS_FINISHED:
        oldest = next(iter(draft.finished))
        draft.finished.drop(oldest)
        draft.forgotten.put(history.hash_of(oldest), None)
    while len(draft.forgotten) > limits.TASK_IDS_REMEMBERED:
        draft.forgotten.drop(next(iter(draft.forgotten)))


def known_task(state: Draft | ClusterState, task_id: str, wanted: ResolvedOrchestration | None = None) -> Answer | None:
    """The answer about a task that exists or existed; None for an id that was never seen.

    A `wanted` orchestration must be the one of the task."""
    task = state.tasks.get(task_id)
    if task is not None:
        if wanted is not None and task.orchestration.digest != wanted.digest:
            return _other_orchestration(task_id, task.orchestration.name)
        return answers.ok(task=task.id, status=str(task.status), existing=True)
    data = state.finished.get(task_id)
    if data is not None:
        summary = history.load(data)
        if wanted is not None and summary.fingerprint != history.fingerprint(wanted):
            return _other_orchestration(task_id, summary.name)
        return answers.ok(task=task_id, status=str(summary.status), verdict=str(summary.verdict), existing=True)
    if history.hash_of(task_id) in state.forgotten:
        return answers.refuse(
            answers.CONFLICT,
            f"the task {task_id} ended long ago and is no longer in the history",
            hint="to run it again, submit it with another id",
        )
    return None


def _other_orchestration(task_id: str, name: str) -> Answer:
    return answers.refuse(
        answers.CONFLICT,
        f"the id {task_id} already belongs to another orchestration, {answers.quoted(name)}",
        hint="submit it with another id",
    )
