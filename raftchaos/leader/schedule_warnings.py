"""Decides whether a warning that concerns its experiment keeps a due schedule from starting a task.

Nobody watches a scheduled experiment start, so it must not add a fault to a service that is already in trouble.
The leader judges by the reports of the nodes, and only the outcome enters the log.

Only the experiment's targets and the objectives of its steady state count. One stale objective would otherwise stop
every schedule.
"""

from collections.abc import Collection, Sequence
from typing import Final, Protocol

from raftchaos.analytics.results.views import (
    InsightStatus,
    InsightWarning,
    ObjectiveSummary,
    UncheckedCause,
    UncheckedNode,
)
from raftchaos.cluster.state.execution import ExecutionState
from raftchaos.cluster.state.targeting import select_nodes
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.schedules import Schedule

MAX_WAIT_SECONDS: Final = 90.0
"""An obstacle that may be temporary is waited for this long. A warning ends within a minute of its cause."""
_MAX_WARNING_AGE_SECONDS: Final = 60.0  # An analyst renews a breach every ten seconds, and it is reported every 30.

Obstacle = InsightWarning | UncheckedNode | ObjectiveSummary


class ClusterWarnings(Protocol):
    """The warnings that the nodes have reported."""

    @property
    def warnings(self) -> Sequence[InsightWarning]:
        """The warnings of all nodes, most urgent first."""

    @property
    def unchecked_nodes(self) -> Sequence[UncheckedNode]:
        """The nodes whose warnings are unknown."""

    @property
    def unchecked_objectives(self) -> Sequence[ObjectiveSummary]:
        """The objectives that could be beyond their limit without a warning."""


def obstacle_for(answers: ClusterWarnings, state: ExecutionState, experiment: ResolvedOrchestration) -> Obstacle | None:
    """Return `find_obstacle` for the targets and the objectives of an experiment."""
    objectives = {probe.objective for probe in experiment.steady_state if probe.objective is not None}
    return find_obstacle(answers, select_nodes(state.nodes, experiment).names, objectives)


def find_obstacle(answers: ClusterWarnings, targets: Collection[str], objectives: Collection[str]) -> Obstacle | None:
    """Return the worst breach that concerns an experiment, or else a target or objective whose state is unknown.

    A node that has been declared failed is no obstacle, since it gets no fault.

    Args:
        targets: The nodes that the experiment targets.
        objectives: The objectives that its steady state names. It does not matter which node analyzes an objective.
    """
    for warning in answers.warnings:
        is_relevant = warning.node in targets if warning.objective is None else warning.objective in objectives
        if is_relevant and warning.status is InsightStatus.BREACHED:
            return warning
    unknown = (node for node in answers.unchecked_nodes if node.cause is not UncheckedCause.FAILED)
    unknown_target = next((node for node in unknown if node.node in targets), None)
    unknown_objectives = (summary for summary in answers.unchecked_objectives if summary.name in objectives)
    return unknown_target or next(unknown_objectives, None)


def should_wait(obstacle: Obstacle, schedule: Schedule, state: ExecutionState, now_ms: int) -> bool:
    """Return whether to wait for further reports before the firing is skipped.

    That is worthwhile if a state is unknown, if a warning is out of date, or if the schedule's previous task has
    only just ended. A node leaves out its own faults, but not those at other nodes, whose effects it may warn about.
    """
    waited_seconds = (now_ms - schedule.next_due_ms) / 1000
    if waited_seconds >= min(MAX_WAIT_SECONDS, schedule.starting_deadline_seconds / 2):
        return False
    if not isinstance(obstacle, InsightWarning) or obstacle.age_seconds > _MAX_WARNING_AGE_SECONDS:
        return True
    previous_task = next((firing.task for firing in reversed(schedule.firings) if firing.task), None)
    if previous_task is None or previous_task not in state.finished_tasks:
        return False
    return now_ms - decode_summary(state.finished_tasks[previous_task]).ended_ms < 1000 * MAX_WAIT_SECONDS


def describe_obstacle(obstacle: Obstacle) -> str:
    """Return the reason that is recorded for a skipped firing."""
    remedy = "To run regardless, set schedule.runDespiteWarnings."
    if isinstance(obstacle, ObjectiveSummary):
        problem = obstacle.problem or "some of its series are stale or could not be assessed"
        evidence = f' Its last warning was: "{obstacle.last_warning}"' if obstacle.last_warning else ""
        return f"the state of the objective {obstacle.name} is unknown: {problem}.{evidence} {remedy}"
    if isinstance(obstacle, UncheckedNode):
        cause = (
            "its analyst is restarting or stuck"
            if obstacle.cause is UncheckedCause.ANALYST_DOWN
            else "it does not respond"
        )
        return f"the warnings of {obstacle.node} are unknown, because {cause}. {remedy}"
    age = f" from {obstacle.age_seconds:.0f} s ago" if obstacle.age_seconds > _MAX_WARNING_AGE_SECONDS else ""
    return f'{obstacle.node} has a warning{age}: "{obstacle.summary}" {remedy}'
