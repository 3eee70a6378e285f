"""Trend analysis: whether a series rises or falls, how fast, with what confidence, and where it changed.

`raftchaos.analytics.forecasts` finds the seasons and outliers of a series. `raftchaos.analytics.regression` fits and
tests a line through what is left, allowing for autocorrelation.

- `trend` combines these steps. Start reading at `trend.find_trend`.
- `seasons` removes seasonal components and marks outliers.
- `wording` summarizes a trend in a sentence.
"""
