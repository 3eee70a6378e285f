"""Evaluates the `when` condition of a step.

A condition is evaluated once, when the step is planned. Later leaders read the result from the step's *runs* (its
executions on the nodes). Several steps can share a condition: `when.step_index` is the index of the step that evaluates
the condition, and `when.expected_value` is the result that the present step requires.
"""

from __future__ import annotations

from raftchaos.core.evaluation.evaluator import Evaluator
from raftchaos.core.evaluation.verdict import effect_count
from raftchaos.core.fsm.progress import Progress
from raftchaos.core.planning.estimate import step_status
from raftchaos.model.spec import conditions
from raftchaos.model.spec.conditions import EarlierStep
from raftchaos.model.state.evaluation import StoredProbeSummary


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
    probes = {probe.name: StoredProbeSummary(probe.name) for probe in orchestration.steady_state}
    probes |= {probe.name: probe for probe in evaluator.evaluate(progress.task).probes}
    return conditions.evaluate_condition(when.expression, orchestration.variables, earlier_steps, probes.values())


def _step_result(progress: Progress, index: int) -> EarlierStep:
    """Return the facts about an earlier step that a condition can use: its status and how much its faults affected."""
    step = progress.task.orchestration.steps[index]
    runs = [run for run in progress.runs if (run.id.iteration, run.id.step) == (progress.iteration, index)]
    slot_states = [progress.state(index, slot) for slot_step, slot in progress.started_slots if slot_step == index]
    total_effect_count = sum(effect_count(runs, fault_index) for fault_index in range(len(step.faults)))
    return EarlierStep(step.name, str(step_status(slot_states, len(slot_states))), total_effect_count)
