"""A simulated Prometheus, which scrapes the service at an interval. This module knows nothing about verdicts."""

from bisect import bisect_right
from random import Random
from typing import NamedTuple

from raftchaos.probes.results.metric_timing import MetricReading, QueryTiming
from tests.verdicts.services import ERRORS, HEALTHY, TICK_MS, Service
from tests.verdicts.situations import Probe

CLOCK_OFFSET_MS = 7_200_000
"""How far the server's clock is ahead of the cluster's."""


def failure_share(service: Service, state: str) -> float:
    """Return the share of its requests that a service counts as failed in a state."""
    return {HEALTHY: service.noise, ERRORS: service.share}.get(state, 1.0)


class QueryResult(NamedTuple):
    """The result of a probe's query. The times are on the cluster's clock."""

    value: float
    is_in_range: bool
    first_sample_ms: int
    last_sample_ms: int
    reading: MetricReading


class Prometheus:
    """The metrics of a service: a gauge that says whether it is healthy, and counters of its requests and errors."""

    def __init__(self, service: Service, start_ms: int, rng: Random) -> None:
        self._service = service
        self._start_ms = start_ms
        self._phase_ms = rng.randrange(60_000)
        self._tick_starts_ms: list[int] = []
        self._states: list[str] = []
        self._failures_before_tick: list[float] = []
        """The failures up to the start of each tick, for a service that gets one request per millisecond."""

    def on_tick(self, start_ms: int, state: str) -> None:
        """Record the state of the service in the tick that begins at `start_ms`."""
        self._failures_before_tick.append(self._failures_until(start_ms))
        self._tick_starts_ms.append(start_ms)
        self._states.append(state)

    def query(self, probe: Probe, now_ms: int) -> QueryResult:
        """Evaluate a probe's query: the ratio of errors over its window, or the gauge if it has no window."""
        interval_ms = int(1000 * probe.scrape)
        window_ms = int(1000 * probe.window)
        last_ms = now_ms - (now_ms - self._phase_ms) % interval_ms
        first_ms = last_ms - (last_ms - (now_ms - window_ms) - 1) // interval_ms * interval_ms if window_ms else last_ms
        if window_ms:
            value = (self._failures_until(last_ms) - self._failures_until(first_ms)) / (last_ms - first_ms)
            is_in_range = round(value, 9) < probe.errors
        else:
            is_in_range = self._state_at(last_ms) == HEALTHY
            value = float(is_in_range)
        reading = MetricReading(
            timing=QueryTiming(interval_ms, window_ms, max(0, window_ms - interval_ms), interval_ms),
            now_ms=now_ms + CLOCK_OFFSET_MS,
            begin_ms=min(last_ms, now_ms - window_ms) + CLOCK_OFFSET_MS,
            complete_until_ms=last_ms + CLOCK_OFFSET_MS,
            newest_ms=last_ms + CLOCK_OFFSET_MS,
        )
        return QueryResult(value, is_in_range, first_ms, last_ms, reading)

    def _state_at(self, at_ms: int) -> str:
        count = bisect_right(self._tick_starts_ms, at_ms)
        return self._states[count - 1] if count else self._service.before

    def _failures_until(self, at_ms: int) -> float:
        share = failure_share(self._service, self._state_at(at_ms))
        count = bisect_right(self._tick_starts_ms, at_ms)
        if not count:
            return share * (at_ms - self._start_ms)
        return self._failures_before_tick[count - 1] + share * min(TICK_MS, at_ms - self._tick_starts_ms[count - 1])
