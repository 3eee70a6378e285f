"""All watches over one recording: gaps, clocks that step, names of any kind, and names that come and go."""

from __future__ import annotations

import math

import numpy as np

from raftchaos import limits
from raftchaos.analytics.anomalies import cascade
from raftchaos.analytics.anomalies.cascade import CascadeDetector
from raftchaos.analytics.anomalies.counts import CountDetector
from raftchaos.analytics.incident_detector import IncidentDetector
from raftchaos.analytics.recording.store import ChaosAnalytics
from tests.support.fakes.fake_clock import FakeClock

START = 1_700_000_000 // 86_400 * 86_400


class World:
    """A recording and its watches; fifty requests a minute."""

    def __init__(self) -> None:
        self.clock = FakeClock(START)
        self.analytics = ChaosAnalytics(self.clock)
        self.watching = IncidentDetector(self.analytics)
        self._random = np.random.default_rng(1)

    def go_on(self, minutes: int, *, mean: float = 50.0, endpoint: str = "/cart", error: bool = False) -> list[str]:
        """The types of what is found meanwhile."""
        for _ in range(minutes):
            count = int(self._random.poisson(mean))
            at = self.clock.now + np.sort(self._random.uniform(0, 60, count))
            self.analytics.record_events(at, "request", endpoint=endpoint, latency_ms=40.0, error=error)
            self.clock.now += 60.0
        return [str(one.type) for one in self.watching.advance() if one.closed_at is None]


def test_counts_are_watched_after_a_time_of_which_nothing_is_known() -> None:
    world = World()
    assert world.go_on(90) == []
    world.analytics.mark_gap()
    world.clock.now += 600.0
    assert world.go_on(10) == []
    assert "event_spike" in world.go_on(3, mean=500)


def test_minutes_of_which_only_a_part_was_recorded_are_not_quiet() -> None:
    world = World()
    world.go_on(5)
    world.clock.now += 15.0
    world.analytics.record_events(world.clock.now - np.arange(10.0), "request")
    world.analytics.mark_gap()
    world.clock.now += 600.0 + 30.0
    world.analytics.record_events(world.clock.now + np.arange(15.0), "request")
    world.clock.now += 15.0
    world.go_on(5)
    counts = world.watching._count_detectors["total_events"]._counts
    assert len(counts) >= 8
    assert min(counts) > 25, "ten and fifteen are parts of minutes"


def test_a_few_events_after_a_quiet_hour_and_what_the_cluster_does_are_no_spike() -> None:
    world = World()
    world.analytics.record_events([world.clock.now] * 4, ["request", "taskSubmitted", "taskStatus", "run_active"])
    world.go_on(90, mean=0.0)
    world.analytics.record_events(world.clock.now + np.arange(3.0), "request")
    for kind in ("taskSubmitted", "taskStatus", "run_active"):
        world.analytics.record_events(world.clock.now + np.arange(30.0), kind)
    assert world.go_on(2, mean=0.0) == []
    assert "event_spike" in world.go_on(2, mean=20.0)


def test_a_minute_of_which_nothing_is_known_teaches_counts_nothing() -> None:
    watch = CountDetector("total_events")
    random = np.random.default_rng(2)
    for minute in range(100):
        watch.update(60.0 * minute, float(random.poisson(50)))
    usual = watch.expected(6000.0)
    assert watch.update(6000.0, math.nan) is None
    assert watch.expected(6000.0) == usual


def test_what_is_seen_is_looked_at_after_a_clock_was_far_ahead_for_a_while() -> None:
    world = World()
    world.go_on(90)
    world.clock.now += 30 * 86_400
    world.go_on(2, error=True)
    ahead = world.watching.incidents.since(0.0)
    assert ahead
    world.clock.now -= 30 * 86_400
    world.go_on(5)
    still = [one for one in world.watching.incidents.since(0.0) if one.closed_at is None]
    assert all(one.updated_at <= world.clock.now for one in still)
    world.go_on(30)
    assert "high_error_rate" in world.go_on(3, error=True)


def test_names_of_any_kind_are_watched() -> None:
    world = World()
    assert world.go_on(40, endpoint='GET "{x}"\n') == []
    world.analytics.record_event("type {of=\"b\"} 'mine'")
    assert "high_error_rate" in world.go_on(3, endpoint='GET "{x}"\n', error=True)


def test_what_watches_remember_does_not_grow_with_the_names_that_come_and_go() -> None:
    world = World()
    for number in range(limits.MAX_LATENCY_ENDPOINTS + 5):
        world.go_on(1, endpoint=f"/{number}")
        world.clock.now += 3600.0  # what was seen before counts half
    watches = world.watching
    assert len(watches._error_detectors) == len(watches._latency_detectors) == 1 + limits.MAX_LATENCY_ENDPOINTS


def test_services_that_are_gone_make_room_for_others_in_a_cascade() -> None:
    random = np.random.default_rng(3)
    watch = CascadeDetector("error_ratio")
    for step in range(10):
        watch.update(10.0 * step, {f"old-{number}": random.normal() for number in range(cascade.MAX_SERVICES)})
    shape = 30 * (1 + 0.3 * random.normal(size=20))
    found = []
    for step in range(10, 310):
        values = {name: float(random.normal()) for name in ("db", "api", "web")}
        for name, onset in {"db": 280, "api": 283, "web": 285}.items():
            values[name] += shape[step - onset] if onset <= step < onset + 20 else 0.0
        found.append(watch.update(10.0 * step, values))
    assert [one.affected for one in found if one is not None][-1:] == [("db", "api", "web")]


def test_a_minute_waits_for_cells_that_come_late() -> None:
    world = World()
    world.go_on(2)
    world.clock.now += 8.0
    world.watching.advance()
    late = world.clock.now - 8.5
    world.analytics.record_events([late] * 1000, "request", latency_ms=40.0)
    world.clock.now += 4.0
    world.watching.advance()
    assert world.watching._count_detectors["total_events"]._counts[-1] > 1000
