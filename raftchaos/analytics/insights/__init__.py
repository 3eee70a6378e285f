"""Insights: forecasts that are compared with a limit, and say what to do.

- `thresholds` derives a metric's limits from its objective or its history.
- `metric_model` fits the forecast and the seasons of a metric's whole history, which takes seconds.
- `extrapolation` continues the current regime of the latest readings, which takes milliseconds.
- `transitions` recognizes the start and the end of a sudden breach, from readings of ten seconds.
- `assessment` decides from all three whether a metric is or will be beyond a limit.
- `time_to_limit` adds the time at which a resource runs out, or a load crosses a limit that is days away.
- `wording` turns that decision into a summary and a recommendation.
- `cached_insight` checks new readings against an insight without numpy, and keeps it current while they agree.
- `caching` derives the input of that check from a model.
- `tracked_series` keeps the model and the insight of one series current, whatever its source is.
- `tracker` decides which series of the host, the proxies and the objectives to fit and to assess next.
- `recorded` chooses the recorded metrics and endpoints to assess, lists their insights, and checks the past ones.
"""
