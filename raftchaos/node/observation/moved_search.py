"""Searches a Prometheus for the metrics that moved during a task's faults.

A large server has millions of series, so no query selects all of them. The search learns the size of each job from the
statistics of its scrapes. It then reads job by job, beginning with the *related* ones, which the user's own queries
select, until it reaches its limit on series or time. The result names what was left out.
"""

import asyncio
import json
import math
import re
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from statistics import median_low
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftchaos.analytics.moved.comparison import Comparison, Period, Timeline, choose_step, compare, is_reliable
from raftchaos.analytics.moved.counters import DeclaredTypes, RawSeries, family_name, to_candidates
from raftchaos.analytics.results.moved import MovedMetrics, ReturnState, SearchProblem
from raftchaos.common import limits
from raftchaos.common.http_server.fair_queue import WORKER_THREAD_BUDGET
from raftchaos.common.identity.callers import caller_queue_class
from raftchaos.common.system.clock import Clock
from raftchaos.measurements.probe_failures import InvalidMonitoringResponse, MonitoringResponseTooLarge, QueryRejected
from raftchaos.probes.catalog.prometheus import PrometheusParameters
from raftchaos.probes.metrics.queries import (
    MAX_QUERY_READINGS,
    CounterNames,
    PackedSeries,
    QueryFailure,
    RangeResult,
    TooManySeries,
    describe_query_failure,
)
from raftchaos.probes.runtime.query_process import QueryProcess

MAX_SERIES: Final = 4_000
"""The number of series that one search reads. They take about 30 MiB of responses."""
MAX_SURVEYED_SERIES: Final = 50_000
"""The server is not even asked to count the series of a larger job. Only some related targets of it are read."""
_MAX_JOBS: Final = 40
_MAX_TARGETS_OF_LARGE_JOB: Final = 8
_MAX_SELECTORS: Final = 10
_MAX_GROUPS: Final = 10_000
"""The limit on the jobs of a server, and on the metric names of a job."""
_CHURN_FACTOR: Final = 3
"""A range may have this many times the series that one moment has, because pods are replaced."""
_LOOKBACK_SECONDS: Final = 300
"""Prometheus forgets a sample after this time, so no usable scrape interval is longer."""
_SURVEY_AFTER_FAULTS_SECONDS: Final = 60
"""Series are also counted this long after the faults, since a frozen target shows its new counters only then."""
_SCRAPE_SECONDS: Final = 1
"""A sample has the time at which its scrape began, so the latest second may be incomplete."""

_SCRAPE_SIZES: Final = "scrape_samples_post_metric_relabeling"
_WITHOUT_OBSERVERS: Final = 'unless on(job,instance) {__name__=~"(raftchaos|prometheus)_build_info",instance!=""}'
"""Drops the targets that are peers or Prometheus servers, whose metrics move because of the experiment itself."""
_IGNORED_NAMES: Final = ".*raftchaos.*|.*_(bucket|created|info)|(node_)?scrape_.*|go_(gc|memstats)_.*|ALERTS.*"
"""Our own metrics and rules, and those that repeat others or describe the monitoring."""


class _QueryError(Exception):
    """A query has failed. The message says why."""

    problem = SearchProblem.QUERY_FAILED


class _NoQueryApiError(_QueryError):
    """The server responds, but has refused even the simplest query."""

    problem = SearchProblem.NO_QUERY_API


class _TooLargeError(_QueryError):
    """A query or its result exceeds a limit."""


class _Job(NamedTuple):
    name: str
    series_count: float | None
    """The number of samples in one scrape of all targets, or None if the job is not scraped by this server."""
    related_selector: str | None


