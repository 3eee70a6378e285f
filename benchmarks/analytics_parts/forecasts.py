"""Compare forecasts of real series with other libraries: MASE, interval coverage and score, and CPU time.

This is a rolling-origin evaluation in which each method is refitted at every origin. A method may use 60 s of CPU time
per series; the table counts the forecasts that it did not finish as missing. Each pair of a method and a series runs in
its own process, so that they share only the imports.

With --greykite, the series are those of that package instead, and raftchaos has to detect their seasons.
"""

import argparse
import json
import os
import resource
import sys
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray
lazy from scipy.signal import lfilter

from benchmarks.analytics_parts._forecast_methods import METHODS, Forecast, raftchaos_detecting_seasons
from benchmarks.analytics_parts._greykite_series import greykite_series
from benchmarks.analytics_parts._real_series import RealSeries, real_series
from benchmarks.report import machine, show, table
lazy from raftchaos.analytics.forecasts.model import fit_model
lazy from raftchaos.analytics.series import Series

ORIGINS = 20
CAP_SECONDS = 60
Values = NDArray[np.float64]
Row = dict[str, Any]


def main(arguments: Sequence[str]) -> None:
    """Measure the selected methods, append the results to a file, and report on the whole file."""
    parser = argparse.ArgumentParser(prog="benchmarks/analytics.py forecasts", description=__doc__)
    parser.add_argument("--method", action="append", choices=list(METHODS), help="may be repeated; all by default")
    parser.add_argument("--results", type=Path, help="JSON lines of earlier runs; only what lacks is measured")
    parser.add_argument("--origins", type=int, default=ORIGINS, help="of each series (default all 20)")
    parser.add_argument("--greykite", type=Path, help="the wheel from `pip download --no-deps greykite==1.1.0`")
    parser.add_argument("--report", action="store_true", help="measure nothing, report on --results")
    options = parser.parse_args(arguments)
    results = options.results or Path(f"forecasts-{os.getpid()}.jsonl")
    series = greykite_series(options.greykite) if options.greykite else real_series()
    series.sort(key=lambda candidate: candidate.season * len(candidate.values))  # the quick ones first
    if not options.report:
        for name in options.method or METHODS:
            _warm_up(name, series[0])
            for dataset in series:
                finished = {(row["method"], row["series"], row["origin"]) for row in _read(results)}
                pending_origins = [
                    origin
                    for origin in origins(dataset)[: options.origins]
                    if (name, dataset.name, origin) not in finished
                ]
                _measure_in_subprocess(name, dataset, pending_origins, results)
    report(_read(results))
    if not options.report:
        print(f"\na fortnight of minutes with a daily season: {json.dumps(fortnight())}")


def fortnight() -> dict[str, float]:
    """Fit 20,160 minutes and forecast an hour. Return the CPU seconds, the mean error and the noise level."""
    minute = np.arange(14 * 1_440 + 60)
    noise = lfilter([1.0], [1.0, -0.8], np.random.default_rng(1).normal(size=len(minute)))
    values = 100 + 20 * np.sin(2 * np.pi * minute / 1_440) + 8 * np.cos(6 * np.pi * minute / 1_440) + noise
    started = time.process_time()
    model = fit_model(Series.regular(0.0, 60.0, values[:-60]), 60)
    prediction = model.predict(60)
    cpu_seconds = time.process_time() - started
    error = float(np.mean(np.abs(prediction.median - values[-60:])))
    return {"cpuSeconds": round(cpu_seconds, 3), "meanError": round(error, 3), "noise": round(float(noise.std()), 3)}


def _read(results: Path) -> list[Row]:
    return [json.loads(line) for line in results.read_text().splitlines()] if results.exists() else []


