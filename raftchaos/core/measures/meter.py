"""The counters of a peer's parts, behind one small interface."""

from __future__ import annotations


class Meter:
    """Takes the counts of a peer's parts; this one discards them. `telemetry` has the one that keeps them, and only it
    knows a metrics library.

    Cheap, callable from the loop's thread at any time, never raises. Values of labels that are unknown count as
    `other`, so that nobody can make the number of series grow.
    """

    def heartbeat(self, node: str) -> None:
        """This peer, as the leader, has answered a ping of that node."""

    def step_failed(self) -> None:
        """A step of a task has failed, as this peer saw it being applied."""

    def fault_injected(self, fault: str) -> None:
        """A fault of that type was injected here: the first injection after a grant."""

    def fault_effect(self, fault: str, touched: int) -> None:
        """An ended fault of that type touched this many requests, connections, packets or processes here."""

    def revert_failed(self, fault: str) -> None:
        """An attempt to revert a fault of that type failed here; it is tried again."""

    def reverted(self, seconds: float) -> None:
        """All faults of a run were reverted, this long after its end was decided here."""

    def notified(self, notifier: str, result: str) -> None:
        """An attempt to notify a receiver of that type (`webhook`, `slack`) was `sent` or has `failed`."""

    def committed(self, seconds: float) -> None:
        """A proposal of this peer took this long until it was applied here."""

    def snapshot_made(self, seconds: float) -> None:
        """Record that serializing a snapshot took this many seconds."""

    def tick_late(self, seconds: float) -> None:
        """Raft's timer was this late."""

    def task_ended(self, mode: str, seconds: float) -> None:
        """A task of this mode has ended so long after its submit, as this peer saw it being applied."""

    def step_ended(self, result: str, seconds: float) -> None:
        """A step has ended so long after it was planned, as this peer saw it being applied."""

    def event(self, event_type: str) -> None:
        """An event of that type (`model.events.EventType`) was applied while this peer ran, replays apart."""

    def loop_late(self, seconds: float) -> None:
        """The event loop ran a timer this late."""
