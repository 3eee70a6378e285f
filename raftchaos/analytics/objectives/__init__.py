"""The series of a peer's objectives, whose readings come from Prometheus instead of the recording.

Each series is a metric named `OBJECTIVE{label="value"}`, and is fitted and assessed by the package `insights` like any
other. Nothing here is saved, because Prometheus keeps the history.

- `messages` defines the readings that the main process delivers, and the results that it gets back.
- `readings` stores the readings of a series at two resolutions, and removes the periods of faults.
- `exposure` decides which faults can have moved a series, and `hosts` compares the names of hosts for it.
- `units` derives the unit of a query.
- `objective_series` gives one series its readings, limits and anomalies.
- `countdown` is the variant for the days until a date, which needs no model.
- `assigned` holds all objectives, and retires the series that have ended.
- `queries` answers a user's request for the values, trend, decomposition or forecast of a series.
"""
