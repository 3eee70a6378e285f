"""Reads the series of one objective: the recent readings at the pace of the scrapes, and the history in pieces.

All times are on the server's clock, in seconds since the epoch. A `range` holds the times of readings.
"""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

from raftchaos.analytics.lifetimes import Lifetime, lifetime_in
from raftchaos.analytics.objectives.messages import HISTORY_SECONDS, HISTORY_STEP, RECENT_STEPS, ObjectiveReadings
from raftchaos.analytics.results.collection import CollectionState, CollectionStatus, QueryProblem, QueryProblemKind
from raftchaos.common import limits
from raftchaos.node.objectives import problems
from raftchaos.node.objectives.query_check import check_counters, check_limits, diagnose, infinite_series, read_present
from raftchaos.probes.catalog.prometheus import PrometheusParameters
from raftchaos.probes.metrics.queries import MAX_QUERY_READINGS, DataTiming, PackedSeries, RangeResult
from raftchaos.probes.runtime.query_process import QueryProcess

log = logging.getLogger(__name__)

_RECENT_STEP_CHOICES: Final = (15, 30, 60, HISTORY_STEP)
_INTERVAL_TOLERANCE: Final = 0.1
"""The share by which a measured scrape interval may be too long, because scrapes are late on a busy server."""
_DEFAULT_TIMING: Final = DataTiming(interval_ms=60_000, window_ms=300_000)
"""Prometheus's default interval and the usual range of a rate. They apply until the real ones have been measured."""
_TIMING_LIFETIME_SECONDS: Final = 300
_TIMING_RETRY_SECONDS: Final = 30
_OVERLAP_SECONDS: Final = 120
"""Readings are fetched again for this long, because samples that are pushed or forwarded arrive late."""
_PIECE_READINGS: Final = MAX_QUERY_READINGS // 2
"""The planned size of a piece. It leaves room for series that have ended since."""
_MAX_PIECE_STEPS: Final = 3 * 86_400 // HISTORY_STEP
"""Even a query with one series may sum up thousands, so the server should not have to read two weeks at once."""
_MIN_PIECE_STEPS: Final = 12
_MAX_SKIPPED_PIECES: Final = 6
"""After this many pieces have failed at their smallest size, the older readings are given up."""
_HISTORY_RETRY_SECONDS: Final = 3600
"""The history is fetched again after this time if pieces are missing, and for returning series at most this often."""
_MAX_ABSENT_SERIES: Final = 10 * limits.MAX_OBJECTIVE_SERIES


def recent_step(interval_ms: int) -> int:
    """Return the shortest step, in seconds, at which readings do not repeat samples that are this far apart."""
    min_step = (1 - _INTERVAL_TOLERANCE) * interval_ms / 1000
    return next((step for step in _RECENT_STEP_CHOICES if step >= min_step), HISTORY_STEP)


