"""Asks a Prometheus-compatible server how old the samples behind a query are, and how often they are scraped.

All of this is derived from the samples' timestamps with ordinary instant queries, because many compatible servers have
no targets API, and because a target's settings do not say when its samples arrive. All times are the server's, so the
clock of this machine does not matter. Only recording rules need another API.

A recording rule is followed to its inputs, as they were when the rule last ran. Its own samples would hide its window.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from statistics import median_high
from typing import Final, NamedTuple, Protocol

from raftchaos.measurements.probe_failures import (
    QueryNotUnderstood,
    QueryTooComplex,
    RangeTooShort,
    RecordingRuleUnknown,
    ScrapeIntervalUnknown,
    SeriesNotScraped,
)
from raftchaos.probes.access.cpu_limit import call_with_cpu_limit
from raftchaos.probes.access.interface import ProbeUnavailableError
from raftchaos.probes.metrics.promql import PromQlError, Selector, find_selectors
from raftchaos.probes.results.metric_timing import MetricReading, QueryTiming, SeriesCounts

_MAX_SELECTORS: Final = 32
"""The limit on the selectors of a query and its recording rules. Each costs up to two requests in every check."""
_REFERENCE_OFFSET_MS: Final = 3_600_000
"""A selector that looks this much further back than another serves as a reference value, such as yesterday's rate."""
_METADATA_SUFFIXES: Final = ("_info", "_labels")
"""By convention, such metrics are always 1, and are joined to others only for their labels."""
_RULE_NAME_COLONS: Final = 2
"""By convention, the name of a recording rule has the form `level:metric:operations`."""
_SCRAPE_DURATION_MS: Final = 1_000
"""A sample has the time at which its scrape began, so a rule that ran within this time may not have seen it."""
_MEASURED_INTERVALS: Final = 3
"""The scrape interval is the median of this many, because one of them may contain a failed scrape."""
_INTERVAL_TOLERANCE: Final = 0.05
"""The share by which a measured interval may be off, because scrapes are late on a busy server."""
_STALE_SERIES_LOOKBACK_MS: Final = 300_000
"""A selector that had series within this time, and has none now, has lost its target."""


class RecordingRule(NamedTuple):
    """A rule whose results the server stores as a metric."""

    name: str
    query: str
    interval_ms: int


class MetricsServer(Protocol):
    """The requests that an inspector makes. Both methods raise `ProbeUnavailableError` if the server fails."""

    async def values(self, query: str, at_ms: int) -> Mapping[str, float]:
        """Evaluate an instant query, and return the value of each series by its label `fact`."""
        ...

    async def recording_rules(self, names: Sequence[str]) -> Sequence[RecordingRule]:
        """Return at least the rules with these names, or none if the server does not publish its rules."""
        ...


@dataclass
class _Input:
    """A selector on which a query depends."""

    selector: Selector
    rule_inputs: list[_Input] = field(default_factory=list)
    """If recording rules produce the selected series, the selectors of those rules."""
    interval_ms: int | None = None
    """The interval of those rules, or else that of the scrapes. None while it is unknown."""
    has_had_series: bool = False
    is_target_health: bool = False
    """Whether this is the metric `up` in place of other series. It has a sample even if the scrape has failed."""


class _Samples(NamedTuple):
    """The latest samples of one selector. See `MetricReading` for the fields."""

    begin_ms: int
    complete_until_ms: int
    newest_ms: int
    counts: SeriesCounts


class Inspection(NamedTuple):
    """The times that a value describes, and the reason why a value within its limits would prove nothing, if any."""

    reading: MetricReading
    problem: RangeTooShort | SeriesNotScraped | None


