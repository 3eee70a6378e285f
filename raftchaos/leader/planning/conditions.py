"""Evaluates the `when` condition of a step in an experiment.

The leader evaluates a condition once, when it plans the step. The result is recorded in the step's runs, where later
leaders can read it.

Several steps can share a condition. `when.step_index` is the index of the step at which the condition is evaluated.
Each of the steps runs only if the result equals its own `when.expected_value`, which is False for an `else` step.
"""

from raftchaos.cluster.admission.estimate import step_status
from raftchaos.cluster.state.progress import Progress
from raftchaos.experiments.probe_summaries import StoredProbeSummary
from raftchaos.experiments.spec import conditions
from raftchaos.experiments.spec.conditions import EarlierStep
from raftchaos.verdicts.evaluation.evaluator import Evaluator
from raftchaos.verdicts.evaluation.verdict import effect_count


def evaluate_condition(progress: Progress, step: int, evaluator: Evaluator) -> bool | None:
    """Return whether a step should run, or None if that cannot be decided yet.

    Raises:
        ExpressionError: If the condition can never be evaluated.
    """
    orchestration = progress.task.orchestration
    when = orchestration.steps[step].when
    if when is None:
        return True
    earlier_result = progress.condition_held(when.step_index)
    if earlier_result is not None:
        return earlier_result is when.expected_value
    if when.step_index != step or not evaluator.has_samples_until(progress.last_ended_ms):
        return None
    earlier_steps = [_step_result(progress, index) for index in range(step)]
    # Start with an empty summary for each of the experiment's health probes, in case some have no results yet.
    probes = {probe.name: StoredProbeSummary(probe.name) for probe in orchestration.steady_state}
    probes |= {probe.name: probe for probe in evaluator.evaluate(progress.task).probes}
    return conditions.evaluate_condition(when.expression, orchestration.variables, earlier_steps, probes.values())


def _step_result(progress: Progress, index: int) -> EarlierStep:
    """Return the facts that a condition can use about an earlier step.

    These are the step's name, its status, and the number of requests, processes or resources that its faults affected.
    """
    step = progress.task.orchestration.steps[index]
    runs = [run for run in progress.counted_runs if (run.id.iteration, run.id.step) == (progress.iteration, index)]
    # A slot is the work that one node does for a step.
    slot_states = [progress.state(index, slot) for slot_step, slot in progress.started_slots if slot_step == index]
    total_effect_count = sum(effect_count(runs, fault_index) for fault_index in range(len(step.faults)))
    return EarlierStep(step.name, str(step_status(slot_states, len(slot_states))), total_effect_count)
