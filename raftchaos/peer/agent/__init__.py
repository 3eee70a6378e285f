"""The agent: the components of a peer that act on the cluster's replicated state.

Faults may be active only while the node holds a *lease*, a time-limited permission from the leader.

The agent is a reconciliation loop, like a Kubernetes controller. It compares the runs that the replicated state assigns
to this node with the runs that are in progress here, and injects or reverts faults until they match.

- On every node: `agent` executes the loop, `reconcile` makes the loop's decisions, and `run_status` tracks and reports
  runs. `start_throttle` avoids asking to start a run when the cluster would refuse. `registration` adds the node to the
  cluster's node registry, `lease_renewer` renews the lease, and `halts` handles emergency stops. `sample_reporter`
  sends the results of health checks to the leader, and `call_timing` adds when requests and calls took place.
  `service_baselines` passes the records from before a task's faults on to the next task, and `refused_calls` adds the
  proxies' refusals to them. `hooks` performs the HTTP
  requests and commands that a task triggers. `proxy_config` and `proxy_manager` maintain the node's proxies, and
  `temporary_proxies` those of programs whose connections are captured.
- On the leader only: `leader` grants leases and advances the tasks, for which `term_planner` computes in threads.
  `scheduler` starts scheduled tasks, and `pod_replacements` finds new Kubernetes pods for tasks that are in progress.
  `autopilot` replaces voters and removes failed nodes, after `member_polls` has asked the members how they are.
- Between peers: `capability_check` asks nodes whether they can run a task, `revert_check` whether they have reverted
  their faults, and `state_comparison` whether their states are equal. `membership` adds and removes members.
- Shared: `activity`, `context`, `known_secrets`, `message_bus`, `wakeups` and `data_directory`.

Each component has a main coroutine named `run`, which ends only by cancellation or a fatal error. `raftchaos.peer`
starts them all in one `asyncio.TaskGroup`, so a failing component stops the peer. The reaper, a watchdog process, then
reverts the peer's faults.
"""
