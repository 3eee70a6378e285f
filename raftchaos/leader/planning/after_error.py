"""Ends a task whose evaluation or planning has raised an exception, which is a bug in raftchaos.

The same exception would probably stop every later leader too, so the task must end without the code that raised it.
The task is first wound down. That reverts its faults, and puts into the log that it can no longer pass, even if a later
round of planning succeeds.
"""

from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.tasks import Task
from raftchaos.cluster.state_machine.commands import Command, WindDownTask
from raftchaos.common.records.record import pack, unpack
from raftchaos.common.runs import RunStatus
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.reasons.execution import EvaluationFailed
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.resolved import HookAt
from raftchaos.experiments.statuses import ReasonCategory, TaskStatus
from raftchaos.leader.planning.ending import plan_ending
from raftchaos.leader.planning.planning_round import PlanningRound
from raftchaos.verdicts.evaluation.evaluator import Evaluator
from raftchaos.verdicts.evaluation.redirects import first_failed_redirect
from raftchaos.verdicts.evaluation.verdict import Conclusion, aborted_for_steady_state, not_reverted


def plan_after_error(round_: PlanningRound, progress: Progress) -> list[Command]:
    """Return the next command for a task that cannot be evaluated, or an empty list while its faults are reverted."""
    task = progress.task
    if task.status is not TaskStatus.REVERTING:
        explanation = Explanation.of(ReasonCategory.UNKNOWN, EvaluationFailed())
        return [WindDownTask(round_.state.term, task.id, str(TaskStatus.FAILED), explanation)]
    if not progress.all_ended:
        return []
    return plan_ending(round_, progress, _available_evaluation(round_.evaluator, task), _conclude_after_error)


def _available_evaluation(evaluator: Evaluator, task: Task) -> Evaluation:
    """Return the evaluator's result if it still has a valid one, and otherwise what the log holds."""
    is_final = task.hook_phase is HookAt.END or (task.redirect is not None and task.redirect.ending_since_ms)
    if is_final or evaluator.has_lost_samples(task):
        return task.evaluation
    try:
        return unpack(pack(evaluator.evaluate(task)), Evaluation)
    except Exception:  # noqa: BLE001 - the task has already had an error, which was reported
        return task.evaluation


def _conclude_after_error(progress: Progress, evaluation: Evaluation) -> Conclusion:
    """Return *failed* if a failure has been established, and otherwise *inconclusive*. All reasons are kept."""
    task = progress.task
    unreverted = next((not_reverted(run) for run in progress.all_runs if run.status is RunStatus.REVERT_FAILED), None)
    status = TaskStatus.REVERT_FAILED if unreverted else task.final_status or TaskStatus.FAILED
    service_broke = aborted_for_steady_state(task) or evaluation.recovery_failure is not None
    other_cause = evaluation.alternative_cause or first_failed_redirect(progress.redirects)
    has_failed = unreverted is not None or (service_broke and other_cause is None)
    earlier_reasons = task.explanation.reasons
    reasons = (unreverted, evaluation.recovery_failure, other_cause, EvaluationFailed())
    explanation = task.explanation.extended(*(reason for reason in reasons if reason not in earlier_reasons))
    return Conclusion(status, Verdict.FAILED if has_failed else Verdict.INCONCLUSIVE, explanation)
