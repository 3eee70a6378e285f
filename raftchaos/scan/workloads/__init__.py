"""The work that a target does during a scan. `base` is the interface that the engine drives.

- `requests` scans anything that is sent and then succeeds or fails: the requests of `http`, the steps of `flows`, or a
  `batch_job`. Its parts are `request_learning`, `request_planner` with `request_sites`, and `request_evidence`.
- `deployment` continues with the starts and stops of the same service.
- `jobs` scans a worker, whose jobs come from the user's `producer`.
- `judging` hands histories to checks, and `guesses` finds out whether a judgment rests on a guess about a table.
"""
