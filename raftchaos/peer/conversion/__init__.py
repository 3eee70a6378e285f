"""Converts the Raft log of a release before 0.4.0 into a snapshot of this release.

The commands of those releases had other effects than today's. For example, every peer computed the verdict of a task
while it applied the log, and scans were tasks. One peer therefore converts its log once, and all other peers receive
the result. The state machine knows nothing of the former rules.

- `replay` applies the log with today's handlers, and corrects their effect wherever it used to be another.
- `verdicts` computes the verdict that a task had.
- `scans` collects the scans, which have no place in the state any more, and `former_scans` saves them.
- `upgrade_check` checks the data before anything is converted, and `leftover_faults` reverts its faults.

The data of later releases is migrated as it is read. `rollback_copy` copies it before that.
"""
