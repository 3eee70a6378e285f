"""Finds a limit that a query cannot reach, so that the query would stay within it whatever happens to the service.

The usual case is `histogram_quantile`, which never exceeds the last finite bucket of its histogram. This module asks
the server for those buckets and for the query's recording rules, and `value_range` derives the range of the query.
"""

import math
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from itertools import chain
from typing import Final, NamedTuple, Protocol

from raftchaos.measurements.probe_failures import Comparison, LimitUnreachable
from raftchaos.probes.access.cpu_limit import call_with_cpu_limit
from raftchaos.probes.catalog.prometheus import PrometheusExpected
from raftchaos.probes.metrics.expressions import Call, Expression, HistogramQuantile, Metric, parse, walk
from raftchaos.probes.metrics.inspector import MetricsServer
from raftchaos.probes.metrics.promql import PromQlError, format_labels
from raftchaos.probes.metrics.value_range import ANY_VALUE, Interval, Labels, RangeCalculator, has_fixed_buckets

_MAX_RULE_DEPTH: Final = 3
"""Recording rules are followed through this many levels. A metric beyond them can have any value."""
_MAX_QUANTILES: Final = 8
"""Each quantile whose buckets are read costs up to two requests. Further ones can have any value."""
_AGGREGATIONS: Final = frozenset({"sum", "avg", "min", "max", "count", "quantile", "topk", "bottomk"})

_UnreachableLimits = Mapping[Comparison, tuple[float, float]]


class SeriesServer(MetricsServer, Protocol):
    """A server that also returns whole series."""

    async def series(self, query: str, at_ms: int) -> Sequence[tuple[Labels, float]]:
        """Evaluate an instant query, and return the labels and the value of each series."""
        ...


class _Buckets(NamedTuple):
    """The buckets of all histograms of one quantile."""

    quantile_range: Interval
    have_same_end: bool
    """Whether every histogram has the largest finite bucket."""


class _LastBuckets:
    """The upper bound of the last finite bucket of each histogram of one quantile."""

    def __init__(self, histograms: Sequence[tuple[Labels, float]]) -> None:
        self.histograms = histograms
        self.label_names = {name for labels, _ in histograms for name in labels}
        self._indexes: dict[tuple[str, ...], dict[tuple[str | None, ...], float]] = {}

    def largest(self, labels: Labels) -> float | None:
        """Return the largest bound among the histograms that can contribute to a series, or None if none can."""
        names = tuple(sorted(self.label_names & labels.keys()))
        if names not in self._indexes:
            ascending = sorted(self.histograms, key=lambda histogram: histogram[1])
            self._indexes[names] = {tuple(map(own_labels.get, names)): bound for own_labels, bound in ascending}
        return self._indexes[names].get(tuple(map(labels.get, names)))


async def find_unreachable_limit(
    query: str, limits: PrometheusExpected, server: SeriesServer, at_ms: int
) -> LimitUnreachable | None:
    """Return a limit that the query, or one of the series that it returns or aggregates at `at_ms`, can never break.

    A query that is not standard PromQL has no such limit. Neither has one without a metric, such as `vector(1)`, whose
    only purpose is to test the access to the server.

    Raises:
        ProbeUnavailableError: The server fails.
    """
    expression = call_with_cpu_limit(_parse_if_standard, query)
    if expression is None or not _metric_names([expression]):
        return None
    facts = _ServerFacts(server, at_ms)
    await facts.read(expression)
    all_labels: list[Labels] = [{}]
    if facts.has_different_buckets:
        await facts.read_each_histogram()
        all_labels += [labels for labels, _ in await server.series(query, at_ms)]
        if call_with_cpu_limit(facts.aggregates_quantiles, expression):
            # The histogram with the most buckets may reach the limit, while the slow requests are in another one.
            all_labels += facts.histogram_labels
    try:
        return call_with_cpu_limit(_first_unreachable_limit, expression, limits, facts, all_labels)
    except RecursionError:
        return None  # The query has hundreds of terms, or a recording rule depends on itself.


