"""The results that Prometheus returned for the queries of one panel."""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class Series:
    """A series that one query returned."""

    query: str
    """The letter of the query in its panel."""
    labels: dict[str, str]
    values: tuple[float, ...]
    """The values in time order, without NaN."""


@dataclass(frozen=True)
class Answer:
    """All series of a panel."""

    series: tuple[Series, ...]

    def of(self, query: str = "", **labels: str) -> Answer:
        """Return the series of one query that have these labels."""
        required_labels = labels.items()
        matching = (
            series for series in self.series if query in ("", series.query) and required_labels <= series.labels.items()
        )
        return Answer(tuple(matching))

    @property
    def values(self) -> tuple[float, ...]:
        """The values of all series."""
        return tuple(value for series in self.series for value in series.values)

    @property
    def last(self) -> float:
        """The newest value of the only series."""
        (only,) = self.series
        return only.values[-1]

    @property
    def peak(self) -> float:
        """The largest of all values."""
        return max(self.values)

    @property
    def least(self) -> float:
        """The smallest of all values."""
        return min(self.values)

    def names(self, label: str, above: float = -math.inf) -> set[str]:
        """Return a label's values among the series that exceeded `above` at some time."""
        return {series.labels.get(label, "") for series in self.series if any(value > above for value in series.values)}


def answer_of(query_results: Sequence[tuple[str, list[dict[str, Any]]]]) -> Answer:
    """Build an `Answer` from pairs of a query's letter and its Prometheus results."""
    series = []
    for letter, results in query_results:
        for result in results:
            pairs = result["values"] if "values" in result else [result["value"]]
            numbers = tuple(value for _, text in pairs if not math.isnan(value := float(text)))
            series.append(Series(letter, dict(result["metric"]), numbers))
    return Answer(tuple(series))
