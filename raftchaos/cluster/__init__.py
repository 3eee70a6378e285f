"""The replicated state machine through which the peers agree on what to do.

A peer proposes commands, Raft orders them, and every peer applies them to its copy of the state. The leader's planner
reads that state and proposes the next commands.

- `consensus` implements Raft, behind the interface in `replicated_log`.
- `state_machine` defines the commands, their handlers, and the state.
- `planning` turns a submitted experiment into a task, and decides what each task does next.
- `leases` ensures that a peer's faults are reverted before the cluster declares that peer failed.
- `autopilot` decides which members vote, and which failed nodes are removed.
- `reverts` decides whether faults may be called reverted.
- `restore` turns a backup into the initial state of a new cluster.
- `conversion` turns the log of a release before 0.4.0 into a snapshot.
- `secrets` keeps the secret values of experiments out of results and backups.
- `task_records` defines what each node has observed during a task.
- `log_clock` supplies timestamps that do not jump during a task.
- `client` calls the API of a cluster, and `messages` has the requests and responses.
- `no_quorum` words the error for a request that found no quorum, `state_difference` that for unequal states, and
  `event_text` the reasons in events.

`state_machine`, `planning`, `leases` and `autopilot` are deterministic and do no I/O, so the copies stay identical and
a new leader continues where the old one stopped. DESIGN.md gives the reasons for the design.
"""