class MovedSearch:
    """One search of one server."""

    def __init__(
        self,
        queries: QueryProcess,
        clock: Clock,
        server: PrometheusParameters,
        faults: Period,
        other_faults: Sequence[Period],
    ) -> None:
        """Prepare the search. The periods are in seconds on `clock`, and the query of `server` is not used."""
        self._queries = queries
        self._clock = clock
        self._server = server
        # These three are on the server's clock once `_adopt_server_clock` has run.
        self._faults = faults
        self._other_faults = other_faults
        self._now = clock.wall()
        self._clock_offset = 0
        self._remaining_series = MAX_SERIES
        self._comparison = Comparison()
        self._jobs: list[_Job] = []
        self._timelines: dict[str, Timeline] = {}  # By the name of each job that was compared.
        self._searched_jobs: set[str] = set()
        self._partial_jobs: set[str] = set()

    async def run(self, selectors: Sequence[str], turn: asyncio.Semaphore) -> MovedMetrics:
        """Search for at most `limits.MOVED_METRICS_TIMEOUT`. After a failure, return what was found until then.

        Args:
            selectors: The selectors of the user's queries, with the most relevant first.
            turn: Limits the number of searches at a time. The wait for it counts toward the time limit.
        """
        try:
            async with asyncio.timeout(limits.MOVED_METRICS_TIMEOUT), turn:
                await self._search(selectors)
        except TimeoutError:
            return replace(self._result(), problem=SearchProblem.TIME_LIMIT)
        except _QueryError as error:
            return replace(self._result(), problem=error.problem, problem_detail=str(error))
        return self._result()

    async def _search(self, selectors: Sequence[str]) -> None:
        await self._adopt_server_clock()
        self._jobs = await self._find_jobs(selectors)
        # Many compatible servers have no metadata. The readings then decide what is a counter.
        declared = await self._queries.counter_names(self._server)
        types = DeclaredTypes()
        if isinstance(declared, CounterNames):
            types = DeclaredTypes(declared.names, declared.gauges)
        jobs = self._jobs[:_MAX_JOBS]
        for position, job in enumerate(jobs):
            try:
                await self._search_job(job, self._remaining_series // _share_count(jobs[position:]), types)
            except _TooLargeError:
                continue  # The result lists the job as omitted.
            self._searched_jobs.add(job.name)

    async def _adopt_server_clock(self) -> None:
        """Convert the periods to the server's clock, if that differs by more than the query's duration explains."""
        sent_at = int(self._clock.wall())
        outcome = await self._queries.query_now(self._parameters("vector(1)"), max_series=1)
        if isinstance(outcome, InvalidMonitoringResponse | QueryRejected):
            raise _NoQueryApiError(describe_query_failure(outcome))
        present = _checked(outcome)
        server_time = present.start + present.lag
        local_time = min(max(server_time, sent_at), math.ceil(self._clock.wall()))
        offset = server_time - local_time
        self._clock_offset = offset
        self._now = present.start - _SCRAPE_SECONDS
        self._faults = (self._faults[0] + offset, self._faults[1] + offset)
        self._other_faults = [(start + offset, end + offset) for start, end in self._other_faults]

    async def _find_jobs(self, selectors: Sequence[str]) -> list[_Job]:
        """Return the related jobs and then the others. Small ones come first, and leave their share to the rest."""
        sizes = await self._survey(f"sum by(job) ({_SCRAPE_SIZES} {_WITHOUT_OBSERVERS})", "job")
        related: dict[str, str] = {}
        for selector in selectors[:_MAX_SELECTORS]:
            try:
                names = await self._survey(f"count by(job) ({selector} {_WITHOUT_OBSERVERS})", "job")
            except _TooLargeError:
                continue  # Its jobs only lose their priority.
            related = dict.fromkeys(names, selector) | related
        jobs = [_Job(name, sizes.get(name), related.get(name)) for name in {*sizes, *related}]
        return sorted(jobs, key=lambda job: (job.related_selector is None, job.series_count or 0, job.name))

    async def _search_job(self, job: _Job, max_series: int, types: DeclaredTypes) -> None:
        matchers = await self._target_matchers(job)
        selector = f'{{{matchers},__name__!="",__name__!~"{_IGNORED_NAMES}"}}'
        counts = await self._survey(f"count by(__name__) ({selector} {_WITHOUT_OBSERVERS})", "__name__")
        if not counts:
            return
        sample_name = "up" if "up" in counts else min(counts, key=counts.__getitem__)
        step = choose_step(await self._scrape_seconds(_selector(matchers, [sample_name])), self._faults)
        timeline = Timeline(self._faults, self._other_faults, step, self._now)
        batches = _plan_batches(counts, matchers, max_series, MAX_QUERY_READINGS // len(timeline.times))
        unread_names = set(counts)
        series: list[RawSeries] = []
        for names in batches:
            if self._remaining_series <= 0:
                break
            try:
                series += await self._read(_batch_query(matchers, names), timeline)
            except _TooLargeError:
                continue  # The result lists the job as partial.
            unread_names.difference_update(names)
        if unread_names and not series:
            raise _TooLargeError(f"each metric of the job {job.name} has too many series")
        if unread_names:
            self._partial_jobs.add(job.name)
        candidates = to_candidates(series, types, timeline)  # This is lazy, so it too runs in the thread.
        comparison = await WORKER_THREAD_BUDGET.run_in_thread(caller_queue_class(), compare, candidates, timeline)
        self._comparison.extend(comparison)
        self._timelines[job.name] = timeline

    async def _target_matchers(self, job: _Job) -> str:
        """Return the label matchers for a job, or for some related targets of one that is or may be large."""
        matchers = f"job={_quoted(job.name)}"
        if job.series_count is None:
            self._partial_jobs.add(job.name)
            return f"{matchers},{await self._related_matcher(job)}"
        if job.series_count <= MAX_SURVEYED_SERIES:
            return matchers
        instances = []
        if job.related_selector is not None:
            related_sizes = f"{_SCRAPE_SIZES}{{{matchers}}} and on(job,instance) {job.related_selector}"
            sizes = await self._survey(related_sizes, "instance")
            instances = sorted(sizes, key=sizes.__getitem__)[:_MAX_TARGETS_OF_LARGE_JOB]
            while sum(sizes[instance] for instance in instances) > MAX_SURVEYED_SERIES:
                instances.pop()
        if not instances:
            raise _TooLargeError(f"the job {job.name} has too many series")
        self._partial_jobs.add(job.name)
        return f"{matchers},instance=~{_any_of(instances)}"

    async def _related_matcher(self, job: _Job) -> str:
        """Return a label matcher for a few related targets of a job whose size is unknown, as when it is pushed.

        Series without a job, such as those of recording rules, have no targets. Only the related metrics are read.
        """
        label = "instance" if job.name else "__name__"
        query = f"count by(job,{label}) ({job.related_selector})"
        groups = await self._query(query, self._survey_times(), _MAX_GROUPS)
        values = sorted(group.labels.get(label, "") for group in groups if group.labels.get("job", "") == job.name)
        return f"{label}=~{_any_of(values[:_MAX_TARGETS_OF_LARGE_JOB])}"

    async def _scrape_seconds(self, selector: str) -> int:
        """Return the median time between two samples around the start of the faults."""
        faults_start = int(self._faults[0])
        seconds = range(faults_start - _LOOKBACK_SECONDS, faults_start + _LOOKBACK_SECONDS)
        series = await self._query(f"max(idelta(timestamp({selector})[3s:1s])) > 0", seconds, max_series=1)
        intervals = list(filter(math.isfinite, series[0].readings())) if series else []
        return min(max(1, round(median_low(intervals))), _LOOKBACK_SECONDS) if intervals else _LOOKBACK_SECONDS

    async def _survey(self, query: str, label: str) -> dict[str, float]:
        """Return the largest value of each series before, during and after the faults, by the value of a label."""
        return {
            series.labels.get(label, ""): max(filter(math.isfinite, series.readings()), default=0)
            for series in await self._query(query, self._survey_times(), _MAX_GROUPS)
        }

    def _survey_times(self) -> range:
        start = int(self._faults[0])
        end = max(start, int(min(self._faults[1] + _SURVEY_AFTER_FAULTS_SECONDS, self._now)))
        return range(start, end + 1, max(1, (end - start) // 2))

    async def _read(self, query: str, timeline: Timeline) -> list[RawSeries]:
        raw_series = []
        for series in await self._query(query, timeline.times, self._remaining_series):
            labels = dict(series.labels)
            name = labels.pop("__name__", "")
            raw_series.append(RawSeries(name, labels, series.readings()))
        self._remaining_series -= len(raw_series)
        return raw_series

    async def _query(self, query: str, times: range, max_series: int) -> Sequence[PackedSeries]:
        if times[0] < 0:
            raise _QueryError("its clock is not set")
        outcome = await self._queries.query_range(
            self._parameters(query), start=times[0], end=times[-1], step=times.step, max_series=max_series
        )
        return _checked(outcome).series

    def _parameters(self, query: str) -> PrometheusParameters:
        if len(query) > limits.MAX_PROBE_TEXT_LENGTH:
            raise _TooLargeError("a query is too long")
        return replace(self._server, query=query)

    def _result(self) -> MovedMetrics:
        comparison = self._comparison
        start, end = self._faults
        states = Counter(metric.state for metric in comparison.moved)
        history_readings = median_low(comparison.history_lengths or [0])
        pending_times = [
            timeline.settled_at + _SCRAPE_SECONDS
            for timeline in self._timelines.values()
            if self._now < timeline.settled_at <= timeline.next_fault_at
        ]
        return MovedMetrics(
            server=self._server.url,
            faults_start_ms=self._local_ms(start),
            faults_end_ms=self._local_ms(end),
            metrics=tuple(
                replace(metric, start_ms=self._local_ms(metric.start_ms / 1000)) for metric in comparison.most_notable()
            ),
            moved_series=len(comparison.moved),
            not_returned_series=states[ReturnState.NOT_RETURNED],
            still_away_series=states[ReturnState.STILL_AWAY],
            compared_series=len(comparison.history_lengths),
            history_readings=history_readings,
            is_reliable=is_reliable(history_readings),
            compared_jobs=tuple(self._timelines),
            coarse_jobs=tuple(job for job, timeline in self._timelines.items() if timeline.run_seconds > end - start),
            partial_jobs=tuple(job for job in self._timelines if job in self._partial_jobs),
            omitted_jobs=tuple(job.name for job in self._jobs if job.name not in self._searched_jobs),
            sparse_series=comparison.sparse_series,
            has_other_faults=any(since < end and until > start for since, until in self._other_faults),
            complete_at_ms=self._local_ms(max(pending_times)) if pending_times else None,
        )

    def _local_ms(self, server_time: float) -> int:
        return round(1000 * (server_time - self._clock_offset))


def _plan_batches(counts: Mapping[str, float], matchers: str, max_series: int, max_per_query: int) -> list[list[str]]:
    """Choose the metrics of a job to read, and return the names for each query.

    Metrics with few series come first, so one with a label of high cardinality does not displace all others. The sum
    and the count of a histogram stay together.

    Args:
        counts: The number of series of each metric.
        matchers: The job's label matchers, which count toward the length of a query.
    """
    families: dict[str, list[str]] = defaultdict(list)
    for name in sorted(counts):
        families[family_name(name)].append(name)

    def size(names: Sequence[str]) -> float:
        return sum(counts[name] for name in names)

    def fits_one_query(names: Sequence[str]) -> bool:
        is_short = len(_batch_query(matchers, names)) <= limits.MAX_PROBE_TEXT_LENGTH
        return is_short and _CHURN_FACTOR * size(names) <= max_per_query

    batches: list[list[str]] = []
    total = 0.0
    for names in sorted(families.values(), key=size):
        total += size(names)
        if total > max_series or size(names) > max_per_query:
            break
        if batches and fits_one_query(batches[-1] + names):
            batches[-1] += names
        else:
            batches.append(names)
    return batches


def _share_count(jobs: Sequence[_Job]) -> int:
    """Return among how many the remaining series are shared. While related jobs remain, all others count as one."""
    related_count = sum(job.related_selector is not None for job in jobs)
    return min(related_count + 1, len(jobs)) if related_count else len(jobs)


def _checked(outcome: RangeResult | QueryFailure) -> RangeResult:
    if isinstance(outcome, RangeResult):
        return outcome
    if isinstance(outcome, TooManySeries | MonitoringResponseTooLarge):
        raise _TooLargeError(describe_query_failure(outcome))
    raise _QueryError(describe_query_failure(outcome))


def _batch_query(matchers: str, names: Sequence[str]) -> str:
    return f"{_selector(matchers, names)} {_WITHOUT_OBSERVERS}"


def _selector(matchers: str, names: Sequence[str]) -> str:
    return f"{{{matchers},__name__=~{_any_of(names)}}}"


def _any_of(values: Sequence[str]) -> str:
    return _quoted("|".join(map(re.escape, values)))


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)
