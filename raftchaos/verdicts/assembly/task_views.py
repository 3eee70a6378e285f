"""Conversion of tasks from the replicated state into the views that the API returns.

The state holds an unfinished task in full (`Task`), but only a summary of a finished one (`FinishedTask`). Both types
can be converted to a `TaskRow`, for lists, or to a `TaskView`, which adds the steps and runs. A summary has a size
limit. Its field `omitted_details` lists the details that were dropped to meet the limit. The API calls this field
`omittedFields`.
"""

from collections.abc import Collection, Iterator, Sequence

from msgspec.structs import asdict, replace

from raftchaos.cluster.admission.estimate import completed_fraction, current_step
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.runs import Run
from raftchaos.cluster.state.task_summary import FinishedTask, decode_summary
from raftchaos.cluster.state.tasks import Task
from raftchaos.cluster.state.unconfirmed import UnconfirmedFault
from raftchaos.cluster.state_machine.unconfirmed_faults import unconfirmed_faults
from raftchaos.common.errors import NotFound, UsageError
from raftchaos.common.hints import DidYouMean, InspectWith
from raftchaos.common.runs import RunStatus
from raftchaos.common.schema.errors import closest_match
from raftchaos.experiments.probe_summaries import ResponseTimePercentiles, StoredProbeSummary
from raftchaos.experiments.reasons.explanation import AnyReason
from raftchaos.experiments.reasons.service import ServiceFinding, Suspect
from raftchaos.experiments.resolved import AssertionKind
from raftchaos.experiments.secrets import without_secrets
from raftchaos.proxy.results.coverage import Coverage
from raftchaos.verdicts.assembly.summarizing import NOT_REACHED, full_summary, worst_status
from raftchaos.verdicts.evaluation.verdict import Conclusion
from raftchaos.verdicts.results.redaction import fault_view
from raftchaos.verdicts.results.request_names import first_url
from raftchaos.verdicts.results.tasks import (
    AssertionOutcome,
    BreachPoint,
    DependencyCalls,
    NodeOutcome,
    ObservedService,
    ProbeCountsDuringFaults,
    ProbeOutcome,
    ReasonView,
    ResponseTimes,
    RunView,
    ServiceOutcome,
    StepView,
    TaskRow,
    TaskView,
)
from raftchaos.verdicts.task_records.task_history import TaskWithRuns
from raftchaos.verdicts.wording.explanations import explain_run
from raftchaos.verdicts.wording.obstacle_text import run_reason_text
from raftchaos.verdicts.wording.sentences import describe, describe_explanation
from raftchaos.verdicts.wording.service_sentences import advise_on_finding

PENDING = "pending"
RUNNING = "running"
NOT_STARTED_STATUSES = (NOT_REACHED, str(RunStatus.SKIPPED))
"""The statuses of steps that a finished task never started."""
FAILED_STATUSES = (RunStatus.FAILED, RunStatus.REVERT_FAILED)


def find_task(state: ClusterState, task: str, now_ms: int) -> TaskView:
    """Return the view of a task, with its steps and runs. Raise NotFound for an unknown id."""
    require_task(state, task)
    if task in state.tasks:
        view = _unfinished_view(state.tasks[task], state.runs_of(task), now_ms)
    else:
        view = _summary_view(decode_summary(state.finished_tasks[task]), now_ms)
    return replace(view, unconfirmed_faults=unconfirmed_faults(state, task=task))


def require_task(state: ClusterState, task: str) -> None:
    """Raise NotFound unless the state has a task with this id."""
    if task in state.tasks or task in state.finished_tasks:
        return
    similar_id = closest_match(task, [*state.tasks, *reversed(state.finished_tasks)])
    hint = DidYouMean(task, (similar_id,)) if similar_id else InspectWith("raftchaos task list", "the tasks")
    raise NotFound(f"there is no task {task[:100]!r}", hint=hint)


def finished_task_view(summary: FinishedTask, submission: TaskWithRuns | None, now_ms: int) -> TaskView:
    """Return the view of a finished task.

    Args:
        submission: The complete task with its runs, as a node recorded it, or None if that is unavailable. It supplies
            the details that the summary omits.
    """
    if submission is None:
        return _summary_view(summary, now_ms)
    task = submission.task
    conclusion = Conclusion(summary.status, summary.verdict, summary.explanation)
    progress = Progress(task, list(submission.runs))
    view = _summary_view(full_summary(progress, conclusion, summary.evaluation, summary.ended_ms), now_ms)
    # Take the definition and runs of each step from the complete task, and its status and effects from the summary.
    step_pairs = zip(_unfinished_view(task, submission.runs, now_ms).steps, view.steps, strict=True)
    return replace(
        view,
        description=task.orchestration.description,
        deadline_ms=task.deadline_ms,
        steps=tuple(
            replace(step, status=summarized_step.status, effects=summarized_step.effects)
            for step, summarized_step in step_pairs
        ),
    )


