"""Measure what faults and outages do to the forecasts, periods and trends of real series.

Each history is analyzed twice: as it is, and *disturbed*. A disturbed history lacks 5 % of its readings, as it does
after known faults, and has three unmarked outages, in which the readings are 0 or five times as high. Both may be
anywhere, also at the end. Errors are mean absolute scaled errors (MASE) against the clean future.

raftchaos has to detect the periods. The two baselines get the true period and the clean history.
"""

import argparse
import sys
import warnings
from collections.abc import Sequence

import numpy as np
lazy from statsmodels.tsa.arima.model import ARIMA
lazy from statsmodels.tsa.forecasting.stl import STLForecast

from benchmarks.analytics_parts._real_series import RealSeries, Values, real_series, whole_statsmodels_series
from benchmarks.analytics_parts.forecasts import origins
from benchmarks.report import machine, show, table
from raftchaos.analytics.forecasts.decomposition import decompose
from raftchaos.analytics.forecasts.model import fit_model
from raftchaos.analytics.series import Series
from raftchaos.analytics.trends.trend import find_trend

FAULT_SHARE = 0.05
OUTAGES = 3
OUTAGE_FACTORS = (0.0, 5.0)
LONGEST_EVENT = 3  # In steps. In a long series, it is 1 % of the length instead.
COLUMNS = ("clean", "disturbed", "seasonal naive", "STLForecast", "same period", "same direction", "in 95 %")


def main(arguments: Sequence[str]) -> None:
    """Measure, and print the table and JSON."""
    parser = argparse.ArgumentParser(prog="benchmarks/analytics.py faults", description=__doc__)
    parser.add_argument("--origins", type=int, default=5, help="of each series (default 5, at most 20)")
    parser.add_argument("--seed", type=int, default=1, help="another one moves the faults and outages")
    options = parser.parse_args(arguments)
    rng = np.random.default_rng(options.seed)
    measured = {}
    for group, datasets in (("real series", real_series()), ("more of statsmodels", whole_statsmodels_series())):
        for dataset in datasets:
            print(dataset.name, file=sys.stderr, flush=True)
            rows = [_measure(dataset, origin, rng) for origin in origins(dataset)[: options.origins]]
            measured[dataset.name] = np.mean(rows, axis=0)
        measured[f"mean of {len(datasets)} {group}"] = np.mean([measured[dataset.name] for dataset in datasets], axis=0)
    figures = {name: dict(zip(COLUMNS, row.round(3).tolist(), strict=True)) for name, row in measured.items()}
    cells = [(name, *row.values()) for name, row in figures.items()]
    show({"machine": machine(), "faults": figures}, table(("series", *COLUMNS), cells))


def disturb(values: Values, rng: np.random.Generator) -> Values:
    """Return a copy of the values with outages, and with gaps in place of known faults."""

    def random_event() -> slice:
        length = rng.integers(1, max(LONGEST_EVENT, len(values) // 100), endpoint=True)
        start = rng.integers(len(values) - length, endpoint=True)
        return slice(start, start + length)

    disturbed = values.copy()
    for _ in range(OUTAGES):
        outage = random_event()
        disturbed[outage] = rng.choice(OUTAGE_FACTORS) * values[outage]
    while np.isnan(disturbed).mean() < FAULT_SHARE:
        disturbed[random_event()] = np.nan
    return disturbed


def _measure(dataset: RealSeries, origin: int, rng: np.random.Generator) -> list[float]:
    """Return the figures named in `COLUMNS` for the history that ends at `origin`."""
    history = dataset.values[:origin]
    horizon = dataset.horizon
    future = dataset.values[origin : origin + horizon]
    clean = Series.regular(0.0, dataset.step, history)
    disturbed = Series.regular(0.0, dataset.step, disturb(history, rng))
    prediction = fit_model(clean, horizon).predict(horizon)
    forecasts = (
        prediction.median,
        fit_model(disturbed, horizon).predict(horizon).median,
        np.resize(history[-dataset.season :], horizon),
        _plain_stl_forecast(history, dataset.season, horizon),
    )
    scale = np.mean(np.abs(history[dataset.season :] - history[: -dataset.season]))
    low, high = prediction.interval(0.95)
    return [
        *(float(np.mean(np.abs(future - forecast)) / scale) for forecast in forecasts),
        decompose(clean).components.seasonal.keys() == decompose(disturbed).components.seasonal.keys(),
        find_trend(clean).direction == find_trend(disturbed).direction,
        float(np.mean((low <= future) & (future <= high))),
    ]


def _plain_stl_forecast(history: Values, season: int, horizon: int) -> Values:
    """Forecast with ARIMA(1,1,1), within `STLForecast` and with a drift if there is a season."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        if season == 1:
            model = ARIMA(history, order=(1, 1, 1))
        else:
            model = STLForecast(history, ARIMA, model_kwargs={"order": (1, 1, 1), "trend": "t"}, period=season)
        return np.asarray(model.fit().forecast(horizon))
