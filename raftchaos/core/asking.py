"""Which nodes ask a probe or send a load: it follows from the replicated state, so all peers know it without a word."""

from __future__ import annotations

from collections.abc import Mapping

from raftchaos import limits
from raftchaos.core.targeting import matches
from raftchaos.model.nodes import Node, NodeStatus
from raftchaos.model.resolved import Askers, TargetRule
from raftchaos.model.tasks import Task


class Asking:
    """Who asks the probes of all tasks; worked out anew only when the registry has changed, or the targets of a task,
    since it is asked often."""

    def __init__(self) -> None:
        self._nodes: Mapping[str, Node] = {}
        self._known: dict[str, tuple[tuple[str, ...], list[list[str]]]] = {}

    def of(self, task: Task, nodes: Mapping[str, Node]) -> list[list[str]]:
        """The names of the nodes that ask each probe of a task."""
        if nodes is not self._nodes or len(self._known) > limits.TASKS_UNFINISHED:
            self._nodes = nodes
            self._known = {}
        known = self._known.get(task.id)
        if known is None or known[0] is not task.targets:
            found = [askers(probe.asked_by, task, nodes) for probe in task.orchestration.steady_state]
            known = self._known[task.id] = task.targets, found
        return known[1]


def askers(wanted: Askers | TargetRule, task: Task, nodes: Mapping[str, Node]) -> list[str]:
    """The names of the nodes that ask a probe now, or send a load, sorted; `wanted` is what it says about them.

    One node asks for all: the first that is no target, since faults on its own machine would falsify what it sees; else
    the first target. Failed nodes ask nothing, so the next one takes over; nor do those of another environment. Who led
    when the task came asks only if nobody else can: if the leader is lost, somebody still sees the service.
    """
    there = sorted(
        name
        for name, node in nodes.items()
        if node.incarnation
        and node.status is not NodeStatus.FAILED
        and node.environment in ("", task.orchestration.environment)
    )
    if isinstance(wanted, Askers):
        if wanted is Askers.TARGETS:
            return [name for name in there if name in task.targets]
        return sorted(there, key=lambda name: (name in task.targets, name == task.led_by))[:1]
    return [name for name in there if matches(nodes[name], wanted)]
