"""Insights: forecasts that are compared with a limit, and say what to do.

- `thresholds` derives a metric's limits from its objective or its history.
- `assessment` forecasts one metric, and decides whether it is or will be beyond a limit.
- `recent_trend` extrapolates a change that is too recent for the forecast of the whole history.
- `wording` turns that decision into a summary and a recommendation.
- `tracker` chooses the metrics and endpoints to assess, keeps the current insights, and checks the past ones.
"""
