"""The results of the analyses, as data. Nothing here performs I/O or imports numpy.

- `views` has the API's responses, and `recorded_metrics` the names, units and objectives of the metrics.
- `metric_descriptor` holds the properties of any metric, and `objectives` the results for the series of an objective.
- `analyst_report` is what the analyst sends to the main process every second.
- `anomaly_merge` merges the anomalies that several nodes detected, and `objective_cascades` finds chains among them.
- `moved` has the metrics that moved during the faults of a task.
"""
