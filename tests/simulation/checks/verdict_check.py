"""Check verdicts against the true health of the service.

No task passes if the service was unhealthy for long, and none is aborted if it was healthy.
"""

from raftchaos.cluster.state.task_summary import decode_summary
from raftchaos.common import limits
from raftchaos.common.verdict import Verdict
from raftchaos.experiments.statuses import ReasonCategory, TaskStatus
from raftchaos.verdicts.wording.sentences import describe_explanation
from tests.simulation.service import PROBE, PROBE_INTERVAL_SECONDS
lazy from tests.simulation.cluster import Cluster

MAX_UNPROBED_SECONDS = 2 * limits.NODE_FAILURE_TIMEOUT + 5.0
"""The longest time without probing: two nodes are lost in a row, and then there is no leader."""


class VerdictCheck:
    """The checker of finished tasks."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._fault_windows: dict[str, tuple[float, float]] = {}
        """For each task, the first and the last time at which its faults could be active."""
        self._started_at: dict[str, float] = {}
        self.verdicts_checked = 0

    def check_now(self) -> None:
        """Check the tasks in the newest state that any peer has."""
        state = self._cluster.checks.state.state
        world = self._cluster.world
        for name, task in state.tasks.items():
            if task.orchestration.steady_state:
                self._started_at.setdefault(name, world.now)
                if task.status is TaskStatus.RUNNING and state.runs_of(name):
                    self._fault_windows[name] = self._fault_windows.get(name, (world.now, 0.0))[0], world.now
        for name in sorted(self._started_at.keys() & state.finished_tasks.keys()):
            self._check_verdict(name, self._started_at.pop(name), self._fault_windows.pop(name, (0.0, 0.0)))

    def _check_verdict(self, name: str, started_at: float, fault_window: tuple[float, float]) -> None:
        summary = decode_summary(self._cluster.checks.state.state.finished_tasks[name])
        service = self._cluster.service
        breached = summary.explanation.category is ReasonCategory.STEADY_STATE
        self.verdicts_checked += summary.verdict is Verdict.PASSED or breached
        unhealthy_seconds = service.longest_period(*fault_window, healthy=False)
        if summary.verdict is Verdict.PASSED and unhealthy_seconds > MAX_UNPROBED_SECONDS:
            self._cluster.world.violated(
                "VERDICT", f"{name} has passed, and its service was sick for {unhealthy_seconds:.1f} s"
            )
        min_unhealthy_seconds = (PROBE.failure_threshold - 1) * PROBE_INTERVAL_SECONDS * 0.9
        unhealthy_seconds = service.longest_period(started_at, self._cluster.world.now, healthy=False)
        if breached and unhealthy_seconds < min_unhealthy_seconds:
            reason = describe_explanation(summary.explanation)
            message = f"{name} ended for {reason}, and its service was sick for {unhealthy_seconds:.1f} s at most"
            self._cluster.world.violated("VERDICT", message)
