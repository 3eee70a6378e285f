"""The records of a cluster's replicated state, and the values that they contain.

A *resolved experiment* is self-contained: it has no references and no missing defaults. The records are immutable, and
only the commands of `raftchaos.cluster` replace them. They are serialized into the log and into snapshots, so their fields
are part of the storage format. Fields that end in `_ms` and denote a point in time are milliseconds since the Unix
epoch.

- `resolved` defines the resolved experiment with its steps, faults, probes and loads. Start reading here.
- `tasks` and `runs` record the progress of an experiment.
- `statuses` has the statuses, verdicts and exit codes of tasks.
- `evaluation` records what the probes have shown about the service, and `dependency_calls` which of its dependencies
  their requests use.
- `probe_failures` defines the ways in which a check can fail, and `probe_counts` the counters of a probe's results.
- `call_units` names what a proxy counts in each protocol.
- `nodes` defines the entries of the cluster's registry.
- `schedules` defines the experiments that start automatically, and the freezes (periods in which no experiment may
  start).
- `events` defines what peers report about changes of the state.
- `roles` lists the permissions of API callers.
- `impersonation` identifies the Kubernetes user on whose behalf an experiment was submitted.
"""
