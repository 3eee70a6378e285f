"""A peer's checks of itself.

- `score` computes the node's health score, and `readiness` says whether the peer is live, ready or degraded.
- `own_warnings` computes the node's warnings, and `survey` combines them with those of the other nodes.
- `reports` tells the cluster of the node's warnings and health, and gets those of the other nodes.
- `warning_changes` decides when a warning begins and ends, and `warning_reporter` writes that to the replicated log.
- `processes` measures the resource usage of the peer, and `host_load` the overload of its machine.
- `drift_check` compares the faults found on the machine with the undo journal.
"""
