"""The agent: the components of a peer that act on the replicated state.

The agent is a reconciliation loop, like a Kubernetes controller: it compares the runs that the replicated state wants
on this node with those that exist, and injects or reverts faults to close the gap. Faults may be active only while the
node holds a *lease* from the leader. An *incarnation* is one start of a peer.

- On every node: `agent` runs the loop, `reconcile` makes its decisions, `run_status` tracks and reports runs, and
  `start_throttle` suppresses futile requests for them. `registration` enters the node in the registry, `lease_renewer`
  keeps its lease, and `halts` obeys emergency stops. `sample_reporter` sends samples to the leader, and `hooks` calls
  the hooks of tasks. `proxy_config` and `proxy_manager` maintain the node's proxies.
- On the leader only: `leader` grants leases and runs the planner, `scheduler` starts scheduled tasks, and
  `pod_replacements` finds new pods for running tasks.
- Between peers: `capability_check` asks nodes whether they can run a task, `membership` adds and removes members, and
  `explore` distributes the trials of an exploration.
- Shared: `context`, `message_bus`, `wakeups` and `data_directory`.

Each component's `run` coroutine ends only by cancellation or a fatal error. `raftchaos.peer` runs them all in one task
group, so that a failing component stops the peer and the reaper, a watchdog process, reverts the peer's faults.
"""
