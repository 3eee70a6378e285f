"""Decides whether a warning that concerns its experiment keeps a due schedule from starting a task.

Nobody watches a scheduled experiment start, so it must not add a fault to a service that is already in trouble.
The leader judges by the reports of the nodes, and only the outcome enters the log.

A warning blocks only an experiment that could make it worse. One full disk or one stale objective would otherwise stop
every schedule. A state that is unknown blocks whatever a warning in its place could block.

- A host's memory, disks and CPU get worse only under a fault on that host that can take them.
- Any fault on a node can harm the traffic through that node's proxies.
- An objective counts if the steady state names it. Otherwise its labels must name a service, a pod or a host that gets
  a fault, and the first rule applies if it measures a resource.
"""

import contextlib
from collections.abc import Iterator, Sequence
from typing import Final, Protocol

from raftchaos.analytics.objectives.exposure import exposure_of
from raftchaos.analytics.results.metric_descriptor import Resource
from raftchaos.analytics.results.recorded_metrics import describe
from raftchaos.analytics.results.views import (
    InsightStatus,
    InsightWarning,
    ObjectiveSummary,
    UncheckedCause,
    UncheckedNode,
)
from raftchaos.cluster.state.cluster_state import ClusterState
from raftchaos.cluster.state.targeting import select_nodes
from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.common.schema.fault_type import ALL_STORAGE
from raftchaos.experiments.resolved import ResolvedOrchestration
from raftchaos.experiments.schedules import Schedule
from raftchaos.faults.spec.registry import traits_of
from raftchaos.node.objectives.cluster_faults import hosts_of
from raftchaos.probes.metrics.promql import PromQlError, find_matchers, find_selectors

MAX_WAIT_SECONDS: Final = 90.0
"""An obstacle that may be temporary is waited for this long. A warning ends within a minute of its cause."""
_MAX_WARNING_AGE_SECONDS: Final = 60.0  # An analyst renews a breach every ten seconds, and it is reported every 30.
_SERVICE_LABELS: Final = frozenset(
    {"service", "service_name", "app", "job", "proxy", "workload", "deployment", "statefulset", "daemonset", "pod"}
)
"""The labels by which exporters and scrape configurations name the service or the pod that a series describes."""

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


def obstacle_for(answers: ClusterWarnings, state: ClusterState, experiment: ResolvedOrchestration) -> Obstacle | None:
    """Return the worst breach that an experiment could make worse, or else an unknown state that may hide one.

    A node that has been declared failed is no obstacle, since it gets no fault.
    """
    reach = _Reach(state, experiment)
    for warning in answers.warnings:
        if warning.status is InsightStatus.BREACHED and reach.can_worsen(warning):
            return warning
    for unchecked in answers.unchecked_nodes:
        if unchecked.cause is not UncheckedCause.FAILED and reach.can_worsen_node(unchecked.node):
            return unchecked
    return next((summary for summary in answers.unchecked_objectives if reach.can_worsen_objective(summary.name)), None)


class _Reach:
    """What the faults of an experiment can make worse, and where."""

    def __init__(self, state: ClusterState, experiment: ResolvedOrchestration) -> None:
        self._state = state
        self._nodes = select_nodes(state.nodes, experiment).names
        self._resources = frozenset(_strained_resources(experiment))
        self._named_objectives = {probe.objective for probe in experiment.steady_state}
        self._names = frozenset(_affected_names(experiment))

    def can_worsen(self, warning: InsightWarning) -> bool:
        """Return whether the experiment could worsen the metric of a warning."""
        if warning.objective is not None:  # It does not matter which node analyzes an objective.
            return self.can_worsen_objective(warning.objective, warning.metric)
        resource = describe(warning.metric).resource
        return warning.node in self._nodes and (resource is None or resource in self._resources)

    def can_worsen_node(self, name: str) -> bool:
        """Return whether the experiment could worsen any of the metrics that a node records."""
        return name in self._nodes and bool(self._resources or self._state.nodes[name].proxies)

    def can_worsen_objective(self, name: str, series: str = "") -> bool:
        """Return whether the experiment could worsen an objective, judged by its query and the name of one series."""
        if name in self._named_objectives:
            return True
        stored = self._state.objectives.get(name)
        if stored is None:
            return False
        labels = _labels_in(stored.source.query) | _labels_of(series)
        exposure = exposure_of(stored.objective, labels)
        measured: frozenset[Resource] = frozenset(exposure.storage or (["cpu"] if exposure.hosts else []))
        if measured and measured.isdisjoint(self._resources):
            return False
        if not exposure.hosts.isdisjoint(hosts_of(self._nodes, self._state.nodes)):
            return True
        return any(self._is_affected(labels[label], exposure.namespaces) for label in _SERVICE_LABELS & labels.keys())

    def _is_affected(self, label_value: str, namespaces: frozenset[str]) -> bool:
        """Return whether a label names something that gets a fault. Either side may leave out the namespace."""
        for full_name in self._names:
            namespace, _, name = full_name.rpartition("/")
            is_in_namespace = not namespace or not namespaces or namespace in namespaces
            if label_value == full_name or (label_value == name and is_in_namespace):
                return True
        return False


def _strained_resources(experiment: ResolvedOrchestration) -> Iterator[Resource]:
    """Yield the resources of a host that an experiment's faults can take."""
    for step in experiment.steps:
        for fault in step.faults:
            traits = traits_of(fault.type)
            yield from traits.moved_storage
            # A fault that can fill any storage either writes files or runs the user's code, and both take CPU time.
            if traits.consumed_resource == "cpuTime" or traits.moved_storage == ALL_STORAGE:
                yield "cpu"


def _affected_names(experiment: ResolvedOrchestration) -> Iterator[str]:
    """Yield the services, proxies and pods that an experiment's faults hit, with their namespace if that is known."""
    for step in experiment.steps:
        yield from map(str, step.pods)
        yield from (f"{rule.namespace}/{rule.service}" for rule in step.pod_rules if rule.service)
        for fault in step.faults:
            yield from fault.common.proxies
            yield from filter(None, (fault.common.service, fault.common.dependency))


def _labels_in(query: str) -> dict[str, str]:
    """Return the labels to which the selectors of a query are limited."""
    labels: dict[str, str] = {}
    with contextlib.suppress(PromQlError):
        for selector in find_selectors(query):
            labels |= _labels_of(selector.text)
    return labels


def _labels_of(selector: str) -> dict[str, str]:
    """Return the labels that a selector or the name of a series sets to one value."""
    try:
        matchers = find_matchers(selector.partition("{")[2])
    except PromQlError:
        return {}
    return {label: value for label, operator, value in matchers if operator == "="}


def should_wait(obstacle: Obstacle, schedule: Schedule, state: ClusterState, now_ms: int) -> bool:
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
