"""Ends a task whose service has been evaluated: ends its redirects, calls its end hooks, and proposes its verdict.

The leader computes the verdict and the summary from the replicated state, and the state machine only stores them.
`FinishTask` names the revision of the task that the leader saw. If a cancellation or a late report of a node comes
first, the command is refused, and the next round of planning computes the verdict again. So does a new leader.

The *revision* is the index of the last entry that changed the task or its runs. A hash of the task would not do, since
it would depend on the task's encoding, which changes between releases.
"""

from collections.abc import Callable

from msgspec.structs import replace

from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.progress import Progress
from raftchaos.cluster.state.task_summary import FinishedTask
from raftchaos.cluster.state_machine.commands import Command, EndRedirects, FinishTask
from raftchaos.cluster.state_machine.truncation import abridge_evaluation, abridge_explanation
from raftchaos.common.records.record import MAX_INT64
from raftchaos.experiments.reasons.execution import EndHookFailed
from raftchaos.experiments.resolved import HookAt
from raftchaos.leader.planning.hooks import plan_end_hooks
from raftchaos.leader.planning.planning_round import PlanningRound
from raftchaos.leader.planning.service_health import service_health
from raftchaos.verdicts.assembly.summarizing import fit_summary, full_summary
from raftchaos.verdicts.evaluation import verdict

Conclude = Callable[[Progress, Evaluation], verdict.Conclusion]


def plan_ending(
    round_: PlanningRound, progress: Progress, evaluation: Evaluation, conclude: Conclude = verdict.conclude
) -> list[Command]:
    """Return the next command for a task whose steps are over, or an empty list while the task waits."""
    task = progress.task
    term = round_.state.term
    if task.redirect is not None and not task.redirect.ending_since_ms:
        return [EndRedirects(term, task.id, evaluation)]
    if not all(run.ended for run in progress.redirects):
        return []
    if (hook_commands := plan_end_hooks(round_, task, evaluation)) is not None:
        return hook_commands
    # The state machine sets the time of the end. The largest number leaves space for it.
    summary = summarize(progress, evaluation, MAX_INT64, conclude)
    health = service_health(progress, summary, evaluation.damage)
    return [FinishTask(term, task.id, round_.state.revision_of(task.id), summary, evaluation.damage, health)]


def summarize(
    progress: Progress, evaluation: Evaluation, ended_ms: int, conclude: Conclude = verdict.conclude
) -> FinishedTask:
    """Return the summary of a task whose runs have all ended, with its verdict, and within the limits on its size."""
    task = progress.task
    evaluation = abridge_evaluation(replace(evaluation, damage=()))
    conclusion = conclude(progress, evaluation)
    hook_failures = [
        EndHookFailed(task.orchestration.hooks[call.hook_index].action.name, call.failure)
        for call in task.hook_calls
        if call.failure is not None and call.phase is HookAt.END
    ]
    conclusion = conclusion._replace(explanation=abridge_explanation(conclusion.explanation.extended(*hook_failures)))
    return fit_summary(full_summary(progress, conclusion, evaluation, ended_ms))
