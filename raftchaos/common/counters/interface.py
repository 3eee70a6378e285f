"""The interface through which the components of a peer report counts and durations.

Several peers form a Raft cluster. A peer *applies* a command when it executes the command's entry in the Raft log.
"""


class Meter:
    """A metrics sink that discards everything (a null object).

    `raftchaos.monitoring` provides the implementation that records the values, and is the only package that uses a
    metrics library. All methods are cheap, never raise, and may be called at any time from the event loop's thread.
    String arguments become metric labels. Unknown label values are counted as `other`, which bounds the number of time
    series.
    """

    def heartbeat(self, node: str) -> None:
        """Record that this peer, as the leader, answered a ping from the peer named `node`."""

    def step_failed(self) -> None:
        """Record that a step has failed. Called when this peer applies the command that reports the failure."""

    def fault_injected(self, fault: str) -> None:
        """Record the first injection of a run's fault on this peer. `fault` is the fault's type."""

    def fault_effect(self, fault: str, affected: int) -> None:
        """Record the effect of a fault that has ended on this peer.

        `affected` is the number of requests, connections, packets or processes that the fault affected.
        """

    def revert_failed(self, fault: str) -> None:
        """Record that this peer failed to revert a fault of the type `fault`. The revert will be retried."""

    def reverted(self, seconds: float) -> None:
        """Record the time from this peer's decision to end a run until all of the run's faults were reverted."""

    def notified(self, notifier: str, result: str) -> None:
        """Record a notification attempt. `notifier` is `webhook` or `slack`, and `result` is `sent` or `failed`."""

    def committed(self, seconds: float) -> None:
        """Record the time from proposing a command until this peer applied it."""

    def snapshot_made(self, seconds: float) -> None:
        """Record that serializing a snapshot took this many seconds."""

    def tick_late(self, seconds: float) -> None:
        """Record how late Raft's timer fired."""

    def task_ended(self, mode: str, seconds: float) -> None:
        """Record the time from a task's submission to its end. `mode` is the task's coordination mode.

        Called when this peer applies the command that ends the task.
        """

    def step_ended(self, result: str, seconds: float) -> None:
        """Record the time from a step's scheduling to its end. `result` is the step's final status.

        Called when this peer applies the command that ends the step.
        """

    def event(self, event_type: str) -> None:
        """Record that an applied command produced an event (`EventType`). Not called while the log is replayed."""

    def loop_late(self, seconds: float) -> None:
        """Record how late the event loop ran a timer."""
