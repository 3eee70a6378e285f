"""The knowledge of a scan, and the trials that follow from it. Nothing here performs I/O.

- `learning` attributes calls to requests, and `knowledge` is everything that a check may look at.
- `irregular_calls` adds the calls that only some sends make, and `shared_calls` finds those that many requests make.
- `trials` defines a trial, `faults` builds those that checks choose from, and `schedule` puts them in order.
- `matrix` determines which dependencies a request needs, by the search in `minimal_sets`.
- `worker_trials` plans the trials of a worker.
"""
