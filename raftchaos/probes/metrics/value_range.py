"""Computes the range of the values that a PromQL query can ever return, by interval arithmetic. Nothing here does I/O.

A range may be too wide, but never too narrow: whatever has no rule here can have any value. A limit outside the range
is therefore certainly out of the query's reach. NaN is no value in this sense, because it breaks no limit.

In this module, None is the range of an expression that never returns a series.
"""

import math
import operator
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from raftchaos.probes.metrics.expressions import (
    COMPARISONS,
    Call,
    Expression,
    HistogramQuantile,
    Metric,
    Number,
    Operation,
    String,
    TimeModifier,
    walk,
)

Labels = Mapping[str, str]


class Interval(NamedTuple):
    """The numbers from `low` to `high`, including both. Either may be infinite."""

    low: float
    high: float


ANY_VALUE: Final = Interval(-math.inf, math.inf)
_ZERO: Final = Interval(0, 0)
_ONE: Final = Interval(1, 1)
_SHARE: Final = Interval(0, 1)

_ARITHMETIC: Final[Mapping[str, Callable[[float, float], float]]] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
}
_MIRRORED: Final = {"==": "==", "!=": "!=", "<": ">", "<=": ">=", ">": "<", ">=": "<="}
_NEGATED: Final = {"==": "!=", "!=": "==", "<": ">=", "<=": ">", ">": "<=", ">=": "<"}

_AVERAGING_FUNCTIONS: Final = frozenset(
    {"avg", "min", "max", "topk", "bottomk", "sort", "sort_desc", "vector"}
    | {"avg_over_time", "min_over_time", "max_over_time", "last_over_time"}
)
"""The functions whose values lie between the smallest and the largest value of their last argument."""
_COUNTING_FUNCTIONS: Final = {
    "count": Interval(1, math.inf),
    "count_over_time": Interval(1, math.inf),
    "group": _ONE,
    "present_over_time": _ONE,
    "changes": Interval(0, math.inf),
    "resets": Interval(0, math.inf),
    "rate": Interval(0, math.inf),
    "irate": Interval(0, math.inf),
    "increase": Interval(0, math.inf),
}
"""The functions that count series, samples or events, with their ranges."""
_ROUNDING_FUNCTIONS: Final[Mapping[str, Callable[[float], float]]] = {
    "ceil": math.ceil,
    "floor": math.floor,
    "round": lambda value: math.floor(value + 0.5),
}
_FUNCTIONS_THAT_KEEP_BUCKETS: Final = frozenset(
    {"sum", "sum_over_time", "rate", "irate", "increase", "delta", "idelta", "label_replace", "label_join"}
    | _AVERAGING_FUNCTIONS
)
"""Other functions may create buckets as values arrive, like `prometheus_buckets` of VictoriaMetrics."""


def has_fixed_buckets(quantile: HistogramQuantile) -> bool:
    """Return whether the buckets that a quantile has now are also those that it has for other observations."""
    for part in walk(quantile.buckets):
        if isinstance(part, Call) and part.function not in _FUNCTIONS_THAT_KEEP_BUCKETS:
            return False
        if isinstance(part, Operation) and part.operator in (*COMPARISONS, "and", "unless"):
            return False
    return True