class ObjectiveReader:
    """Passes the readings of one query to one analyst process.

    Call `poll` regularly, and `load_history` whenever `needs_history` is set. The two may run concurrently. Both
    propagate the errors of `deliver`, and make up for what was not delivered when they are called again.
    """

    def __init__(
        self,
        name: str,
        parameters: PrometheusParameters,
        queries: QueryProcess,
        *,
        deliver: Callable[[ObjectiveReadings], Awaitable[None]],
        free_capacity: Callable[[], int],
        current_limits: Callable[[], Mapping[str, float]],
    ) -> None:
        """Create the reader.

        Args:
            free_capacity: Returns how many more series the peer can take.
            current_limits: Returns the objective's limits, which may change while its query stays the same.
        """
        self.series_count: int | None = None
        """The number of series that the query has last returned, without the infinite ones."""
        self.needs_history = asyncio.Event()
        self._name = name
        self._parameters = parameters
        self._queries = queries
        self._deliver = deliver
        self._free_capacity = free_capacity
        self._current_limits = current_limits
        self._reachable_limits: Mapping[str, float] = {}
        """The limits that the query was found to reach, during `_limit_check_validity`."""
        self._limit_check_validity = range(0)
        self._problem: QueryProblem | None = None
        self._history_problem: QueryProblem | None = None
        self._inspection_problem: QueryProblem | None = None
        self._has_passed_counter_check = False
        self._timing = _DEFAULT_TIMING
        self._inspection_validity = range(0)
        self._now = 0
        self._recent_times = range(0)
        """The times of the recent readings that the analyst has."""
        self._present_series: set[int] = set()
        self._idle_series: tuple[dict[str, str], ...] = ()
        self._infinite_series: tuple[dict[str, str], ...] = ()
        self._absent_series: dict[int, Lifetime] = {}
        """The series whose history was left out, because they did not exist when it was fetched."""
        self._has_history = False
        self._is_history_partial = False
        self._next_reload_at = 0

    @property
    def state(self) -> CollectionState:
        """Whether the analyst has the history and the current readings."""
        if problem := self._problem or self._history_problem:
            return problem.state
        return CollectionState(CollectionStatus.OK if self._has_history else CollectionStatus.LOADING)

    @property
    def used_capacity(self) -> int:
        """The number of series that count toward the limit of the peer."""
        return len(self._present_series)

    async def poll(self) -> None:
        """Find out which series exist, and deliver their new readings."""
        self._problem = await self._poll()

    async def load_history(self) -> None:
        """Deliver the history of the present series. `needs_history` stays set if the server fails."""
        if self._has_history:
            self._next_reload_at = self._now + _HISTORY_RETRY_SECONDS
        self._absent_series.clear()
        self._is_history_partial = False
        times = _latest_times(self._now, HISTORY_STEP, HISTORY_SECONDS // HISTORY_STEP)
        self._history_problem = await self._read_in_pieces(times, self._select_for_history)
        if self._history_problem is None:
            await self._send(times[-1:], (), completes_history=True)
            self._has_history = True
            self.needs_history.clear()

    async def _poll(self) -> QueryProblem | None:
        present = await read_present(self._queries, self._parameters)
        if isinstance(present, QueryProblem):
            return present
        self._now = present.start
        self._infinite_series = infinite_series(present)
        self.series_count = len(present.series) - len(self._infinite_series)
        available_capacity = self._free_capacity() + self.used_capacity
        if len(present.series) > available_capacity:
            return problems.node_full(len(present.series), available_capacity)
        self._present_series = set(map(_identity, present.series))
        self._idle_series = tuple(dict(series.labels) for series in present.series if math.isnan(series.readings()[0]))
        if self._now not in self._inspection_validity:
            self._inspection_problem = await self._inspect()
        if problem := self._inspection_problem or await self._read_recent():
            return problem
        lacks_history = self._is_history_partial or not self._absent_series.keys().isdisjoint(self._present_series)
        if lacks_history and self._now >= self._next_reload_at:
            self.needs_history.set()
        if not self.series_count:
            return problems.INFINITE_VALUE
        if len(self._idle_series) == self.series_count:
            return problems.NO_NUMBERS
        # This comes after the readings, because another series or the other limit may still show a breach.
        return await self._check_limits()

    async def _check_limits(self) -> QueryProblem | None:
        objective_limits = self._current_limits()
        if objective_limits == self._reachable_limits and self._now in self._limit_check_validity:
            return None
        problem = await check_limits(self._queries, self._parameters, objective_limits)
        if problem is None:
            self._reachable_limits = objective_limits
            self._limit_check_validity = range(self._now, self._now + _TIMING_LIFETIME_SECONDS)
        return problem

    async def _inspect(self) -> QueryProblem | None:
        """Measure the timing of the samples, and look for problems that the query's values do not show."""
        self._inspection_validity = range(self._now, self._now + _TIMING_RETRY_SECONDS)
        if not self._has_passed_counter_check:  # The server may have been down when the objective was applied.
            if problem := await check_counters(self._queries, self._parameters):
                return problem
            self._has_passed_counter_check = True
            self._inspection_problem = None
        timing = await self._queries.query_timing(self._parameters)
        if not isinstance(timing, DataTiming):
            log.debug("the scrape interval of the objective %s is unknown: %s", self._name, timing)
            return self._inspection_problem
        if timing.is_stale:
            return problems.NO_NEW_SAMPLES
        self._timing = timing
        self._inspection_validity = range(self._now, self._now + _TIMING_LIFETIME_SECONDS)
        return None

    async def _read_recent(self) -> QueryProblem | None:
        times = _latest_times(self._now, recent_step(self._timing.interval_ms), RECENT_STEPS)
        known_times = self._recent_times
        if times == known_times:
            return None
        has_gap = not known_times or not times[0] <= known_times[-1] <= self._now
        new_times = times
        if not has_gap and times.step == known_times.step:
            first_index = times.index(known_times[-1]) - _OVERLAP_SECONDS // times.step
            new_times = times[max(0, first_index) :]
        if problem := await self._read_in_pieces(new_times, self._select_for_recent):
            return problem
        self._recent_times = times
        if has_gap:
            self.needs_history.set()
        return None

    async def _read_in_pieces(
        self, times: range, select: Callable[[RangeResult], tuple[PackedSeries, ...]]
    ) -> QueryProblem | None:
        """Deliver the readings at these times, the newest first.

        A piece that is too much for the server is halved. One that fails even at the smallest size is skipped, because
        a query can be invalid for a moment of the past, as when a join met duplicate series during a rollout. So is
        a partial one, which a smaller size would not mend.

        Returns:
            The problem if the server is unreachable or busy, or if no piece could be read.
        """
        max_steps = min(_MAX_PIECE_STEPS, _PIECE_READINGS // len(self._present_series))
        steps = max_steps
        skipped: list[QueryProblem] = []
        has_readings = False
        while times and len(skipped) < _MAX_SKIPPED_PIECES:
            piece = times[-steps:]
            result = await self._queries.query_range(
                self._parameters, start=piece[0], end=piece[-1], step=piece.step, max_series=_MAX_ABSENT_SERIES
            )
            if isinstance(result, RangeResult):
                await self._send(piece, select(result))
                has_readings = True
                steps = min(max_steps, 2 * steps)
            else:
                problem = await diagnose(self._queries, self._parameters, result)
                if problem.kind in (QueryProblemKind.NO_ACCESS, QueryProblemKind.SERVER_BUSY):
                    return problem
                if len(piece) > _MIN_PIECE_STEPS and problem.kind is not QueryProblemKind.PARTIAL_RESPONSE:
                    steps = max(_MIN_PIECE_STEPS, len(piece) // 2)
                    continue
                skipped.append(problem)
            times = times[: -len(piece)]
        if skipped and not has_readings:
            return skipped[0]
        if skipped:
            log.warning("the objective %s lacks a part of its history: %s", self._name, skipped[0].message)
            self._is_history_partial = True
            self._next_reload_at = self._now + _HISTORY_RETRY_SECONDS
        return None

    def _select_for_recent(self, result: RangeResult) -> tuple[PackedSeries, ...]:
        """Return the present series and, as far as there is room, those that have just ended and so are stale."""
        present_first = sorted(result.series, key=lambda series: _identity(series) not in self._present_series)
        return tuple(present_first[: limits.MAX_OBJECTIVE_SERIES])

    def _select_for_history(self, result: RangeResult) -> tuple[PackedSeries, ...]:
        """Return the present series, and remember the others, such as those of replaced pods, in case they return."""
        selected = []
        for series in result.series:
            identity = _identity(series)
            if identity in self._present_series:
                selected.append(series)
            elif (lifetime := lifetime_in(result, series)) is None:
                continue
            elif identity in self._absent_series:  # The pieces come newest first.
                self._absent_series[identity] = Lifetime(lifetime.first_at, self._absent_series[identity].last_at)
            elif len(self._absent_series) < _MAX_ABSENT_SERIES:
                self._absent_series[identity] = lifetime
        return tuple(selected)

    async def _send(self, times: range, series: tuple[PackedSeries, ...], *, completes_history: bool = False) -> None:
        ended = set(self._absent_series.values()) if completes_history else set()
        readings = ObjectiveReadings(
            objective=self._name,
            start=times.start,
            step=times.step,
            series=series,
            # A fault shows until the next scrape, and from then on for the length of the query's window.
            window_seconds=(self._timing.window_ms + self._timing.interval_ms) / 1000,
            completes_history=completes_history,
            idle_series=self._idle_series,
            infinite_series=self._infinite_series,
            ended_series=tuple(sorted(ended, key=lambda lifetime: -lifetime.last_at)[: limits.MAX_OBJECTIVE_SERIES]),
        )
        await self._deliver(readings)


def _latest_times(now: int, step: int, count: int) -> range:
    """Return the last `count` multiples of `step` up to `now`."""
    stop = (now // step + 1) * step
    return range(max(0, stop - count * step), stop, step)


def _identity(series: PackedSeries) -> int:
    """Return a hash of the labels, which takes far less memory than they do."""
    return hash(frozenset(series.labels.items()))
