"""The replicated state: the node registry, the tasks, and the rules for leases and failover.

A peer proposes commands, `raftchaos.raft` orders them, and every peer applies them to its copy of the state.

- `state` has the records. Start at `state.registry` for the nodes, and at `state.tasks` for the tasks.
- `state_machine` defines the commands, and the handlers that apply them.
- `admission` decides whether an experiment becomes a task, and whether one of its runs may start.
- `leases` ensures that a node's faults are reverted before the cluster declares that node failed.
- `autopilot` decides which members vote, and which failed nodes are removed.
- `secrets` keeps the secret values of experiments out of results and backups.

Everything here is deterministic and does no I/O, so the copies stay identical and a new leader continues where the old
one stopped. DESIGN.md gives the reasons for the design.
"""