class RangeCalculator:
    """Computes ranges from what is known about a server's histograms and recording rules."""

    def __init__(
        self,
        quantile_range: Callable[[HistogramQuantile, Labels], Interval | None],
        rules: Mapping[str, Sequence[Expression]],
    ) -> None:
        """Create the calculator.

        Args:
            quantile_range: Returns the range of a quantile for those histograms that do not contradict the labels.
            rules: The expressions of the recording rules of each metric.
        """
        self._quantile_range = quantile_range
        self._rules = rules

    def range_of(self, expression: Expression, labels: Labels) -> Interval | None:
        """Return the range of the series that has these labels, or without labels that of all series.

        An aggregation is given the range that it has if only the series with these labels contribute to it.
        """
        match expression:
            case Number(value) if not math.isnan(value):
                return Interval(value, value)
            case Metric(name, matchers) if name in self._rules:
                selected = {label: value for label, comparison, value in matchers if comparison == "="}
                if not any(_excludes(matcher, labels) for matcher in matchers):
                    selected = {**labels, **selected}
                return _union(self.range_of(rule, selected) for rule in self._rules[name])
            case TimeModifier(operand):
                return self.range_of(operand, labels)
            case HistogramQuantile() if self._is_share(expression.quantile):
                return self._quantile_range(expression, labels)
            case Call():
                return self._range_of_call(expression, labels)
            case Operation():
                return self._range_of_operation(expression, labels)
            case _:
                return ANY_VALUE

    def _is_share(self, expression: Expression) -> bool:
        """Return whether a quantile's parameter is between 0 and 1. Otherwise, the quantile is infinite."""
        values = self.range_of(expression, {})
        return values is not None and values.low >= 0 and values.high <= 1

    def _range_of_call(self, call: Call, labels: Labels) -> Interval | None:
        match call.function, call.arguments:
            case "absent" | "absent_over_time", _:
                return _ONE
            case "scalar", [operand]:
                return self.range_of(operand, labels) or self.range_of(operand, {})
            case "label_replace", [_, String(target), String(value), _, _] if (
                _sets_constant_label(call) and labels.get(target, value) != value
            ):
                return None  # The series comes from another operand of an `or`.
            case "label_replace" | "label_join", [operand, String(target), *_]:
                return self.range_of(operand, {label: value for label, value in labels.items() if label != target})
            case "quantile" | "quantile_over_time", [quantile, operand] if self._is_share(quantile):
                return self.range_of(operand, labels)
            case "sum", [operand] if _has_one_series_per_group(operand, call.by or frozenset()) and not call.without:
                return self.range_of(operand, labels)
            case function, [*_, operand] if function in _AVERAGING_FUNCTIONS:
                return self.range_of(operand, labels)
            case function, [operand, *parameters] if function.startswith("clamp") or not parameters:
                values = self.range_of(operand, labels)
                bounds = [self.range_of(parameter, {}) or ANY_VALUE for parameter in parameters]
                return _apply(function, values, bounds)
            case _:
                return ANY_VALUE

    def _range_of_operation(self, operation: Operation, labels: Labels) -> Interval | None:
        if operation.operator == "or":
            return _union((self.range_of(operation.left, labels), self.range_of(operation.right, labels)))
        if operation.operator == "unless":
            return self.range_of(operation.left, labels)
        if operation.operator == "and":
            return None if self.range_of(operation.right, {}) is None else self.range_of(operation.left, labels)
        if _divides_part_by_whole(operation):
            return _SHARE
        if operation.has_matching:  # The other labels of a result need not be those of its operands.
            labels = {label: value for label, value in labels.items() if label in operation.shared_labels}
        left, right = (
            _ONE if operation.has_matching and _is_info_metric(operand) else self.range_of(operand, labels)
            for operand in (operation.left, operation.right)
        )
        if left is None or right is None:
            return None
        if operation.operator not in COMPARISONS:
            return _calculate(operation.operator, left, right)
        if operation.returns_bool:
            can_hold = _filter(operation.operator, left, right) is not None
            can_fail = _filter(_NEGATED[operation.operator], left, right) is not None
            return Interval(0 if can_fail else 1, 1 if can_hold else 0)
        if _is_scalar(operation.left):
            return _filter(_MIRRORED[operation.operator], right, left)
        return _filter(operation.operator, left, right)


def _excludes(matcher: tuple[str, str, str], labels: Labels) -> bool:
    """Return whether a matcher is known to reject the series with these labels."""
    label, comparison, value = matcher
    if label not in labels:
        return False
    unescaped = value.replace("\\\\", "\\")
    pattern = unescaped if comparison in ("=~", "!~") else re.escape(unescaped)
    try:
        is_match = re.fullmatch(pattern, labels[label]) is not None
    except re.error:
        return False  # Python lacks a part of the syntax of RE2.
    return is_match if comparison in ("!=", "!~") else not is_match


def _is_info_metric(expression: Expression) -> bool:
    """Return whether an operand of a join only supplies labels. OpenMetrics gives such a metric the value 1."""
    match expression:
        case Metric(name):
            return name.endswith("_info")
        case Call("min" | "max" | "avg" | "topk", [*_, operand]):
            return _is_info_metric(operand)
        case _:
            return False


def _sets_constant_label(label_replace: Call) -> bool:
    """Return whether a call of `label_replace` gives all series the same value of a label."""
    _, _, replacement, source, pattern = label_replace.arguments
    always_matches = pattern in (String(".*"), String("(.*)")) or source == pattern == String("")
    return always_matches and isinstance(replacement, String) and {"$", "\\"}.isdisjoint(replacement.value)


