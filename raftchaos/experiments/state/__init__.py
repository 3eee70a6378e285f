"""The records of a cluster's replicated state, and the values that they contain.

A *resolved experiment* is self-contained: it has no references and no missing defaults. The records are immutable, and
only the commands of `raftchaos.cluster.state_machine` replace them. They are serialized into the log and into
snapshots, so their fields are part of the storage format. Fields that end in `_ms` and denote a point in time are
milliseconds since the Unix epoch.

- `resolved` defines the resolved experiment. Start reading here.
- `tasks` and `runs` record the progress of an experiment, and `redirects` that of its redirects.
- `secrets` makes the public form of an experiment, without its secret values.
- `statuses` has the statuses, verdicts and exit codes of tasks.
- `evaluation` records what the probes have shown about the service, and `dependency_calls` which of its dependencies
  their requests use.
- `nodes` defines the entries of the cluster's registry.
- `schedules` defines the experiments that start automatically, and the freezes (periods in which no experiment may
  start).
- `cells` has the latest results of the cells of the dependency matrix, and `damage` what a task has left broken.
- `probe_counts` has the counters of a probe's results.
- `execution` is the part of the state from which tasks are evaluated.
- `progress` derives a task's progress from its runs, and `run_reasons` lists why a run can end early.
- `obstacles` lists why a planned run can have to wait.
- `targeting` selects an experiment's nodes, and `probe_assignment` those of each probe and load.
"""
