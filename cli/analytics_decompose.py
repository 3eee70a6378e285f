"""`decompose` splits a recorded metric or a CSV file into trend, seasons and remainder."""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftchaos.cli.connection import call_peer
from raftchaos.cli.csv_readings import parse_readings
from raftchaos.cli.files import open_input
from raftchaos.cli.moments import parse_time_option
from raftchaos.cli.options import client_options, duration_seconds
from raftchaos.cli.output import escape, format_utc, show, table
from raftchaos.errors import UsageError

if TYPE_CHECKING:
    from raftchaos.model.api.analytics import Decomposition

_MAX_DECOMPOSITION_ROWS = 24  # This many rows fit on a screen.
# These are the suffixes that `--period` accepts, with their seconds.
_PERIOD_UNITS = (("d", 86_400), ("h", 3_600), ("m", 60))


@click.command("decompose")
@click.argument("source", metavar="METRIC|FILE.csv")
@click.option("--since", metavar="TIME", help="Start here: ISO 8601, or seconds (default for a metric: a week ago).")
@click.option("--until", metavar="TIME", help="Only readings before this time.")
@click.option(
    "--step", type=duration_seconds, metavar="SPAN", help="Time per reading, such as 5m (default: from the data)."
)
@click.option(
    "--period",
    "periods",
    type=duration_seconds,
    multiple=True,
    metavar="SPAN",
    help="Length of a season, such as 24h; repeatable (default: detected).",
)
@click.option("--out", metavar="FILE", type=click.Path(path_type=Path), help="Also write every step to this CSV file.")
@client_options
def decompose(
    source: str,
    since: str | None,
    until: str | None,
    step: float | None,
    periods: tuple[float, ...],
    out: Path | None,
    peers: str,
    output: str,
) -> None:
    """Split a metric, or a file of `timestamp,value`, into trend, seasons and remainder.

    A season needs a series of more than two periods. A name that ends in .csv is a file, and `-` is standard input;
    these need no peer.

    \b
    Example:
      raftchaos analytics decompose latency_p95
      raftchaos analytics decompose requests.csv --period 24h --period 7d --out components.csv
    """
    start = parse_time_option(since, "--since")
    end = parse_time_option(until, "--until")
    if step is not None and (step < 1 or step % 1):
        raise UsageError("--step must be a whole number of seconds, at least 1")
    data: object
    if source == "-" or source.lower().endswith(".csv"):
        result = _decompose_file(Path(source), start, end, step, periods)
        data = {"decomposition": result}
    else:
        step_seconds = None if step is None else int(step)
        response = call_peer(peers, lambda client: client.decompose(source, start, end, step_seconds, periods))
        result = response.decomposition
        data = response
    if out is not None:
        _write_csv(result, out)
    _show_decomposition(output, data, result)


def _decompose_file(
    file: Path, start: float | None, end: float | None, step: float | None, periods: tuple[float, ...]
) -> Decomposition:
    from raftchaos.analytics.forecasts import decomposition, imputation, results

    start = -math.inf if start is None else start
    end = math.inf if end is None else end
    with open_input(file) as stream:
        in_range = ((row.time, row.value) for row in parse_readings(stream, str(file)) if start <= row.time < end)
        rows = list(itertools.islice(in_range, imputation.MAX_STEPS + 1))
    if len(rows) > imputation.MAX_STEPS:
        raise UsageError(
            f"{file} has more than {imputation.MAX_STEPS:,} rows", hint="choose a part with --since and --until"
        )
    series = imputation.resample([timestamp for timestamp, _ in rows], [value for _, value in rows], step)
    decomposed = decomposition.decompose(series, decomposition.periods_in_steps(periods, series.step))
    return results.to_decomposition(file.name, decomposed)


def _show_decomposition(output: str, data: object, result: Decomposition) -> None:
    columns = _column_names(result)
    rows = table("time", *columns, right=columns)
    steps = list(_decomposition_steps(result))
    for timestamp, values in steps[-_MAX_DECOMPOSITION_ROWS:]:
        rows.add_row(format_utc(timestamp), *("" if value is None else f"{value:.5g}" for value in values))
    summary = [
        f"The trend went from {result.trend[0]:.5g} to {result.trend[-1]:.5g} since {format_utc(result.start)}.",
        *(
            f"The season of {_period_name(season.period_seconds)} ranges from {min(season.values):+.5g} to "
            f"{max(season.values):+.5g}; its strength is {season.strength:.2f} of 1."
            for season in result.seasons
        ),
        *result.notes,
    ]
    if len(steps) > _MAX_DECOMPOSITION_ROWS:
        summary.append(
            f"These are the last {_MAX_DECOMPOSITION_ROWS} of {len(steps):,} steps. Use --out or -o json for all."
        )
    show(output, data, rows, *map(escape, summary))


def _write_csv(result: Decomposition, file: Path) -> None:
    lines = [",".join(("timestamp", *_column_names(result)))]
    for timestamp, values in _decomposition_steps(result):
        lines.append(",".join((f"{timestamp:.15g}", *("" if value is None else repr(value) for value in values))))
    try:
        file.write_text("\n".join(lines) + "\n", encoding="utf-8")
    except OSError as error:
        raise UsageError(f"cannot write {file}: {error.strerror}", hint="name another file with --out") from error


def _column_names(result: Decomposition) -> tuple[str, ...]:
    seasons = (f"season_{_period_name(season.period_seconds)}" for season in result.seasons)
    return ("observed", "trend", *seasons, "remainder")


def _decomposition_steps(result: Decomposition) -> Iterator[tuple[float, tuple[float | None, ...]]]:
    """Yield the time of each step, and its values in the order of `_column_names`."""
    columns = (result.observed, result.trend, *(season.values for season in result.seasons), result.remainder)
    for index, values in enumerate(zip(*columns, strict=True)):
        yield result.start + index * result.step_seconds, values


def _period_name(seconds: float) -> str:
    for unit, size in _PERIOD_UNITS:
        if seconds >= size:
            return f"{seconds / size:.3g}{unit}"
    return f"{seconds:.3g}s"
