"""Decides when a task's redirects begin and end.

A redirect is a run of its own, so leases, halts and the blast radius apply to it. A switch closes connections. The
order is therefore:

1. The service is seen to be healthy, so that it can be blamed for not recovering.
2. The redirects begin, and the service recovers from that.
3. The baseline, the steps and the recovery take place as in any task, and their evaluation is stored.
4. The redirects end, and the service recovers from that, so that the next task does not see its errors.
"""

from typing import Final

from msgspec.structs import replace

from raftchaos.cluster.state import run_reasons
from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.redirects import RedirectState
from raftchaos.cluster.state.runs import ANY_NODE, Run
from raftchaos.cluster.state_machine.commands import (
    Command,
    PlanRedirects,
    PlanRuns,
    RecordSwitch,
    SkipRun,
    WindDownTask,
)
from raftchaos.common.runs import RunId, RunStatus
from raftchaos.experiments.reasons.execution import HaltRequested
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.reasons.service import ServiceFinding
from raftchaos.experiments.statuses import ReasonCategory, TaskStatus
from raftchaos.faults.results.early_end_reasons import TARGET_REPLACED
from raftchaos.faults.spec.redirect_steps import uses_redirect
from raftchaos.leader.planning.ending import plan_ending
from raftchaos.leader.planning.planning_round import PlanningRound
from raftchaos.verdicts.evaluation.recovery import CONFIRMATION_SECONDS
from raftchaos.verdicts.evaluation.redirects import (
    current_switch,
    explain_switch,
    first_failed_redirect,
    redirect_failure,
)
from raftchaos.verdicts.evaluation.service.findings import with_later_exits
from raftchaos.verdicts.evaluation.service.series import worst_finding
from raftchaos.verdicts.wording.obstacle_text import run_reason_text

GRANT_TIMEOUT_SECONDS: Final = 60.0
"""How long a task holds one redirect while it waits for another. Two tasks could otherwise wait for each other."""
_REPLACEMENT_REPORT_SECONDS: Final = 3.0
"""The time by which a node may report the replacement of a client later for its redirect than for its fault."""


def gate_on_start(round_: PlanningRound, progress: Progress, commands: list[Command]) -> list[Command]:
    """Return a task's planned commands, unless they plan runs whose redirects have to begin first."""
    task = progress.task
    if not task.orchestration.redirects:
        return commands
    due_runs = [RunId.parse(run) for command in commands if isinstance(command, PlanRuns) for run, _ in command.runs]
    if not due_runs:
        return commands

    def is_needed(redirect: RunId) -> bool:
        step_of = task.orchestration.step_of
        return any(
            run.node in (redirect.node, ANY_NODE) and uses_redirect(step_of(run), step_of(redirect)) for run in due_runs
        )

    if _late_redirects(progress):
        return []  # `supervise` decides whether they get a second attempt.
    missing = [str(run_id) for run_id in progress.missing_redirects if task.redirect is None or is_needed(run_id)]
    if missing:
        return [PlanRedirects(round_.state.term, task.id, missing)]
    needed_runs = [run for run in progress.redirects if not run.ended and is_needed(run.id)]
    return commands if all(_is_ready(round_, progress, run) for run in needed_runs) else []


def _is_ready(round_: PlanningRound, progress: Progress, redirect: Run) -> bool:
    """Return whether a fault may use a redirect now."""
    task = progress.task
    if redirect.status is not RunStatus.ACTIVE:
        return False
    has_fault_moved = any(
        run.node == redirect.node and run.reason == TARGET_REPLACED and run.ended_ms > redirect.active_ms
        for run in progress.runs
    )
    may_move_too = redirect.target_loss is not None or has_fault_moved
    if may_move_too and round_.now_ms - progress.last_ended_ms < 1000 * _REPLACEMENT_REPORT_SECONDS:
        return False
    if redirect.active_ms <= task.baseline_since_ms or not task.orchestration.steady_state:
        return True
    # The connections of a replacement were closed just now, and the errors from that must not count for the fault.
    return round_.now_ms - redirect.active_ms >= 1000 * CONFIRMATION_SECONDS