def page_of_tasks(
    state: ClusterState, limit: int, after: str, now_ms: int, search: str = ""
) -> tuple[tuple[TaskRow, ...], str]:
    """Return a page of tasks, and the cursor of the next page ("" if there is none).

    Unfinished tasks come before finished ones, and each group is ordered from newest to oldest.

    Args:
        after: The id of the last task on the previous page, or "" for the first page.
        search: Words that must all occur in a task's id, name, description, status or outcome, in any case.
    """
    task_ids = _ordered_task_ids(state)
    if after:
        if after not in task_ids:
            raise UsageError(
                f"found after={after[:100]!r}, expected the id of a task", hint="omit `after` to get the first page"
            )
        task_ids = task_ids[task_ids.index(after) + 1 :]
    if words := search.casefold().split():
        task_ids = [task_id for task_id in task_ids if _matches(state, task_id, words)]
    page = task_ids[:limit]
    runs_by_task: dict[str, list[Run]] = {task_id: [] for task_id in page}
    for run in state.runs.values():
        if run.id.task in runs_by_task and not run.id.is_redirect:
            runs_by_task[run.id.task].append(run)
    next_cursor = page[-1] if len(task_ids) > limit else ""
    return tuple(_rows(state, runs_by_task, now_ms)), next_cursor


def latest_task_starts(state: ClusterState, names: Collection[str]) -> dict[str, tuple[str, int]]:
    """Return the id and the submission time of the latest kept task of each of these experiments that has one."""
    latest: dict[str, tuple[str, int]] = {}
    for task_id in _ordered_task_ids(state):
        if len(latest) == len(names):
            break
        if task := state.tasks.get(task_id):
            name = task.orchestration.name
            submitted_ms = task.submitted_ms
        else:
            summary = decode_summary(state.finished_tasks[task_id])
            name = summary.name
            submitted_ms = summary.submitted_ms
        if name in names:
            latest.setdefault(name, (task_id, submitted_ms))
    return latest


def _matches(state: ClusterState, task_id: str, words: Sequence[str]) -> bool:
    texts: tuple[str, ...]
    if task := state.tasks.get(task_id):
        texts = (task.orchestration.name, task.orchestration.description, task.status)
    else:
        summary = decode_summary(state.finished_tasks[task_id])
        texts = (summary.name, summary.description, summary.status, summary.verdict, *_outcome_texts(summary))
    text = " ".join((task_id, *texts)).casefold()
    return all(word in text for word in words)


def _outcome_texts(summary: FinishedTask) -> Iterator[str]:
    yield describe_explanation(summary.explanation)
    if summary.evaluation.recovery_failure is not None:
        yield "did not recover"  # The result matrix has these words for it.


def _ordered_task_ids(state: ClusterState) -> list[str]:
    unfinished_tasks = sorted(state.tasks.values(), key=lambda task: (-task.submitted_ms, task.id))
    return [*(task.id for task in unfinished_tasks), *reversed(state.finished_tasks)]


def _rows(state: ClusterState, runs: dict[str, list[Run]], now_ms: int) -> Iterator[TaskRow]:
    faults_by_task: dict[str, list[UnconfirmedFault]] = {}
    for fault in unconfirmed_faults(state):
        faults_by_task.setdefault(fault.task, []).append(fault)
    for task_id, task_runs in runs.items():
        unfinished_task = state.tasks.get(task_id)
        row = (
            _unfinished_row(unfinished_task, task_runs, now_ms)
            if unfinished_task
            else _summary_row(decode_summary(state.finished_tasks[task_id]))
        )
        yield replace(row, unconfirmed_faults=tuple(faults_by_task.get(task_id, ())))


