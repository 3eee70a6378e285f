"""Computes the verdict that a release before 0.4.0 gave a task. Its log holds the evidence, but not the verdict."""

from raftchaos.cluster.state.evaluation import Evaluation
from raftchaos.cluster.state.progress import Progress
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.reasons.execution import FaultAffectedNothing
from raftchaos.experiments.reasons.explanation import Explanation
from raftchaos.experiments.statuses import ReasonCategory
from raftchaos.verdicts.evaluation import verdict
from raftchaos.verdicts.evaluation.verdict import Conclusion


def conclude_as_0_2_0(progress: Progress, evaluation: Evaluation) -> Conclusion:
    """Return the conclusion of a task that 0.2.0 or an earlier release has accepted.

    Each fault then needed an effect of its own, even one that found no connection because another had refused them all.
    """
    conclusion = verdict.conclude(progress, evaluation)
    if conclusion.verdict not in (Verdict.PASSED, Verdict.OBSERVED):
        return conclusion
    for index, step in enumerate(progress.task.orchestration.steps):
        runs = [run for run in progress.runs if run.id.step == index and run.effects]
        for fault_index, fault in enumerate(step.faults):
            if runs and len(step.faults) > 1 and verdict.effect_count(runs, fault_index) <= 0:
                reason = FaultAffectedNothing(fault.type, step.name, "")
                return Conclusion(
                    conclusion.status, Verdict.INCONCLUSIVE, Explanation.of(ReasonCategory.NO_EVIDENCE, reason)
                )
    return conclusion
