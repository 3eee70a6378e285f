"""The results of a node's faults, as data. Nothing here performs I/O.

- `counters` adds and merges effects.
- `observed_faults` describes the faults found on a machine, compared with its undo journal.
- `early_end_reasons` lists why a node ends a run early although it has not failed.
- `target_loss` describes when a run lost a target.
- `inventory` describes the services of one node, and `service_map` those of all nodes with their dependencies.
"""