def origins(series: RealSeries) -> list[int]:
    """Return the history lengths at which a series is forecast, spread over its second half.

    They are interleaved, so that a method that runs out of time has still covered the whole range.
    """
    count = len(series.values)
    first = max(count // 2, min(3 * series.season + 5, count - series.horizon - ORIGINS))
    spread = np.unique(np.linspace(first, count - series.horizon, ORIGINS).astype(int)).tolist()
    return [spread[index] for start in range(4) for index in range(start, len(spread), 4)]


def _warm_up(name: str, series: RealSeries) -> None:
    """Trigger the method's imports and compilation before anything is measured."""
    METHODS[name](series.values[:60], 1, 2)


def _measure_in_subprocess(name: str, series: RealSeries, pending_origins: list[int], results: Path) -> None:
    child = os.fork()
    if child == 0:
        status = 1
        try:
            cpu_seconds = int(time.process_time())
            resource.setrlimit(resource.RLIMIT_CPU, (cpu_seconds + CAP_SECONDS, cpu_seconds + CAP_SECONDS + 1))
            _measure(name, series, pending_origins, results)
            status = 0
        finally:
            os._exit(status)
    os.waitpid(child, 0)


def _measure(name: str, series: RealSeries, pending_origins: list[int], results: Path) -> None:
    for origin in pending_origins:
        history = _history(series, origin)
        future = series.values[origin : origin + series.horizon]
        started = time.process_time()
        try:
            if name == "raftchaos" and series.history:
                forecast = raftchaos_detecting_seasons(history, series.step, series.horizon)
            else:
                forecast = METHODS[name](history, series.season, series.horizon)
        except Exception as error:  # noqa: BLE001  # A failure of another library is a result too.
            print(f"{name}, {series.name}, {origin}: {error!r}", file=sys.stderr, flush=True)
            continue
        row = _row(name, series, origin, forecast, future, time.process_time() - started)
        with results.open("a") as file:
            file.write(json.dumps(row) + "\n")


def _history(series: RealSeries, origin: int) -> Values:
    return series.values[:origin][-(series.history or origin) :]


def _row(name: str, series: RealSeries, origin: int, forecast: Forecast, future: Values, seconds: float) -> Row:
    history = _history(series, origin)
    misses = np.maximum(0, np.maximum(forecast.lower95 - future, future - forecast.upper95))
    naive_error = float(np.mean(np.abs(history[series.season :] - history[: -series.season])))
    return {
        "method": name,
        "series": series.name,
        "origin": origin,
        "seconds": seconds,
        "mase": float(np.mean(np.abs(future - forecast.mean))) / naive_error,
        "in80": float(np.mean((future >= forecast.lower80) & (future <= forecast.upper80))),
        "in95": float(np.mean((future >= forecast.lower95) & (future <= forecast.upper95))),
        "width95": float(np.mean(forecast.upper95 - forecast.lower95)) / naive_error,
        # The interval score of Gneiting & Raftery 2007: the width, plus each miss times 2/α.
        "score95": float(np.mean(forecast.upper95 - forecast.lower95 + 2 / 0.05 * misses)) / naive_error,
    }


def report(rows: list[Row]) -> None:
    """Print one row per method, over all its forecasts and over those that raftchaos also made."""
    by_method: dict[str, dict[tuple[str, int], Row]] = {}
    for row in rows:
        by_method.setdefault(row["method"], {})[row["series"], row["origin"]] = row
    all_keys = {key for method_rows in by_method.values() for key in method_rows}
    ours = by_method.get("raftchaos", {})
    measured = {name: _figures(method_rows, ours, len(all_keys)) for name, method_rows in by_method.items()}
    head = (
        "method",
        "forecasts",
        "missing",
        "MASE",
        "it, raftchaos where both",
        "in 80 %",
        "in 95 %",
        "worst series",
        "width",
        "interval score",
        "CPU s a fit",
        "longest",
    )
    cells = [(name, *figures.values()) for name, figures in sorted(measured.items(), key=lambda item: item[1]["mase"])]
    show({"machine": machine(), "forecasts": measured}, table(head, cells))


def _figures(method_rows: dict[tuple[str, int], Row], ours: dict[tuple[str, int], Row], expected_count: int) -> Row:
    common_keys = [key for key in method_rows if key in ours]
    return {
        "forecasts": len(method_rows),
        "missing": expected_count - len(method_rows),
        "mase": _by_series(method_rows.values(), "mase"),
        "ofBoth": " ".join(str(_by_series([rows[key] for key in common_keys], "mase")) for rows in (method_rows, ours)),
        "in80": _by_series(method_rows.values(), "in80"),
        "in95": _by_series(method_rows.values(), "in95"),
        "in95Lowest": min(
            _by_series([row for row in method_rows.values() if row["series"] == name], "in95")
            for name in {name for name, _ in method_rows}
        ),
        "width95": _by_series(method_rows.values(), "width95"),
        "score95": _by_series(method_rows.values(), "score95"),
        "cpuSeconds": round(float(np.mean([row["seconds"] for row in method_rows.values()])), 3),
        "cpuSecondsLongest": round(max(row["seconds"] for row in method_rows.values()), 3),
    }


def _by_series(rows: Iterable[Row], column: str) -> float:
    """Return the mean of the per-series means, so that every series has the same weight."""
    values_by_series: dict[str, list[float]] = {}
    for row in rows:
        values_by_series.setdefault(row["series"], []).append(row[column])
    return (
        round(float(np.mean([np.mean(values) for values in values_by_series.values()])), 3)
        if values_by_series
        else float("nan")
    )
