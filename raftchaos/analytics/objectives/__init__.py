"""The series of a peer's objectives, whose readings come from Prometheus instead of the recording.

Each series is a metric named `OBJECTIVE{label="value"}`, and is fitted and assessed by the package `insights` like any
other. Nothing here is saved, because Prometheus keeps the history.

- `readings` stores the readings of a series at two resolutions, and removes the periods of faults.
- `tracked_series` keeps the model, the insight and the anomalies of one series current.
- `tracker` holds all objectives, and decides which series to fit and to assess next.
- `queries` answers a user's request for the values, trend, decomposition or forecast of a series.
"""