def _union(intervals: Iterable[Interval | None]) -> Interval | None:
    present = [interval for interval in intervals if interval is not None]
    if not present:
        return None
    return Interval(min(interval.low for interval in present), max(interval.high for interval in present))


def _apply(function: str, values: Interval | None, bounds: Sequence[Interval]) -> Interval | None:
    """Return the range of a function of one vector. `bounds` are the ranges of its further arguments."""
    if values is None:
        return None if function in _COUNTING_FUNCTIONS or function == "sum" else ANY_VALUE
    match function, bounds:
        case "clamp_min", [minimum]:
            return Interval(max(values.low, minimum.low), max(values.high, minimum.high))
        case "clamp_max", [maximum]:
            return Interval(min(values.low, maximum.low), min(values.high, maximum.high))
        case "clamp", [minimum, maximum]:
            return _apply("clamp_min", _apply("clamp_max", values, [maximum]), [minimum])
        case "sum" | "sum_over_time", []:
            # The number of terms is unknown, but there is at least one.
            return Interval(-math.inf if values.low < 0 else values.low, math.inf if values.high > 0 else values.high)
        case "abs", []:
            return Interval(max(0, values.low, -values.high), max(values.high, -values.low))
        case _, [] if function in _ROUNDING_FUNCTIONS:
            return Interval(*(_ROUNDING_FUNCTIONS[function](end) if math.isfinite(end) else end for end in values))
        case _:
            return _COUNTING_FUNCTIONS.get(function, ANY_VALUE)


def _calculate(symbol: str, left: Interval, right: Interval) -> Interval:
    """Return the range of an arithmetic operation, whose extremes lie at the ends of its operands' ranges."""
    if symbol == "*" and _ZERO in (left, right):
        return _ZERO
    if symbol in _ARITHMETIC:
        function = _ARITHMETIC[symbol]
    elif symbol == "/" and (right.low >= 0 or right.high < 0):
        function = _divide
    else:
        return ANY_VALUE
    results = [function(left_end, right_end) for left_end in left for right_end in right]
    numbers = [result for result in results if not math.isnan(result)]
    return Interval(min(numbers), max(numbers)) if numbers else ANY_VALUE


def _divide(dividend: float, divisor: float) -> float:
    """Divide as Prometheus does, for which a division by zero is no error."""
    return dividend / divisor if divisor else dividend * math.inf


def _filter(comparison: str, values: Interval, other: Interval) -> Interval | None:
    """Return the range of those values for which a comparison with some value of `other` holds."""
    low, high = values
    if comparison in (">", ">=", "=="):
        low = max(low, math.nextafter(other.low, math.inf) if comparison == ">" else other.low)
    if comparison in ("<", "<=", "=="):
        high = min(high, math.nextafter(other.high, -math.inf) if comparison == "<" else other.high)
    if comparison == "!=" and low == high == other.low == other.high:
        return None
    return Interval(low, high) if low <= high else None


def _is_scalar(expression: Expression) -> bool:
    match expression:
        case Operation():
            return _is_scalar(expression.left) and _is_scalar(expression.right)
        case Call():
            return expression.function in ("scalar", "time", "pi")
        case _:
            return isinstance(expression, Number)


def _has_one_series_per_group(expression: Expression, group_labels: frozenset[str]) -> bool:
    """Return whether the series of an expression have no labels other than these."""
    match expression:
        case HistogramQuantile():
            return _has_one_series_per_group(expression.buckets, group_labels | {"le"})
        case Call(function="sum" | "avg" | "min" | "max" | "count", without=None):
            return (expression.by or frozenset()) <= group_labels
        case Operation(has_matching=False):
            return all(_has_one_series_per_group(side, group_labels) for side in (expression.left, expression.right))
        case _:
            return isinstance(expression, Number)


def _divides_part_by_whole(operation: Operation) -> bool:
    """Return whether an operation divides some events by all of them, as an error ratio does."""
    if operation.operator != "/" or operation.has_matching:
        return False
    part = operation.left
    whole = operation.right
    counts_events = False
    while True:
        match part, whole:
            case Call("sum" | "rate" | "irate" | "increase", [inner_part]), Call(_, [inner_whole]):
                if replace(part, arguments=whole.arguments) != whole:
                    return False
                counts_events = counts_events or part.function != "sum"
                part = inner_part
                whole = inner_whole
            case TimeModifier(), TimeModifier() if part.text == whole.text:
                part = part.operand
                whole = whole.operand
            case Metric(), Metric():
                return counts_events and part.name == whole.name and part.matchers >= whole.matchers
            case _:
                return False