def _unfinished_view(task: Task, runs: Sequence[Run], now_ms: int) -> TaskView:
    """Return the view of an unfinished task, with all its steps and runs."""
    runs_by_step: dict[int, list[Run]] = {}
    for run in runs:
        runs_by_step.setdefault(run.id.step, []).append(run)
    steps = [
        StepView(
            name=step.name,
            scenario=step.scenario,
            faults=tuple(fault_view(fault.type, fault.parameters, fault.one_shot) for fault in step.faults),
            pods=tuple(map(str, step.pods)),
            duration_seconds=step.duration_seconds,
            delay_before_seconds=step.delay_before_seconds,
            continue_on_failure=step.continue_on_failure,
            index=index,
            status=_step_status(runs_by_step.get(index, [])),
            runs=tuple(
                _run_view(run, task.orchestration.namespace)
                for run in sorted(runs_by_step.get(index, []), key=lambda run: run.id)
            ),
            when="" if step.when is None else str(step.when),
        )
        for index, step in enumerate(without_secrets(task.orchestration).steps)
    ]
    return TaskView(
        **asdict(_unfinished_row(task, runs, now_ms)),
        steps=tuple(steps),
        now_ms=now_ms,
    )


def _step_status(runs: Sequence[Run]) -> str:
    """Return `pending`, `running`, or the worst status among a step's runs once they have all ended."""
    if not runs:
        return PENDING
    return RUNNING if any(not run.ended for run in runs) else worst_status(list(runs))


def _summary_view(task: FinishedTask, now_ms: int) -> TaskView:
    """Return the view of a finished task from its summary. Fields that the summary omits are empty or 0."""
    steps = [
        StepView(
            name=step.name,
            scenario="",
            faults=tuple(
                fault_view(fault, parameters)
                for fault, parameters in zip(step.faults, step.parameters or [{} for _ in step.faults], strict=True)
            ),
            duration_seconds=step.duration_seconds,
            delay_before_seconds=0.0,
            continue_on_failure=False,
            pods=step.pods,
            index=step.index,
            status=step.status,
            runs=tuple(
                _run_view(task.expand_run(run), task.namespace) for run in task.runs if run.id.step == step.index
            ),
            effects=step.effects,
        )
        for step in task.steps
    ]
    return TaskView(**asdict(_summary_row(task)), steps=tuple(steps), now_ms=now_ms)


def _summary_row(task: FinishedTask) -> TaskRow:
    """Return the row of a finished task."""
    started_step_numbers = [step.index + 1 for step in task.steps if step.status not in NOT_STARTED_STATUSES]
    started_step_numbers += [run.id.step + 1 for run in task.runs if run.granted_ms]
    steps_omitted = "steps" in task.omitted_details  # If steps were omitted, their number is unknown.
    return TaskRow(
        id=task.id,
        name=task.name,
        description=task.description,
        coordination_mode=task.mode,
        status=task.status,
        final_status=task.status,
        verdict=task.verdict,
        reason=describe_explanation(task.explanation),
        reason_category=task.explanation.category,
        reasons=tuple(map(reason_view, task.explanation.reasons)),
        targets=tuple(task.nodes),
        pods=tuple(dict.fromkeys(pod for step in task.steps for pod in step.pods)),
        max_nodes=task.max_nodes,
        disabled_safeguards=task.disabled_safeguards,
        submitted_ms=task.submitted_ms,
        started_ms=task.started_ms,
        recovery_started_ms=task.recovery_started_ms,
        ended_ms=task.ended_ms,
        deadline_ms=0,
        step_count=0 if steps_omitted else len(task.steps),
        current_step=0 if steps_omitted else max(started_step_numbers, default=0),
        progress=1.0,
        failed_steps=tuple(step.name for step in task.steps if step.status in FAILED_STATUSES),
        nodes={
            name: NodeOutcome(node.outcome, node.reason, node.runs, node.affected_count, node.effects)
            for name, node in task.nodes.items()
        },
        outcomes=task.outcomes,
        nodes_omitted=task.nodes_omitted,
        service=_service_outcome(task.evaluation),
        omitted_fields=task.omitted_details,
        url=task.url,
        approved_by=task.approved_by,
        breach=_breach_point(task.evaluation),
    )


def reason_view(reason: AnyReason) -> ReasonView:
    """Return the API view of a reason for a task's outcome: the reason's code, text and structured data."""
    return ReasonView(reason.code, describe(reason, plain=True), reason.facts(), reason.probe_names())


def _service_outcome(evaluation: Evaluation) -> ServiceOutcome:
    """Return what the task observed about the service under test."""
    finding = evaluation.service_finding
    return ServiceOutcome(
        client_summary=describe(evaluation.client_summary),
        time_to_recovery_ms=evaluation.time_to_recovery_ms,
        recovery_failure=describe(evaluation.recovery_failure),
        inconclusive_reason=describe(evaluation.inconclusive_reason),
        probes=tuple(map(_probe_outcome, evaluation.probes)),
        assertions=tuple(
            AssertionOutcome(
                result.name, result.passed, describe(result.reason), result.kind, reason_view(result.reason)
            )
            for result in evaluation.assertions
        ),
        fault_summary=describe(evaluation.fault_summary),
        dependency_calls=tuple(DependencyCalls(**asdict(calls)) for calls in evaluation.dependency_calls),
        observed=None if finding is None else _observed_service(finding, evaluation),
    )