class QueryInspector:
    """Determines the times that the values of one query describe. It remembers the intervals and the rules."""

    def __init__(self, query: str, server: MetricsServer) -> None:
        self._query = query
        self._server = server
        self._inputs: list[_Input] | None = None
        self._selector_count = 0
        self._target_inputs: list[_Input] = []
        """The metric `up` for each scraped input, which stands in for the inputs while none of them has a series."""

    async def inspect(self, at_ms: int) -> Inspection:
        """Return what the query's value describes if it is evaluated at `at_ms` on the server's clock.

        Evaluate the query afterwards: a scrape that ends in between then only makes the value newer than is stated.

        Raises:
            ProbeUnavailableError: The server fails, or the timing cannot be determined.
        """
        if self._inputs is None:
            self._selector_count = 0
            self._inputs = await self._resolve(self._query)
            self._target_inputs = [_target_health(scraped.selector) for scraped in _scraped(self._inputs)]
        if not self._inputs:
            return Inspection(MetricReading(QueryTiming(), at_ms, at_ms, at_ms, at_ms), None)
        samples = await self._latest_samples(self._inputs, at_ms, at_ms)
        if not samples:
            return await self._inspect_without_series(self._inputs, at_ms)
        return _inspection(self._inputs, self._inputs, samples, at_ms)

    async def _inspect_without_series(self, inputs: list[_Input], at_ms: int) -> Inspection:
        """Take the times from the scrapes of the targets, because the value rests on the absence of series.

        That is normal for a counter of errors that is created with the first error. If the series did exist, their
        target is down, and a `rate` of its old samples still looks good.
        """
        for source in _scraped(inputs):
            if not source.has_had_series:
                lookback_ms = max(source.selector.window_ms, _STALE_SERIES_LOOKBACK_MS)
                query = f"count(count_over_time({source.selector.text}[{lookback_ms}ms]))"
                source.has_had_series = bool(await self._server.values(query, at_ms))
        not_scraped = SeriesNotScraped(inputs[0].selector.text)
        samples = await self._latest_samples(self._target_inputs, at_ms, at_ms)
        if not samples:
            raise ProbeUnavailableError(not_scraped)
        inspection = _inspection(inputs, self._target_inputs, samples, at_ms)
        is_stale = any(source.has_had_series for source in _scraped(inputs)) or not inspection.reading.counts.targets
        return inspection._replace(problem=not_scraped) if is_stale else inspection

    async def _resolve(self, query: str) -> list[_Input]:
        """Return the inputs of a query, and recursively those of the recording rules that it uses."""
        try:
            selectors = _relevant(call_with_cpu_limit(find_selectors, query))
        except PromQlError as error:
            raise ProbeUnavailableError(QueryNotUnderstood(str(error))) from None
        self._selector_count += len(selectors)
        if self._selector_count > _MAX_SELECTORS:  # This also ends the recursion of a rule that refers to itself.
            raise ProbeUnavailableError(QueryTooComplex(_MAX_SELECTORS))
        names = sorted({selector.name for selector in selectors if selector.name})
        rules = await self._server.recording_rules(names) if names else ()
        inputs = []
        for selector in selectors:
            source = _Input(selector)
            own_rules = [rule for rule in rules if rule.name == selector.name]
            for rule_query in dict.fromkeys(rule.query for rule in own_rules):
                source.rule_inputs += await self._resolve(rule_query)
            if own_rules:
                source.interval_ms = max(rule.interval_ms for rule in own_rules)
            elif selector.name.count(":") >= _RULE_NAME_COLONS:
                raise ProbeUnavailableError(RecordingRuleUnknown(selector.name))
            inputs.append(source)
        return inputs

    async def _latest_samples(self, inputs: list[_Input], earliest_ms: int, latest_ms: int) -> list[_Samples]:
        """Return the samples of the scraped selectors that have series, for an evaluation between these two times."""
        samples = []
        for source in inputs:
            selector = source.selector
            newest_at_ms = latest_ms - selector.offset_ms
            oldest_at_ms = earliest_ms - selector.offset_ms - selector.step_ms
            facts = await self._server.values(_facts_query(source), newest_at_ms)
            if not facts:
                # A rule stores nothing if its result is empty, but that result still rests on the rule's inputs.
                last_evaluation_ms = oldest_at_ms - (source.interval_ms or 0) - _SCRAPE_DURATION_MS
                samples += await self._latest_samples(source.rule_inputs, last_evaluation_ms, newest_at_ms)
                continue
            source.has_had_series = True
            newest_ms = round(1000 * facts["newest"])
            oldest_ms: int | None = round(1000 * facts["oldest"])
            if oldest_at_ms != newest_at_ms:
                oldest_ms = await self._oldest_sample_ms(selector, oldest_at_ms)
            if oldest_ms is None:
                oldest_ms = oldest_at_ms  # The series did not exist yet.
            if source.rule_inputs:
                samples += await self._latest_samples(source.rule_inputs, oldest_ms - _SCRAPE_DURATION_MS, newest_ms)
                continue
            if source.interval_ms is None:
                source.interval_ms = await self._measure_interval_ms(selector, round(1000 * facts["oldest"]))
            counts = SeriesCounts(
                targets=int(facts.get("targets", 0)),
                counters=int(facts.get("counters", 0)),
                resets=int(facts.get("resets", 0)),
            )
            begin_ms = min(oldest_ms, earliest_ms - selector.offset_ms - selector.window_ms)
            samples.append(_Samples(begin_ms, oldest_ms, newest_ms, counts))
        return samples

    async def _measure_interval_ms(self, selector: Selector, oldest_ms: int) -> int | None:
        """Return the scrape interval of the slowest series, or None if no series has two samples.

        Just before the oldest of the latest samples, the oldest one is its predecessor. If the series have different
        intervals, this leads to the slowest series after one step.
        """
        intervals_ms = []
        for _ in range(_MEASURED_INTERVALS):
            previous_ms = await self._oldest_sample_ms(selector, oldest_ms - 1)
            if previous_ms is None:
                break
            intervals_ms.append(oldest_ms - previous_ms)
            oldest_ms = previous_ms
        if not intervals_ms:
            return None
        interval_ms = median_high(intervals_ms)
        # Scrapes are not evenly spaced, but intervals are nearly always whole seconds.
        return round(interval_ms, -3) or interval_ms

    async def _oldest_sample_ms(self, selector: Selector, at_ms: int) -> int | None:
        values = await self._server.values(f"min(timestamp({selector.text}))", at_ms)
        return next((round(1000 * seconds) for seconds in values.values()), None)


