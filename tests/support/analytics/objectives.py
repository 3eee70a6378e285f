"""Objectives whose series are functions of time, and which are analyzed in the test's process."""

from collections.abc import Callable, Mapping
from typing import Any

import numpy as np

from raftchaos.analytics.insights.tracker import InsightTracker
from raftchaos.analytics.objectives.assigned import AssignedObjectives
from raftchaos.analytics.objectives.messages import HISTORY_STEP, RECENT_STEPS, ObjectiveReadings
from raftchaos.analytics.series import Floats
from raftchaos.analytics.spec.objective import Objective, ObjectiveKind, PrometheusSource
from raftchaos.probes.metrics.queries import PackedSeries
from tests.support.fakes.fake_clock import FakeClock

DAY = 86_400
NOW = 20_000 * DAY
Shape = Callable[[Floats], Floats]
"""Returns the readings for times in seconds from `NOW`."""


class SimulatedObjectives(AssignedObjectives):
    """The objectives of a peer, with a tracker and a clock of their own."""

    def __init__(self) -> None:
        self.clock = FakeClock(NOW)
        self.insight_tracker = InsightTracker()
        super().__init__("node-1", self.insight_tracker, self.clock)

    def queue_refits(self, now: float) -> None:
        """Begin a round of fits at the time `now`."""
        refresh(self, now)
        self.insight_tracker.begin_round(self.insight_tracker.objective_series)


def objective(name: str, kind: ObjectiveKind = ObjectiveKind.SATURATION, **limits: Any) -> Objective:
    """Return an objective with the limits `below` and `above`."""
    return Objective(name=name, kind=kind, source=PrometheusSource("http://prometheus:9090", name), **limits)


def line(level: float, per_day: float = 0.0, noise: float = 0.1) -> Shape:
    """Return a straight line that is at `level` at `NOW`, with the same noise whenever it is read."""
    by_minute = np.random.default_rng(1).normal(0, noise, 30_011)
    return lambda times: level + per_day * times / DAY + by_minute[(times // 60).astype(int) % len(by_minute)]


def raised(shape: Shape, by: float, since: float, until: float = np.inf) -> Shape:
    """Return a shape that is higher during a period. With NaN, it has a gap there."""
    return lambda times: shape(times) + np.where((times >= since) & (times < until), by, 0)


def readings(
    name: str, shapes: Mapping[str, Shape], since: int, until: int, step: int = 60, *, now: int = NOW, **fields: Any
) -> ObjectiveReadings:
    """Return the readings from `since` to `until` seconds after `now`. The keys of `shapes` become the label `host`."""
    times = np.arange(since, until + 1, step, dtype=np.float64)
    series = tuple(PackedSeries({"host": host}, shape(times).tobytes()) for host, shape in shapes.items())
    return ObjectiveReadings(name, now + since, step, series, **fields)


def history(name: str, shapes: Mapping[str, Shape], seconds: int = 4 * DAY, **fields: Any) -> list[ObjectiveReadings]:
    """Return the messages with which a peer hands an objective's past to its analyst."""
    return [
        readings(name, shapes, -min(seconds, 60 * RECENT_STEPS), 0, **fields),
        readings(name, shapes, -seconds, 0, HISTORY_STEP, completes_history=True, **fields),
    ]


def refresh(tracker: SimulatedObjectives, now: float = NOW) -> None:
    """Assess all series that need it."""
    tracker.clock.now = now
    for series in tracker.insight_tracker.waiting_for_refresh():
        tracker.insight_tracker.refresh(series)


def fit(tracker: SimulatedObjectives, now: float = NOW) -> list[str]:
    """Do all work that is waiting, and return the names of the series that were fitted."""
    tracker.clock.now = now
    return refresh_and_fit(tracker.insight_tracker)


def refresh_and_fit(tracker: InsightTracker) -> list[str]:
    """Do the same for a tracker whose clock is not simulated."""
    for series in tracker.waiting_for_refresh():
        tracker.refresh(series)
    return tracker.run_fits()
