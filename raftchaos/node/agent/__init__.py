"""The agent: a reconciliation loop, like a Kubernetes controller.

It compares the runs that the replicated state assigns to this node with the runs that are in progress here, and injects
or reverts faults until they match.

- `agent` executes the loop, `reconcile` makes its decisions, and `run_status` tracks and reports the runs.
  `start_throttle` avoids asking to start a run when the cluster would refuse.
- `registration` adds the node to the node registry, `lease_renewer` renews its lease, and `halts` handles halts.
  `proxy_keeper` copies the definitions of its proxies into the replicated state, and back after a loss.
- `sample_reporter` sends the results of probes to the leader, and `call_timing` adds the times of requests and calls.
  `checks` lets probes, loads and observers outlast the cells of a suite run. `observations` says what an observer
  watches, and `refused_calls` adds the proxies' refusals to its records.
- `hooks` calls a task's hooks, `owned_tasks` cancels the tasks whose owner has ended, and `known_secrets` tracks the
  values to conceal.
- `capability_check` asks other nodes whether they can run a task, `revert_check` whether they have reverted their
  faults, and `state_comparison` whether their states are equal.
"""
