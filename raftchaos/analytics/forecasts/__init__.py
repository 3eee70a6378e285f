"""Seasonal decomposition and forecasts of a metric, computed by statsmodels.

The method combines STL, the seasonal-trend decomposition using LOESS, with an ARIMA model (Hyndman & Athanasopoulos,
"Forecasting: Principles and Practice", 3rd ed., section 5.7):

- A series holds readings at equal steps of time. `imputation` fills its gaps, because STL does not accept gaps.
- A *season* is a pattern that repeats, and its *period* is its length in steps. Each repetition is a *cycle*, and a
  position within the cycle is a *phase*. `seasonality` detects the periods of a series.
- A *decomposition* splits a series into a trend, one seasonal component per period, and a remainder, which add up to
  the series. `decomposition` computes it with STL, or with MSTL if there are several periods.
- The *seasonally adjusted series* is the series minus its seasonal components. `arima` fits a model to it.
- A *forecast* is the ARIMA forecast plus the repeated last cycle of each seasonal component. Its *horizon* is the
  number of steps that it covers. `model` puts these parts together, and works on logarithms if the fluctuations of the
  series are proportional to its level.
- `excursions` finds the departures from a steady level that have ended, and the model ignores them.
- A *backtest* forecasts from many past moments. Its errors, measured in predicted standard deviations, are called
  *scores*. `backtest` computes them, and `calibration` derives the prediction intervals from them.
- Days of readings at short steps get the model in `aggregated` instead, which applies STL and ARIMA to hourly medians.
  `growth` finds its drift, and `profiles` its seasons. Both models return the type in `prediction`.
- A *clean-up* suddenly frees a resource that fills up. `cleanups` finds them, and a forecast assumes that none follows.
- A *path* has the median and the ranges at future times. `path` reads values and crossings from it.
- `long_range` gives a model's path as far as the history supports. `blocks` groups readings.
- `depletion` estimates when a resource runs out, from its `peaks` and without a model. `resource_path` draws that path.

`preparation`, `outliers` and `regimes` find outliers and breaks before a model is fitted. `results` converts arrays
into the API's types, and `wording` writes the sentences that those types contain. Start reading at `model.fit_model`.

Fitting a model holds the GIL for too long to share a process with Raft. This package therefore runs only in the
analyst. statsmodels is imported inside the functions that need it, because the import takes seconds and 150 MiB.
`lazy_libraries` shortens that import.
"""
