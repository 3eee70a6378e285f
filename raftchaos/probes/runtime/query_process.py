"""The main process's side of the query process, which reads metrics from Prometheus in the probes' sandbox."""

import asyncio
import itertools
from collections.abc import Callable
from typing import Final
from urllib.parse import urlsplit
from weakref import WeakValueDictionary

from raftchaos.common import limits
from raftchaos.common.records.frames import frame_receiver
from raftchaos.common.records.record import Record
from raftchaos.common.system.clock import Clock
from raftchaos.measurements.probe_failures import MeasurementTimeout, ProbeCrashed
from raftchaos.probes.access.interface import ProbePolicy
from raftchaos.probes.catalog.prometheus import PrometheusExpected, PrometheusParameters
from raftchaos.probes.metrics.queries import (
    QUERY_TIMEOUT_SECONDS,
    CounterNames,
    CounterNamesQuery,
    DataTiming,
    InstantQuery,
    LimitCheck,
    LimitQuery,
    MetricQuery,
    QueryFailure,
    QueryOutcome,
    QueryResult,
    RangeQuery,
    RangeResult,
    RawCounter,
    RawCounterQuery,
    TimingQuery,
)
from raftchaos.probes.runtime.ipc import QueryAssignment, QueryReport
from raftchaos.probes.runtime.supervisor import OnDemandProcess

MAX_QUERIES_PER_SECOND: Final = 20
MAX_OPEN_QUERIES_PER_SERVER: Final = 4
"""Prometheus runs 20 queries at once by default, and its rules and dashboards need their share."""
_MAX_OPEN_QUERIES: Final = 32
"""This bounds the memory for responses. It is large enough that a few servers that hang do not delay the others."""
_CALL_TIMEOUT_SECONDS: Final = 2 * QUERY_TIMEOUT_SECONDS
"""The time for a query, including the wait for its turn and for the process to start."""


class QueryProcess(OnDemandProcess):
    """The supervisor of the query process.

    Each call waits for its turn, and returns a result or a `QueryFailure` within a minute. Times are in seconds since
    the epoch. If the process dies, its replacement repeats the open queries.
    """

    def __init__(self, clock: Clock, policy: ProbePolicy) -> None:
        super().__init__("queries", clock, ["--queries"], policy)
        self._keys = map(str, itertools.count())
        self._open_queries: dict[str, MetricQuery] = {}
        self._outcomes: dict[str, asyncio.Future[QueryOutcome]] = {}
        self._slots = asyncio.Semaphore(_MAX_OPEN_QUERIES)
        self._slots_by_server: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()
        self._next_start_at = 0.0

    async def query_range(
        self, parameters: PrometheusParameters, *, start: int, end: int, step: int, max_series: int
    ) -> RangeResult | QueryFailure:
        """Return the values at `start`, `start + step` and so on, up to and including `end`.

        The number of series times that of the steps must not exceed `MAX_QUERY_READINGS`, so split a longer range.

        Raises:
            ValueError: The range is empty, or too long even for one series.
        """
        return await self._call(RangeQuery(parameters, start, end, step, max_series), RangeResult)

    async def query_now(self, parameters: PrometheusParameters, *, max_series: int) -> RangeResult | QueryFailure:
        """Return the present value of each series. The `start` of the result is the server's time of that value."""
        return await self._call(InstantQuery(parameters, max_series), RangeResult)

    async def query_timing(self, parameters: PrometheusParameters) -> DataTiming | QueryFailure:
        """Return how the samples behind a query are spaced. This takes a few small requests for each selector."""
        return await self._call(TimingQuery(parameters), DataTiming)

    async def counter_names(self, parameters: PrometheusParameters) -> CounterNames | QueryFailure:
        """Return the names of the metrics that are counters according to the server's metadata."""
        return await self._call(CounterNamesQuery(parameters), CounterNames)

    async def find_raw_counter(self, parameters: PrometheusParameters) -> RawCounter | QueryFailure:
        """Find out whether a query returns the totals of counters."""
        return await self._call(RawCounterQuery(parameters), RawCounter)

    async def check_limits(
        self, parameters: PrometheusParameters, expected: PrometheusExpected
    ) -> LimitCheck | QueryFailure:
        """Find out whether a query can reach its limits."""
        return await self._call(LimitQuery(parameters, expected), LimitCheck)

    async def _call[ResultT: QueryResult](
        self, query: MetricQuery, result_type: type[ResultT]
    ) -> ResultT | QueryFailure:
        server = urlsplit(query.parameters.url).netloc
        server_slots = self._slots_by_server.setdefault(server, asyncio.Semaphore(MAX_OPEN_QUERIES_PER_SERVER))
        try:
            async with asyncio.timeout(_CALL_TIMEOUT_SECONDS), server_slots, self._slots:
                await self._wait_for_rate_limit()
                outcome = await self._run(query)
        except TimeoutError:
            return MeasurementTimeout(_CALL_TIMEOUT_SECONDS, "monitoring")
        if isinstance(outcome, result_type):
            return outcome
        if isinstance(outcome, QueryResult):
            return ProbeCrashed(f"the query process returned {type(outcome).__name__}, expected {result_type.__name__}")
        return outcome

    async def _wait_for_rate_limit(self) -> None:
        now = asyncio.get_running_loop().time()
        start_at = max(now, self._next_start_at)
        self._next_start_at = start_at + 1 / MAX_QUERIES_PER_SECOND
        await asyncio.sleep(start_at - now)

    async def _run(self, query: MetricQuery) -> QueryOutcome:
        key = next(self._keys)
        self._open_queries[key] = query
        self._outcomes[key] = asyncio.get_running_loop().create_future()
        self._send_assignment(QueryAssignment(self._open_queries))
        try:
            return await self._outcomes[key]
        finally:
            del self._open_queries[key]
            del self._outcomes[key]
            self._send_assignment(QueryAssignment(self._open_queries))

    def _current_assignment(self) -> Record | None:
        return QueryAssignment(self._open_queries) if self._open_queries else None

    def _create_receiver(self) -> Callable[[bytes], None]:
        return frame_receiver(QueryReport, self._on_report, limits.MAX_PROBES_MESSAGE_BYTES)

    def _on_report(self, report: QueryReport) -> None:
        for key, outcome in report.outcomes.items():
            if key in self._outcomes and not self._outcomes[key].done():
                self._outcomes[key].set_result(outcome)
