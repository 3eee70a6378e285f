"""`decompose` splits a recorded metric or a CSV file into trend, seasons and remainder."""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftchaos.cli.connection import ask
from raftchaos.cli.csv_readings import readings
from raftchaos.cli.files import read_file
from raftchaos.cli.moments import moment_of
from raftchaos.cli.options import client_options, span
from raftchaos.cli.output import moment, plain, show, table
from raftchaos.errors import UsageError

if TYPE_CHECKING:
    from raftchaos.model.api.analytics import Decomposition

_TABLE_ROWS = 24  # This many rows fit on a screen.
# These are the suffixes that `--period` accepts, with their seconds.
_PERIOD_UNITS = (("d", 86_400), ("h", 3_600), ("m", 60))


@click.command("decompose")
@click.argument("source", metavar="METRIC|FILE.csv")
@click.option("--since", metavar="TIME", help="Start here: ISO 8601, or seconds (default for a metric: a week ago).")
@click.option("--until", metavar="TIME", help="Only readings before this time.")
@click.option("--step", type=span, metavar="SPAN", help="Time per reading, such as 5m (default: from the data).")
@click.option(
    "--period",
    "periods",
    type=span,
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
    start = moment_of(since, "--since")
    end = moment_of(until, "--until")
    if step is not None and (step < 1 or step % 1):
        raise UsageError("--step must be a whole number of seconds, at least 1")
    data: object
    if source == "-" or source.lower().endswith(".csv"):
        result = _decompose_file(Path(source), start, end, step, periods)
        data = {"decomposition": result}
    else:
        step_seconds = None if step is None else int(step)
        response = ask(peers, lambda client: client.decompose(source, start, end, step_seconds, periods))
        result = response.decomposition
        data = response
    if out is not None:
        _write_csv(result, out)
    _show(output, data, result)


def _decompose_file(
    file: Path, start: float | None, end: float | None, step: float | None, periods: tuple[float, ...]
) -> Decomposition:
    from raftchaos.analytics.forecasts import decomposition, imputation, results

    start = -math.inf if start is None else start
    end = math.inf if end is None else end
    with read_file(file) as stream:
        in_range = ((row.time, row.value) for row in readings(stream, str(file)) if start <= row.time < end)
        rows = list(itertools.islice(in_range, imputation.MAX_STEPS + 1))
    if len(rows) > imputation.MAX_STEPS:
        raise UsageError(
            f"{file} has more than {imputation.MAX_STEPS:,} rows", hint="choose a part with --since and --until"
        )
    series = imputation.resample([timestamp for timestamp, _ in rows], [value for _, value in rows], step)
    decomposed = decomposition.decompose(series, decomposition.periods_in_steps(periods, series.step))
    return results.to_decomposition(file.name, decomposed)


def _show(output: str, data: object, result: Decomposition) -> None:
    columns = _column_names(result)
    rows = table("time", *columns, right=columns)
    steps = list(_steps(result))
    for timestamp, values in steps[-_TABLE_ROWS:]:
        rows.add_row(moment(timestamp), *("" if value is None else f"{value:.5g}" for value in values))
    summary = [
        f"The trend went from {result.trend[0]:.5g} to {result.trend[-1]:.5g} since {moment(result.start)}.",
        *(
            f"The season of {_period_name(season.period_seconds)} ranges from {min(season.values):+.5g} to "
            f"{max(season.values):+.5g}; its strength is {season.strength:.2f} of 1."
            for season in result.seasons
        ),
        *result.notes,
    ]
    if len(steps) > _TABLE_ROWS:
        summary.append(f"These are the last {_TABLE_ROWS} of {len(steps):,} steps. Use --out or -o json for all.")
    show(output, data, rows, *map(plain, summary))


def _write_csv(result: Decomposition, file: Path) -> None:
    lines = [",".join(("timestamp", *_column_names(result)))]
    for timestamp, values in _steps(result):
        lines.append(",".join((f"{timestamp:.15g}", *("" if value is None else repr(value) for value in values))))
    try:
        file.write_text("\n".join(lines) + "\n", encoding="utf-8")
    except OSError as error:
        raise UsageError(f"cannot write {file}: {error.strerror}", hint="name another file with --out") from error


def _column_names(result: Decomposition) -> tuple[str, ...]:
    seasons = (f"season_{_period_name(season.period_seconds)}" for season in result.seasons)
    return ("observed", "trend", *seasons, "remainder")


def _steps(result: Decomposition) -> Iterator[tuple[float, tuple[float | None, ...]]]:
    """Yield the time of each step, and its values in the order of `_column_names`."""
    columns = (result.observed, result.trend, *(season.values for season in result.seasons), result.remainder)
    for index, values in enumerate(zip(*columns, strict=True)):
        yield result.start + index * result.step_seconds, values


def _period_name(seconds: float) -> str:
    for unit, size in _PERIOD_UNITS:
        if seconds >= size:
            return f"{seconds / size:.3g}{unit}"
    return f"{seconds:.3g}s"