def supervise(round_: PlanningRound, progress: Progress, state: RedirectState) -> list[Command] | None:
    """Return the commands that the redirects of a running task call for, or None if its steps may proceed."""
    task = progress.task
    term = round_.state.term
    late_runs = _late_redirects(progress)
    if failure := first_failed_redirect([run for run in progress.redirects if run not in late_runs.values()]):
        return [
            WindDownTask(term, task.id, str(TaskStatus.FAILED), Explanation.of(ReasonCategory.STEP_FAILED, failure))
        ]
    if any(run.reason == run_reasons.HALTED for run in progress.redirects):  # The halt has not reached the log.
        return [WindDownTask(term, task.id, str(TaskStatus.FAILED), Explanation.of(None, HaltRequested()))]
    if problem := explain_switch(task, state.start, at_end=False):
        return [WindDownTask(term, task.id, str(TaskStatus.ABORTED), problem)]
    holding_since_ms = min((run.granted_ms for run in progress.redirects if run.live), default=round_.now_ms)
    for run in progress.redirects:
        waited_ms = round_.now_ms - max(holding_since_ms, run.planned_ms)
        if run.status is RunStatus.PLANNED and waited_ms > 1000 * GRANT_TIMEOUT_SECONDS:
            reason = run_reason_text(run, namespace=task.orchestration.namespace)
            return [SkipRun(term, str(run.id), reason or run_reasons.NOT_REQUESTED)]
    if late_runs:
        # Faults that are active on other nodes must still be judged while this waits.
        return _plan_second_attempts(round_, progress, late_runs) or ([] if state.is_starting else None)
    return _plan_switch_outcome(round_, progress, at_end=False) if state.is_starting else None


def _late_redirects(progress: Progress) -> dict[RunId, Run]:
    """Return the late runs that wait for their second attempt, by the ID of that attempt."""
    last_runs = {run_id: progress.last_redirect(run_id.step, run_id.node) for run_id in progress.missing_redirects}
    return {run_id: run for run_id, run in last_runs.items() if run and run.reason == run_reasons.FIRST_ATTEMPT_LATE}


def _plan_second_attempts(round_: PlanningRound, progress: Progress, late_runs: dict[RunId, Run]) -> list[Command]:
    """Repeat the late redirects, or end the task if the service has suffered. The list is empty until that is known."""
    task = progress.task
    runs = list(late_runs.values())
    outcome = round_.evaluator.late_attempt_outcome(task, runs)
    if outcome is None:
        return []
    if outcome.harm is None:
        return [PlanRedirects(round_.state.term, task.id, list(map(str, late_runs)))]
    explanation = Explanation.of(ReasonCategory.STEP_FAILED, redirect_failure(runs[0]), outcome.harm)
    return [WindDownTask(round_.state.term, task.id, str(TaskStatus.FAILED), explanation)]


def plan_end(round_: PlanningRound, progress: Progress, state: RedirectState) -> list[Command]:
    """Return the next commands for a task whose redirects are ending, or an empty list while it waits."""
    task = progress.task
    if not all(run.ended for run in progress.redirects):
        return []
    has_verdict = not task.awaits_verdict or round_.state.halted or task.evaluation.recovery_failure
    if state.end is None and not has_verdict:
        return _plan_switch_outcome(round_, progress, at_end=True)
    evaluation = task.evaluation
    if state.end is not None and isinstance(state.end.evidence, ServiceFinding) and not state.broke_at_start:
        # The evaluation was stored before the end of the redirects, from which the service has not recovered.
        damage = round_.evaluator.evaluate(task).damage or evaluation.damage
        findings = [finding for finding in (evaluation.service_finding, state.end.evidence) if finding is not None]
        evaluation = _with_finding(replace(evaluation, damage=damage), worst_finding(findings))
    elif state.end is not None and evaluation.service_finding is not None:
        latest = round_.evaluator.evaluate(task).service_finding
        evaluation = _with_finding(evaluation, with_later_exits(evaluation.service_finding, latest))
    return plan_ending(round_, progress, evaluation)


def _with_finding(evaluation: Evaluation, finding: ServiceFinding) -> Evaluation:
    """Replace the finding of an evaluation. Its suspect stays only with the cause that it explains."""
    has_same_cause = evaluation.service_finding is not None and evaluation.service_finding.cause is finding.cause
    suspect = evaluation.service_suspect if has_same_cause else None
    return replace(evaluation, service_finding=finding, service_suspect=suspect)


def _plan_switch_outcome(round_: PlanningRound, progress: Progress, *, at_end: bool) -> list[Command]:
    task = progress.task
    switch = current_switch(task, progress.redirects)
    outcome = None if switch is None else round_.evaluator.switch_outcome(task, switch)
    return [] if outcome is None else [RecordSwitch(round_.state.term, task.id, at_end, outcome)]
