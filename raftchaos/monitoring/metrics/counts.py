"""The counters and histograms that a peer's components update, starting from zero when the peer starts."""

from raftchaos.common.counters.histogram import FixedBucketHistogram
from raftchaos.common.counters.interface import Meter
from raftchaos.monitoring.metrics.catalog import BY_NAME
from raftchaos.monitoring.metrics.catalog.analytics import EVENT_VALUES
from raftchaos.monitoring.metrics.catalog.faults import FAULT_VALUES
from raftchaos.monitoring.metrics.catalog.metric import OTHER
from raftchaos.monitoring.metrics.catalog.orchestration import MODES, STEP_RESULTS
from raftchaos.monitoring.metrics.catalog.reporting import FAILED, SENT
from raftchaos.monitoring.notifiers.config import NOTIFIER_TYPES


def _empty_histogram(name: str) -> FixedBucketHistogram:
    return FixedBucketHistogram(BY_NAME[name].buckets)


class PeerCounters(Meter):
    """A store of measurements for Prometheus. Components report them through the `Meter` interface.

    The counters for all known label values start at zero, so that their series exist before anything is counted.
    """

    def __init__(self) -> None:
        self.heartbeats: dict[str, int] = {}
        self.failed_steps = 0
        self.injections = dict.fromkeys(FAULT_VALUES, 0)
        self.effects = dict.fromkeys(FAULT_VALUES, 0)
        self.failed_reverts = dict.fromkeys(FAULT_VALUES, 0)
        self.events = dict.fromkeys(EVENT_VALUES, 0)
        self.commit_durations = _empty_histogram("raftchaos_raft_commit_seconds")
        self.snapshot_durations = _empty_histogram("raftchaos_raft_snapshot_seconds")
        self.tick_delays = _empty_histogram("raftchaos_raft_tick_lag_seconds")
        self.loop_delays = _empty_histogram("raftchaos_event_loop_lag_seconds")
        self.revert_durations = _empty_histogram("raftchaos_revert_seconds")
        self.notice_attempts = {(notifier, result): 0 for notifier in NOTIFIER_TYPES for result in (SENT, FAILED)}
        self.audit_lost = 0
        self.task_durations = {mode: _empty_histogram("raftchaos_task_duration_seconds") for mode in MODES}
        self.step_durations = {result: _empty_histogram("raftchaos_step_duration_seconds") for result in STEP_RESULTS}

    def heartbeat(self, node: str) -> None:
        """Count a heartbeat that this peer, as the Raft leader, has received from `node` and answered."""
        self.heartbeats[node] = self.heartbeats.get(node, 0) + 1

    def step_failed(self) -> None:
        """Count a failed step of a task."""
        self.failed_steps += 1

    def fault_injected(self, fault: str) -> None:
        """Count the injection of a fault of the given type on this node."""
        increment(self.injections, fault, 1)

    def fault_effect(self, fault: str, affected: int) -> None:
        """Add to the total effect of a fault type, after a fault of that type has ended.

        Args:
            affected: The number of requests, connections or other units that the fault affected.
        """
        increment(self.effects, fault, max(affected, 0))

    def revert_failed(self, fault: str) -> None:
        """Count a failed attempt to revert a fault of the given type on this node."""
        increment(self.failed_reverts, fault, 1)

    def reverted(self, seconds: float) -> None:
        """Record the time from the decision to end a run until all its faults were reverted."""
        self.revert_durations.observe(seconds)

    def notified(self, notifier: str, result: str) -> None:
        """Count an attempt to deliver a notification, by type of notifier and result."""
        if (notifier, result) in self.notice_attempts:
            self.notice_attempts[notifier, result] += 1

    def audit_lines_lost(self, lines: int) -> None:
        """Count lines of the audit trail that could not be written."""
        self.audit_lost += lines

    def committed(self, seconds: float) -> None:
        """Record the time from when this peer proposed a command until it applied the command."""
        self.commit_durations.observe(seconds)

    def snapshot_made(self, seconds: float) -> None:
        """Record the time from the start of a snapshot until it was on disk."""
        self.snapshot_durations.observe(seconds)

    def tick_late(self, seconds: float) -> None:
        """Record how late Raft's timer fired."""
        self.tick_delays.observe(seconds)

    def task_ended(self, mode: str, seconds: float) -> None:
        """Record the time from the submission of a task until its end."""
        if mode in self.task_durations:
            self.task_durations[mode].observe(seconds)

    def step_ended(self, result: str, seconds: float) -> None:
        """Record the duration of a step, from when its first run was scheduled until its last run ended."""
        if result in self.step_durations:
            self.step_durations[result].observe(seconds)

    def event(self, event_type: str) -> None:
        """Count a cluster event of the given type, which this peer has applied to the replicated state."""
        increment(self.events, event_type, 1)

    def loop_late(self, seconds: float) -> None:
        """Record how late the event loop ran a timer."""
        self.loop_delays.observe(seconds)


def increment(counters: dict[str, int], label_value: str, amount: int) -> None:
    """Add `amount` to the counter for a label value. Unknown label values are counted as `OTHER`."""
    counters[label_value if label_value in counters else OTHER] += amount
