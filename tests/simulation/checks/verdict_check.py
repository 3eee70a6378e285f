"""A verdict is what the service was in truth: none passes that was sick for long, none is aborted that was well."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftchaos import limits
from raftchaos.core.fsm.task_summary import decode_summary
from raftchaos.model.state.statuses import ReasonCategory, TaskStatus, Verdict
from tests.simulation.service import ASKED_EVERY, PROBE

if TYPE_CHECKING:
    from tests.simulation.cluster import Cluster

UNSEEN = 2 * limits.NODE_FAILURE_TIMEOUT + 5.0
"""Seconds in which nobody may have asked: a node is lost, and so is the next one, and then there is no leader."""


class VerdictCheck:
    """Looks at each task that has ended."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._faulty: dict[str, tuple[float, float]] = {}
        """When the first fault of a task could begin, and until when it had any."""
        self._begun: dict[str, float] = {}
        self.judged = 0

    def look(self) -> None:
        """At the newest state that any peer has."""
        state = self._cluster.checks.state.state
        world = self._cluster.world
        for name, task in state.tasks.items():
            if task.orchestration.steady_state:
                self._begun.setdefault(name, world.now)
                if task.status is TaskStatus.RUNNING:
                    self._faulty[name] = self._faulty.get(name, (world.now, 0.0))[0], world.now
        for name in sorted(self._begun.keys() & state.finished_tasks.keys()):
            self._judge(name, self._begun.pop(name), self._faulty.pop(name, (0.0, 0.0)))

    def _judge(self, name: str, begun: float, faulty: tuple[float, float]) -> None:
        ended = decode_summary(self._cluster.checks.state.state.finished_tasks[name])
        service = self._cluster.service
        broke = ended.explanation.category is ReasonCategory.STEADY_STATE
        self.judged += ended.verdict is Verdict.PASSED or broke
        sick = service.longest(*faulty, well=False)
        if ended.verdict is Verdict.PASSED and sick > UNSEEN:
            self._cluster.world.violated("VERDICT", f"{name} has passed, and its service was sick for {sick:.1f} s")
        least = (PROBE.failure_threshold - 1) * ASKED_EVERY * 0.9
        sick = service.longest(begun, self._cluster.world.now, well=False)
        if broke and sick < least:
            told = f"{name} ended for {ended.reason}, and its service was sick for {sick:.1f} s at most"
            self._cluster.world.violated("VERDICT", told)
