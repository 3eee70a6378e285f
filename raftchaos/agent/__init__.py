"""The agent: the components of a peer that act on the replicated state.

The agent is a reconciliation loop, like a Kubernetes controller: it compares the runs that the replicated state wants
on this node with those that exist, and injects or reverts faults to close the gap. A *task* is an accepted experiment,
and a *run* is one step of a task on one node. Faults may be active only while the node holds a *lease*, a time-limited
permission from the leader.

- On every node: `agent` runs the loop, `reconcile` makes its decisions, `run_status` tracks and reports runs, and
  `start_throttle` skips requests for runs that the cluster would refuse. `registration` enters the node in the
  registry, `lease_renewer` keeps its lease, and `halts` obeys emergency stops. `sample_reporter` sends probe results to
  the leader, and `hooks` makes the requests and runs the commands that tasks trigger. `proxy_config` and
  `proxy_manager` maintain the node's proxies.
- On the leader only: `leader` grants leases and advances the tasks, `scheduler` starts scheduled tasks, and
  `pod_replacements` finds new pods for running tasks.
- Between peers: `capability_check` asks nodes whether they can run a task, `membership` adds and removes members, and
  `explore` coordinates the automatic search for faults that break a service.
- Shared: `context`, `message_bus`, `wakeups` and `data_directory`.

Each component's `run` coroutine ends only by cancellation or a fatal error. `raftchaos.peer` runs them all in one
asyncio task group, so a failing component stops the peer. The reaper, a watchdog process, then reverts the peer's
faults.
"""
