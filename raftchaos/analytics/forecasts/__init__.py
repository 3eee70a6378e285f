"""Seasonal decomposition and forecasts of a metric, computed by statsmodels.

The method is STL + ARIMA (Hyndman & Athanasopoulos, "Forecasting: Principles and Practice", 3rd ed., section 5.7):

- A *series* holds readings at equal steps of time. `imputation` fills its gaps, which STL does not accept.
- A *period* is the length, in steps, of a pattern that repeats. `seasonality` detects the periods of a series.
- A *decomposition* splits a series into a trend, one seasonal component per period, and a remainder, which add up to
  the series. `decomposition` computes it with STL, or with MSTL if there are several periods.
- The *seasonally adjusted series* is the series minus its seasonal components. `arima` fits a model to it.
- A *forecast* is the ARIMA forecast plus the last cycle of each seasonal component, for *horizon* steps. `model` puts
  these parts together, and works on logarithms if the series varies in proportion to its level.
- A *backtest* forecasts the last third of the series from the first two thirds. Its errors, measured in predicted
  standard deviations, are called *scores*. `backtest` uses them to widen intervals that would otherwise be too narrow.
- An *insight* is the end of a forecast, with the probability of exceeding a limit and a recommendation.

`model_cache` reuses a fitted model as new readings arrive. `results` converts arrays into the types of the API, and
`wording` writes the sentences in them. Start reading at `model.fit_model`.

A fit holds the interpreter lock for too long to run next to Raft, so a peer uses this package only in its analyst
process. statsmodels is imported inside the functions that need it, because the import takes seconds and 150 MiB.
"""