def _observed_service(finding: ServiceFinding, evaluation: Evaluation) -> ObservedService:
    requests = evaluation.service_requests
    has_audit = any(result.kind == AssertionKind.AUDIT for result in evaluation.assertions)
    return ObservedService(
        probe=finding.probe,
        result=finding.result,
        cause=finding.cause,
        is_failure=finding.is_failure,
        text=describe(finding),
        advice=advise_on_finding(finding, evaluation.service_suspect, has_audit=has_audit),
        requests=requests if requests.total else None,
        restarts=finding.restarts,
        has_unchecked_work=finding.has_unchecked_work,
        is_link_idle=evaluation.service_suspect is Suspect.IDLE_LINK,
    )


def _probe_outcome(summary: StoredProbeSummary) -> ProbeOutcome:
    """Return the API view of a probe's results."""
    counts = summary.counts_during_faults
    return ProbeOutcome(
        name=summary.name,
        total=summary.total,
        failed=summary.failed,
        not_run=summary.not_run,
        last_value=summary.latest_value,
        during_faults=ProbeCountsDuringFaults(counts.total, counts.failed, counts.outage_ms),
        latency_before=_response_times(summary.latency_before),
        latency_during=_response_times(summary.latency_during),
        latency_after=_response_times(summary.latency_after),
        max_latency_ms=summary.latency_limit_ms,
    )


def _response_times(percentiles: ResponseTimePercentiles | None) -> ResponseTimes | None:
    return None if percentiles is None else ResponseTimes(percentiles.p50, percentiles.p95, percentiles.p99)


def _breach_point(evaluation: Evaluation) -> BreachPoint | None:
    """Return the point of the experiment at which the service broke, if that is known."""
    breach = evaluation.breach
    return None if breach is None else BreachPoint(breach.step, breach.at_ms, breach.after_ms)


def _unfinished_row(task: Task, runs: Sequence[Run], now_ms: int) -> TaskRow:
    """Return the row of an unfinished task."""
    counted_runs = Progress(task, runs).counted_runs
    failed_step_indexes = {run.id.step for run in counted_runs if run.status in FAILED_STATUSES}
    return TaskRow(
        id=task.id,
        name=task.orchestration.name,
        description=task.orchestration.description,
        coordination_mode=task.orchestration.mode,
        status=task.status,
        final_status=task.final_status,
        verdict=None,
        reason=describe_explanation(task.explanation),
        reason_category=task.explanation.category,
        reasons=tuple(map(reason_view, task.explanation.reasons)),
        targets=task.targets,
        pods=tuple(dict.fromkeys(str(pod) for step in task.orchestration.steps for pod in step.pods)),
        max_nodes=task.max_nodes,
        disabled_safeguards=tuple(task.orchestration.disabled_safeguards),
        submitted_ms=task.submitted_ms,
        started_ms=task.started_ms,
        recovery_started_ms=task.recovering_since_ms,
        ended_ms=0,
        deadline_ms=task.deadline_ms,
        step_count=len(task.orchestration.steps),
        current_step=current_step(task, runs),
        url=first_url(without_secrets(task.orchestration)),
        redirect_phase=None if task.redirect is None else task.redirect.phase,
        progress=round(completed_fraction(task, runs, now_ms), 4),
        failed_steps=tuple(task.orchestration.steps[step].name for step in sorted(failed_step_indexes)),
        approved_by=task.approved_by,
        breach=_breach_point(task.evaluation),
    )


def _run_view(run: Run, namespace: str) -> RunView:
    """Return the view of a run of a task in this namespace."""
    view = RunView(
        id=str(run.id),
        iteration=run.id.iteration,
        node=run.node,
        attempt=run.id.attempt,
        status=run.status,
        targets=run.targets,
        planned_ms=run.planned_ms,
        granted_ms=run.granted_ms,
        active_ms=run.active_ms,
        ended_ms=run.ended_ms,
        duration_seconds=run.duration_seconds,
        reason=run_reason_text(run, namespace=namespace),
        effects=run.effects,
        coverage=tuple(map(Coverage.from_effect, run.effects)),
        target_lost_ms=run.faults_ended_ms if run.target_loss else 0,
        target_loss_cause=run.target_loss.cause if run.target_loss else "",
    )
    return replace(view, message=explain_run(view))
