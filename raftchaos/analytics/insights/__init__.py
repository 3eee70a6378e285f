"""Insights: forecasts that are compared with a limit, and say what to do.

A metric's *level* is its value without the noise of single readings. Its *regime* is the latest stretch of readings
that one straight line describes. Its *headroom* is the distance to a limit, and a *crossing* is the time at which it is
expected to pass that limit. A resource, such as a disk, can run out, whereas a load rises and recedes by itself.

- `thresholds` derives a metric's limits from its objective or its history.
- `metric_model` fits the forecast and the seasons of a metric's whole history, which takes seconds.
- `extrapolation` continues the current regime of the latest readings, which takes milliseconds.
- `transitions` recognizes the start and the end of a sudden breach, from readings of ten seconds.
- `assessment` decides from the model, the regime and the transitions whether a metric is or will be beyond a limit.
- `time_to_limit` extends the path up to 30 days, and adds the time at which it reaches a limit.
- `assessed` holds the result: an insight with the path from which it is read.
- `wording` turns an insight into a summary and a recommendation.
- `cached_insight` keeps an insight current while no analyst runs, and says when new readings need a new assessment.
- `caching` builds a cached insight from a model.
- `tracked_series` keeps the model and the insight of one series current, whatever its source is.
- `tracker` decides which series of the host, the proxies and the objectives to fit and to assess next.
- `recorded` chooses the recorded metrics and endpoints to assess, lists their insights, and checks the past ones.
"""