def _relevant(selectors: Sequence[Selector]) -> list[Selector]:
    """Return the selectors that can show a change of the service, leaving out reference values and metadata."""
    current = [selector for selector in selectors if not selector.has_fixed_time]
    if selectors and not current:
        raise PromQlError("@")
    min_offset_ms = min((selector.offset_ms for selector in current), default=0)
    current = [selector for selector in current if selector.offset_ms - min_offset_ms < _REFERENCE_OFFSET_MS]
    return [selector for selector in current if not selector.name.endswith(_METADATA_SUFFIXES)] or current


def _all(inputs: Sequence[_Input]) -> Iterator[_Input]:
    for source in inputs:
        yield source
        yield from _all(source.rule_inputs)


def _scraped(inputs: Sequence[_Input]) -> Iterator[_Input]:
    return (source for source in _all(inputs) if not source.rule_inputs)


def _target_health(selector: Selector) -> _Input:
    """Return the metric `up` of the targets that may have the selected series."""
    up_selector = selector._replace(name="up", text=f"up{selector.target_matchers}", function=None)
    return _Input(up_selector, is_target_health=True)


def _facts_query(source: _Input) -> str:
    """Return a query with one series for each fact about a selector. It returns nothing if the selector is empty."""
    selector = source.selector
    series = selector.text
    scraped_series = f"{series} == 1" if source.is_target_health else series
    facts = {
        "oldest": f"min(timestamp({series}))",
        "newest": f"max(timestamp({series}))",
        "targets": f"count(count by (job, instance) ({scraped_series}))",
    }
    if selector.is_counter_rate:
        facts["counters"] = f"count({series})"
        facts["resets"] = f"sum(resets({series}[{selector.range_ms}ms])) and count({series})"
    return " or ".join(f'label_replace({query}, "fact", "{fact}", "", "")' for fact, query in facts.items())