class _ServerFacts:
    """The recording rules and the histograms on which a query depends."""

    def __init__(self, server: SeriesServer, at_ms: int) -> None:
        self.rules: dict[str, list[Expression]] = {}
        self._server = server
        self._at_ms = at_ms
        self._buckets: dict[str, _Buckets] = {}
        self._last_buckets: dict[str, _LastBuckets] = {}

    @property
    def has_different_buckets(self) -> bool:
        """Whether the histograms end at different bounds, so that each series of the query has a range of its own."""
        ends = {buckets.quantile_range.high for buckets in self._buckets.values()}
        return len(ends) > 1 or not all(buckets.have_same_end for buckets in self._buckets.values())

    async def read(self, expression: Expression) -> None:
        """Read the rules of a query, and the buckets of its quantiles and of those in its rules."""
        expressions = [expression]
        asked_names = {""}  # A selector without a name has no rule.
        for _ in range(_MAX_RULE_DEPTH):
            names = _metric_names(expressions) - asked_names
            asked_names |= names
            expressions += await self._read_rules(names)
        quantiles = [part for tree in expressions for part in walk(tree) if isinstance(part, HistogramQuantile)]
        queries = list(dict.fromkeys(quantile.buckets_query for quantile in quantiles if has_fixed_buckets(quantile)))
        for query in queries[:_MAX_QUANTILES]:
            counts = await self._server.series(f"count by (le) ({query})", self._at_ms)
            if buckets := _summarize_buckets(counts):
                self._buckets[query] = buckets

    async def _read_rules(self, names: set[str]) -> list[Expression]:
        """Add the rules of these metrics, and return their expressions."""
        listed_rules = await self._server.recording_rules(sorted(names)) if names else ()
        added = []
        for name in sorted(names):
            queries = dict.fromkeys(rule.query for rule in listed_rules if rule.name == name)
            parsed = [call_with_cpu_limit(_parse_if_standard, query) for query in queries]
            expressions = [expression for expression in parsed if expression is not None]
            if expressions and len(expressions) == len(parsed):
                self.rules[name] = expressions
                added += expressions
        return added

    async def read_each_histogram(self) -> None:
        """Read the last bucket of each histogram, which is its quantile if all observations are beyond it."""
        for query in self._buckets:
            ones = f"group without () ({query})"
            only_infinite = f'{ones} and on (le) label_replace(vector(1), "le", "+Inf", "", "") or 0 * {ones}'
            histograms = await self._server.series(f"histogram_quantile(1, {only_infinite})", self._at_ms)
            if all(math.isfinite(bound) for _, bound in histograms):
                self._last_buckets[query] = _LastBuckets(histograms)

    @property
    def histogram_labels(self) -> list[Labels]:
        """The labels of the histograms that `read_each_histogram` has found."""
        return [labels for last_buckets in self._last_buckets.values() for labels, _ in last_buckets.histograms]

    def aggregates_quantiles(self, expression: Expression) -> bool:
        """Return whether a query or its rules may aggregate quantiles, so that the result does not show them all."""
        for tree in (expression, *chain.from_iterable(self.rules.values())):
            for part in walk(tree):
                if isinstance(part, Call) and part.function in _AGGREGATIONS:
                    has_quantile = any(isinstance(operand, HistogramQuantile) for operand in walk(part))
                    if has_quantile or not _metric_names([part]).isdisjoint(self.rules):
                        return True
        return False

    def has_histogram_for(self, labels: Labels) -> bool:
        """Return whether a series has a histogram of its own. Until it has, it may show a default value."""
        return any(
            not last_buckets.label_names.isdisjoint(labels) and last_buckets.largest(labels) is not None
            for last_buckets in self._last_buckets.values()
        )

    @property
    def bucket_queries(self) -> list[str]:
        """The `buckets_query` of each quantile whose buckets are known."""
        return list(self._buckets)

    def quantile_range(self, quantile: HistogramQuantile, labels: Labels) -> Interval | None:
        """Return the range of a quantile for a series, or None if none of its histograms belongs to that series."""
        buckets = self._buckets.get(quantile.buckets_query)
        if buckets is None:
            return ANY_VALUE
        last_buckets = self._last_buckets.get(quantile.buckets_query)
        if last_buckets is None or not self.has_histogram_for(labels):
            return buckets.quantile_range
        bound = last_buckets.largest(labels)
        return None if bound is None else Interval(buckets.quantile_range.low, bound)


