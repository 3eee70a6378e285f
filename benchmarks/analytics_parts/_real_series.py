"""The real data sets that ship with statsmodels and pmdarima, each with its season and a typical horizon."""

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray
lazy import statsmodels.datasets.elec_equip.data as elec_equip
lazy from pmdarima import datasets as pmdarima_datasets
lazy from statsmodels import datasets

Values = NDArray[np.float64]

SEASONS = 28  # Seasons kept from a long series: four weeks of half hours, or 28 years of months.
SHORTEST = 600  # Values kept instead for the season lengths in `_kept_length`.
DAY = 86_400.0
YEAR = 365.25 * DAY
STEPS = {
    "half seconds": 0.5,
    "ten minutes": 600.0,
    "half hours": 1_800.0,
    "hourly": 3_600.0,
    "daily": DAY,
    "close of the day": DAY,
    "weekly": 7 * DAY,
    "monthly": YEAR / 12,
    "quarterly": YEAR / 4,
    "yearly": YEAR,
}


@dataclass(frozen=True)
class RealSeries:
    """A series, oldest value first, with its season length and forecast horizon in steps."""

    name: str
    values: Values
    season: int
    horizon: int
    history: int | None = None
    """The number of values before an origin that a forecast may use; None for all."""

    @property
    def step(self) -> float:
        """The time between two values, in seconds."""
        return STEPS[self.name.rpartition(", ")[2]]


def real_series() -> list[RealSeries]:
    """Return all series in a fixed order. Gaps are interpolated, since the other libraries reject them."""
    return [
        RealSeries(name, _fill_gaps(np.asarray(values, dtype=np.float64))[-_kept_length(season) :], season, horizon)
        for name, values, season, horizon in (*_statsmodels(), *_pmdarima())
    ]


def whole_statsmodels_series() -> list[RealSeries]:
    """Return the best-known data sets of statsmodels at full length, and those that `real_series` lacks."""
    macro = datasets.macrodata.load_pandas().data
    danish = datasets.danish_data.load_pandas().data
    columns = [
        ("whole co2, weekly", datasets.co2.load_pandas().data["co2"], 52, 52),
        ("whole elnino, monthly", datasets.elnino.load_pandas().data.iloc[:, 1:].to_numpy().ravel(), 12, 12),
        ("whole sunspots, yearly", datasets.sunspots.load_pandas().data["SUNACTIVITY"], 11, 11),
        ("whole nile, yearly", datasets.nile.load_pandas().data["volume"], 1, 10),
        *((f"macrodata {name}, quarterly", macro[name], 4, 8) for name in ("realdpi", "pop", "realint")),
        *((f"danish_data {name}, quarterly", danish[name], 4, 4) for name in ("lpy", "ibo", "ide")),
    ]
    return [
        RealSeries(name, _fill_gaps(np.asarray(values, dtype=np.float64)), season, horizon)
        for name, values, season, horizon in columns
    ]


def _kept_length(season: int) -> int:
    return SHORTEST if season in (1, 4, 5, 52) else SEASONS * season


def _fill_gaps(values: Values) -> Values:
    is_finite = np.isfinite(values)
    return np.interp(np.arange(len(values)), np.flatnonzero(is_finite), values[is_finite])


def _statsmodels() -> Iterator[tuple[str, object, int, int]]:
    co2 = datasets.co2.load_pandas().data["co2"]
    yield "co2, monthly", co2.resample("MS").mean().to_numpy(), 12, 12
    yield "co2, weekly", co2.to_numpy(), 52, 12
    elnino = datasets.elnino.load_pandas().data
    yield "elnino, monthly", elnino.iloc[:, 1:].to_numpy().ravel(), 12, 12
    equipment = elec_equip.load_pandas().data
    yield "elec_equip, monthly", equipment.iloc[:, -1].to_numpy(), 12, 12
    macro = datasets.macrodata.load_pandas().data
    for name in ("realgdp", "realcons", "realinv", "realgovt", "cpi", "m1", "tbilrate", "unemp", "infl"):
        yield f"macrodata {name}, quarterly", macro[name].to_numpy(), 4, 8
    rates = datasets.interest_inflation.load_pandas().data
    yield "interest_inflation Dp, quarterly", rates["Dp"].to_numpy(), 4, 8
    yield "interest_inflation R, quarterly", rates["R"].to_numpy(), 4, 8
    danish = datasets.danish_data.load_pandas().data
    yield "danish_data lrm, quarterly", danish["lrm"].to_numpy(), 4, 4
    yield "danish_data lry, quarterly", danish["lry"].to_numpy(), 4, 4
    yield "nile, yearly", datasets.nile.load_pandas().data["volume"].to_numpy(), 1, 6


def _pmdarima() -> Iterator[tuple[str, object, int, int]]:
    yield "airpassengers, monthly", pmdarima_datasets.load_airpassengers(), 12, 12
    yield "wineind, monthly", pmdarima_datasets.load_wineind(), 12, 12
    yield "ausbeer, quarterly", pmdarima_datasets.load_ausbeer(), 4, 8
    yield "austres, quarterly", pmdarima_datasets.load_austres(), 4, 8
    yield "woolyrnq, quarterly", pmdarima_datasets.load_woolyrnq(), 4, 8
    yield "heartrate, half seconds", pmdarima_datasets.load_heartrate(), 1, 6
    yield "lynx, yearly", pmdarima_datasets.load_lynx(), 1, 6
    yield "sunspots, monthly", pmdarima_datasets.load_sunspots(), 12, 12
    yield "msft, close of the day", pmdarima_datasets.load_msft()["Close"].to_numpy(), 5, 10
    yield "taylor, half hours", pmdarima_datasets.load_taylor(), 48, 48