def _inspection(inputs: list[_Input], measured: list[_Input], samples: Sequence[_Samples], at_ms: int) -> Inspection:
    """Combine the samples of all selectors. `measured` are the inputs from which the samples come."""
    known_intervals_ms = [source.interval_ms for source in _scraped(measured) if source.interval_ms]
    if not known_intervals_ms:
        raise ProbeUnavailableError(ScrapeIntervalUnknown(inputs[0].selector.text))
    default_interval_ms = max(known_intervals_ms)
    timing = _timing_of(inputs, default_interval_ms)
    complete_until_ms = min(sample.complete_until_ms for sample in samples)
    # The window may also include that of a selector without series, or the range over the results of a rule.
    begin_ms = min(at_ms - timing.window_ms, *(sample.begin_ms for sample in samples))
    if any(source.rule_inputs and source.selector.window_ms for source in _all(inputs)):
        begin_ms = min(begin_ms, at_ms - timing.window_ms - timing.delay_ms)
    reading = MetricReading(
        timing=timing,
        now_ms=at_ms,
        begin_ms=max(0, begin_ms),
        complete_until_ms=max(0, complete_until_ms),
        newest_ms=max(sample.newest_ms for sample in samples),
        counts=SeriesCounts(
            targets=sum(sample.counts.targets for sample in samples),
            counters=sum(sample.counts.counters for sample in samples),
            resets=sum(sample.counts.resets for sample in samples),
        ),
    )
    return Inspection(reading, _find_short_range(inputs, default_interval_ms))


def _timing_of(inputs: Sequence[_Input], default_interval_ms: int) -> QueryTiming:
    """Return the timing of a query, which is the worst of its inputs in each respect."""
    timings = []
    for source in inputs:
        selector = source.selector
        interval_ms = source.interval_ms or default_interval_ms
        if source.rule_inputs:
            inner = _timing_of(source.rule_inputs, default_interval_ms)
        else:
            inner = QueryTiming(covered_ms=_covered_ms(selector, interval_ms))
        timings.append(
            QueryTiming(
                interval_ms=max(inner.interval_ms, interval_ms, selector.step_ms),
                window_ms=inner.window_ms + selector.window_ms,
                covered_ms=inner.covered_ms,
                delay_ms=inner.delay_ms + interval_ms + selector.step_ms + max(0, selector.offset_ms),
            )
        )
    return QueryTiming(
        interval_ms=max(timing.interval_ms for timing in timings),
        window_ms=max(timing.window_ms for timing in timings),
        covered_ms=min(timing.covered_ms for timing in timings),
        delay_ms=max(timing.delay_ms for timing in timings),
    )


def _covered_ms(selector: Selector, interval_ms: int) -> int:
    """Return the time that certainly lies between the first and the last sample that a function of a counter uses."""
    if not selector.is_counter_rate:
        return 0
    if selector.function == "irate":
        return interval_ms
    return max(1, selector.range_ms // interval_ms - 1) * interval_ms


def _find_short_range(inputs: Sequence[_Input], default_interval_ms: int) -> RangeTooShort | None:
    """Return a range that at times has too few samples for a result. `or vector(0)` would hide that."""
    for source in _all(inputs):
        selector = source.selector
        interval_ms = source.interval_ms or default_interval_ms
        min_range_ms = 2 * interval_ms if selector.is_counter_rate else interval_ms
        if 0 < selector.range_ms < (1 - _INTERVAL_TOLERANCE) * min_range_ms:
            return RangeTooShort(selector.range_ms / 1000, interval_ms / 1000, min_range_ms / 1000)
    return None