def _parse_if_standard(query: str) -> Expression | None:
    try:
        return parse(query)
    except PromQlError:
        return None


def _metric_names(expressions: Sequence[Expression]) -> set[str]:
    return {part.name for expression in expressions for part in walk(expression) if isinstance(part, Metric)}


def _summarize_buckets(counts: Sequence[tuple[Labels, float]]) -> _Buckets | None:
    """Interpret the number of series for each `le`. Return None without classic buckets, as for native histograms."""
    histograms_by_bound: Counter[float] = Counter()
    for labels, count in counts:
        try:
            histograms_by_bound[float(labels["le"])] += round(count)
        except KeyError, ValueError:
            return None
    finite_bounds = [bound for bound in histograms_by_bound if math.isfinite(bound)]
    if not finite_bounds:
        return None
    last_bound = max(finite_bounds)
    # Prometheus takes the first bucket to begin at 0, unless its bound is negative.
    quantile_range = Interval(min(0, *finite_bounds), last_bound)
    return _Buckets(quantile_range, have_same_end=histograms_by_bound[last_bound] == histograms_by_bound[math.inf])


def _first_unreachable_limit(
    expression: Expression, limits: PrometheusExpected, facts: _ServerFacts, all_labels: Sequence[Labels]
) -> LimitUnreachable | None:
    calculator = RangeCalculator(facts.quantile_range, facts.rules)
    for labels in all_labels:
        unreachable = _unreachable_limits(limits, calculator.range_of(expression, labels))
        for comparison, (bound, nearest_value) in unreachable.items():
            without_buckets = RangeCalculator(lambda _quantile, _labels: ANY_VALUE, facts.rules)
            return LimitUnreachable(
                comparison=comparison,
                bound=bound,
                nearest_value=nearest_value,
                is_due_to_buckets=comparison
                not in _unreachable_limits(limits, without_buckets.range_of(expression, {})),
                labels=format_labels(labels),
            )
    for query in facts.bucket_queries:
        if unreachable_limit := _limit_beyond_one_quantile(expression, limits, facts, query):
            return unreachable_limit
    return None


def _limit_beyond_one_quantile(
    expression: Expression, limits: PrometheusExpected, facts: _ServerFacts, buckets_query: str
) -> LimitUnreachable | None:
    """Return a limit that the buckets of one quantile keep out of reach whenever the result comes from that quantile.

    In `A or B`, it does not help that B could break the limit, because Prometheus returns A.
    """

    def unreachable_with(own_range: Callable[[HistogramQuantile, Labels], Interval | None]) -> _UnreachableLimits:
        def quantile_range(quantile: HistogramQuantile, labels: Labels) -> Interval | None:
            return own_range(quantile, labels) if quantile.buckets_query == buckets_query else None

        return _unreachable_limits(limits, RangeCalculator(quantile_range, facts.rules).range_of(expression, {}))

    unreachable_without_buckets = unreachable_with(lambda _quantile, _labels: ANY_VALUE)
    for comparison, (bound, nearest_value) in unreachable_with(facts.quantile_range).items():
        if comparison not in unreachable_without_buckets:
            return LimitUnreachable(comparison, bound, nearest_value, is_due_to_buckets=True)
    return None


def _unreachable_limits(limits: PrometheusExpected, values: Interval | None) -> _UnreachableLimits:
    """Return each limit that no value breaks, with the value that is nearest to it. Reaching a limit breaks it."""
    unreachable: dict[Comparison, tuple[float, float]] = {}
    if values is None:
        return unreachable  # The query is always empty, which is reported as such.
    if limits.below is not None and -math.inf < values.high < limits.below:
        unreachable["below"] = (limits.below, values.high)
    if limits.above is not None and limits.above < values.low < math.inf:
        unreachable["above"] = (limits.above, values.low)
    if limits.equals is not None and values.low == values.high == limits.equals:
        unreachable["equals"] = (limits.equals, values.low)
    return unreachable
