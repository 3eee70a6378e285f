"""The records of the replicated state.

The records are immutable, and only the commands of `raftchaos.cluster.state_machine` replace them. They are serialized
into the log and into snapshots, so their fields are part of the storage format. Fields that end in `_ms` and denote a
point in time are milliseconds since the Unix epoch.

- `cluster_state` is the whole state, and `execution` the part from which tasks are evaluated.
- `registry` defines the entries of the node registry, and `host_settings` what outlasts a node.
- `tasks` and `runs` record what an experiment has done so far, and `redirects` what its redirects have.
- `progress` derives a task's progress from its runs. `run_reasons` lists why a run can end early, and `obstacles` why
  it can have to wait. `unconfirmed` describes the faults that may still be active.
- `targeting` selects an experiment's nodes, and `probe_assignment` those of each probe and load.
- `evaluation` records what the probes have shown about the service, and `dependency_calls` which of its dependencies
  their requests use.
- `task_summary` is what remains of a finished task, and `secrets` makes the public form of an unfinished one.
- `cells` has the latest results of the cells of the result matrix, and `damage` what a task has left broken.
- `access` has the tokens and CAs, `objectives` the objectives, and `notices` the undelivered notifications.
- `ownership` derives what each token owns, and `problems` describes stopped work and broken services.
- `open_warnings` has the warnings that have begun and have not ended.
- `ca_rotation` derives who may have a CA's key, and for whom a rotation waits.
- `autopilot` has the autopilot's settings, its latest changes, and the nodes that it has removed.
- `results` defines the result of a command, and `dedup` keeps the latest ones, so that a retry is harmless.
"""
