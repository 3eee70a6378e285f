"""The input that `analytics decompose`, `trend`, `forecast` and `anomalies` share, and its options.

A series is a metric that a peer has recorded, a CSV file, or a PromQL range query.
"""

import functools
import math
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final
lazy import asyncio

import click

from raftchaos.analytics.inputs.csv_files.cells import Notation
from raftchaos.cli.completion import complete_node
from raftchaos.cli.options import header_option
from raftchaos.cli.series.notation_options import notation_options
from raftchaos.cli.timeparse import format_span, parse_time_option, span_seconds
from raftchaos.cli.views.output import print_note
from raftchaos.common.errors import UsageError
lazy from raftchaos.analytics.external import ExternalSeries
lazy from raftchaos.analytics.forecasts.imputation import MAX_STEPS
lazy from raftchaos.analytics.inputs.csv_files.series import Reading, merge_bursts
lazy from raftchaos.analytics.inputs.prometheus import read_series
lazy from raftchaos.cli.series.csv_files import read_file, require_single_series
lazy from raftchaos.cli.series.prometheus_server import prometheus_client

_PROMETHEUS_DEFAULT_SECONDS: Final = 28 * 86_400  # A weekly season needs more than two weeks.
_PROMETHEUS_DEFAULT_STEPS: Final = 10_000
_FILE_SUFFIXES: Final = (".csv", ".tsv", ".txt")
NODE_OPTION: Final = click.option(
    "--node",
    metavar="NAME",
    shell_complete=complete_node,
    help="Use only what this node has recorded.",
)
"""The option with which every command of `analytics` selects a node."""


@dataclass(frozen=True)
class SeriesSource:
    """One argument, with the options. Times are in seconds since the epoch, and lengths in seconds."""

    name: str
    prometheus_url: str | None
    start: float | None
    end: float | None
    step: int | None
    periods: tuple[float, ...]
    node: str | None = None
    """The node that has recorded the metric, or None for that of the peer that responds."""
    headers: Mapping[str, str] = field(default_factory=dict)
    """The headers of the requests to Prometheus."""
    notation: Notation = field(default_factory=Notation)

    def __post_init__(self) -> None:
        if self.headers and self.prometheus_url is None:
            raise UsageError("found --header without --prometheus, expected it only for a PromQL query")
        if self.node is not None and not self.is_recorded:
            raise UsageError("found --node with a file or a PromQL query, expected it only for a recorded metric")
        if self.is_recorded and re.search(r"[(\[/]", self.name.partition("{")[0]):
            raise UsageError(
                f"found {self.name!r:.100}, which is not the name of a recorded metric",
                hint="add --prometheus URL for a PromQL query; the name of a file must end in .csv, .tsv or .txt",
            )

    @property
    def is_recorded(self) -> bool:
        """Whether the series is a metric of a peer."""
        return self.prometheus_url is None and self.name != "-" and not self.name.lower().endswith(_FILE_SUFFIXES)

    def load(self) -> list[ExternalSeries]:
        """Read the file, or run the query. Raises UsageError if that fails or its result is ambiguous."""
        return self._read_file() if self.prometheus_url is None else self._query(self.prometheus_url)

    def _query(self, url: str) -> list[ExternalSeries]:
        span = min(_PROMETHEUS_DEFAULT_SECONDS, _PROMETHEUS_DEFAULT_STEPS * (self.step or math.inf))
        with prometheus_client(url, self.headers) as client:
            reading = read_series(client, self.name, start=self.start, end=self.end, step=self.step, span=span)
            step, readings_by_name = asyncio.run(reading)
        if self.step is not None and step > self.step:
            print_note(f"Using a step of {format_span(step)}, because Prometheus has no finer data for this query.")
        return [ExternalSeries(name, readings, step, self.periods) for name, readings in readings_by_name.items()]

    def _read_file(self) -> list[ExternalSeries]:
        start = -math.inf if self.start is None else self.start
        end = math.inf if self.end is None else self.end
        selected = {
            series.name: [reading for reading in series.readings if start <= reading.time < end]
            for series in read_file(self.name, self.notation)
        }
        if not any(selected.values()):
            raise UsageError(
                f"{self.name} has no rows in the selected time range",
                hint="set --since and --until to times in the file",
            )
        for name, readings in selected.items():
            if len(readings) > MAX_STEPS:
                raise UsageError(
                    f"{name} has more than {MAX_STEPS:,} rows", hint="select a time range with --since and --until"
                )
            if self.step is None:
                hint = "give each series its own column, or give --step to average the rows of each step"
                require_single_series(name, readings, hint)
        return [
            ExternalSeries(name, self._timed_values(readings), self.step, self.periods)
            for name, readings in selected.items()
        ]

    def _timed_values(self, readings: Sequence[Reading]) -> list[tuple[float, float]]:
        if self.step is None:
            return merge_bursts(readings)
        return [(reading.time, reading.value) for reading in readings]


def series_options(*, required: bool = True) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Return a decorator that gives a command the arguments and options of series, as its parameter `sources`.

    Without an argument, there is one source, whose name is empty.
    """

    def decorate(command: Callable[..., None]) -> Callable[..., None]:
        metavar = "METRIC|FILE.csv|PROMQL"

        @click.argument(
            "names", nargs=-1, metavar=f"{metavar}..." if required else f"[{metavar}]...", required=required
        )
        @click.option("--prometheus", metavar="URL", help="Run the argument as a PromQL range query on this server.")
        @header_option
        @click.option(
            "--since",
            metavar="TIME",
            help="Only readings from this time on: a span before now such as 7d, ISO 8601, or seconds since 1970.",
        )
        @click.option("--until", metavar="TIME", help="Only readings before this time.")
        @click.option(
            "--step", type=span_seconds, metavar="SPAN", help="Time per reading, such as 5m (default: from the data)."
        )
        @click.option(
            "--period",
            "periods",
            type=span_seconds,
            multiple=True,
            metavar="SPAN",
            help="Length of a season, such as 24h or 1y; repeatable (default: detected).",
        )
        @NODE_OPTION
        @notation_options
        @functools.wraps(command)
        def with_source(
            *,
            names: tuple[str, ...],
            prometheus: str | None,
            headers: dict[str, str],
            since: str | None,
            until: str | None,
            step: float | None,
            periods: tuple[float, ...],
            node: str | None,
            notation: Notation,
            **others: Any,
        ) -> None:
            start = parse_time_option(since, "--since")
            end = parse_time_option(until, "--until")
            if start is not None and end is not None and start >= end:
                raise UsageError(f"invalid time range {since} to {until}: expected a start before its end")
            if step is not None and (step < 1 or step % 1):
                raise UsageError("--step must be a whole number of seconds, at least 1")
            if not all(names) or (not names and (required or prometheus or step or periods)):
                raise UsageError("found no series, expected a metric, a CSV file or a PromQL query as the argument")
            sources = [
                SeriesSource(
                    name=name,
                    prometheus_url=prometheus,
                    start=start,
                    end=end,
                    step=int(step) if step else None,
                    periods=periods,
                    node=node,
                    notation=notation,
                    headers=headers,
                )
                for name in dict.fromkeys(names or ("",))
            ]
            command(sources=sources, **others)

        return with_source

    return decorate
