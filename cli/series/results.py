"""Runs one analysis on all the series that a user has named, and prints the results."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final

lazy from rich.console import RenderableType

from raftchaos.analytics.results.recorded_metrics import is_recorded
from raftchaos.cli.peers.connection import call_peer
from raftchaos.cli.views.output import escape, format_duration, format_utc, show, to_builtins
from raftchaos.common.errors import NotFound, UsageError
lazy from raftchaos.analytics.external import ExternalSeries
lazy from raftchaos.analytics.results.views import AnalyticsResponse
lazy from raftchaos.cli.series.source import SeriesSource

_MAX_SERIES_OF_OBJECTIVE: Final = 100  # Each costs its peer a fit.


@dataclass(frozen=True)
class SeriesResult[T]:
    """The result of an analysis of the series `name`."""

    name: str
    value: T
    response: "AnalyticsResponse | None" = None
    """The response that contains the value, if a peer has computed it."""


@dataclass
class SeriesResults[T]:
    """The results of all series, and what limits them. The keys are the names of series."""

    results: list[SeriesResult[T]] = field(default_factory=list)
    ended: dict[str, float] = field(default_factory=dict)
    """The time of the last reading of each series that ends well before the requested range does."""
    skipped: dict[str, UsageError] = field(default_factory=dict)
    """The series that could not be analyzed."""
    chosen_proxies: list[str] = field(default_factory=list)
    """The series that a peer has chosen for a metric without the label of a proxy."""
    omitted_count: int = 0
    """The number of series of large objectives that were left out."""

    @property
    def has_several(self) -> bool:
        """Whether more than one series was selected."""
        return len(self.results) + len(self.skipped) > 1

    def show_each(
        self,
        output: str,
        key: str,
        describe: Callable[[SeriesResult[T]], Sequence[RenderableType]],
        more_fields: Callable[[T], dict[str, object]] = lambda _: {},
    ) -> None:
        """Print one result after another. In JSON, each is under `key`, and several form the list `series`."""
        documents = [
            to_builtins(result.response or {key: result.value}) | more_fields(result.value) for result in self.results
        ]
        parts: list[RenderableType] = []
        for result in self.results:
            if self.has_several:
                parts += [f"[bold]{escape(result.name)}[/]", *describe(result), ""]
            else:
                parts += describe(result)
        self.show(output, {"series": documents} if self.has_several else documents[0], parts)

    def show(self, output: str, document: dict[str, Any], parts: Sequence[RenderableType]) -> None:
        """Print a document or its parts, together with the series that have ended or were skipped."""
        notes = [
            f"This is {name}, the worst of the node's proxies. Use that form to select another."
            for name in self.chosen_proxies
        ]
        for name, ended_at in self.ended.items():
            notes.append(
                f"The last reading of {name} is from {format_utc(ended_at)}, {format_duration(time.time() - ended_at)} "
                "ago. Nothing is known about the time since then."
            )
        notes += [f"Could not analyze {name}: {error}." for name, error in self.skipped.items()]
        if self.omitted_count:
            document = {**document, "omittedSeries": self.omitted_count}
            notes.append(
                f"Left out the {self.omitted_count} least urgent series. Select them by labels, as in "
                "'NAME{host=\"a\"}'; `raftchaos analytics insights NAME` lists all."
            )
        skipped = {name: str(error) for name, error in self.skipped.items()}
        show(output, {**document, "ended": self.ended, "skipped": skipped}, *parts, *map(escape, notes))


def analyze_each[T](
    sources: Sequence[SeriesSource],
    peers: str,
    ask_peer: Callable[[SeriesSource], SeriesResult[T]],
    analyze: Callable[[ExternalSeries], T],
) -> SeriesResults[T]:
    """Analyze the metrics of peers with `ask_peer`, and the series of files and queries with `analyze`.

    A query often returns a few series that are too short, such as those of new pods. They are skipped.

    Raises:
        UsageError: A source cannot be read, or no series can be analyzed.
    """
    outcome: SeriesResults[T] = SeriesResults()
    for source in sources:
        if names := _series_of_objective(source, peers):
            outcome.omitted_count += len(names[_MAX_SERIES_OF_OBJECTIVE:])
            for name in names[:_MAX_SERIES_OF_OBJECTIVE]:
                try:
                    outcome.results.append(ask_peer(replace(source, name=name)))
                except UsageError as error:
                    outcome.skipped[name] = error
            continue
        if source.is_recorded:
            result = ask_peer(source)
            outcome.results.append(result)
            if result.name.startswith(f"{source.name}{{proxy="):
                outcome.chosen_proxies.append(result.name)
            continue
        present = time.time() if source.end is None else min(source.end, time.time())
        for series in source.load():
            try:
                outcome.results.append(SeriesResult(series.name, analyze(series)))
            except UsageError as error:
                outcome.skipped[series.name] = error
                continue
            if series.has_ended(present):
                outcome.ended[series.name] = series.last_reading_at
    if not outcome.results:
        raise next(iter(outcome.skipped.values()))
    return outcome


def _series_of_objective(source: SeriesSource, peers: str) -> list[str]:
    """Return the series that a source selects if it names an objective, most urgent first."""
    if not source.is_recorded or is_recorded(source.name):
        return []
    try:
        response = call_peer(peers, lambda client: client.objective_analysis(source.name))
    except NotFound:
        return []  # The analysis itself then fails, with an error that lists the known names.
    return [series.metric for series in response.analysis.series]
