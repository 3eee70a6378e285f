"""Raft on a single peer: PySyncObj, and the parts around it that make it safe.

The library votes, replicates, commits, applies, forwards commands, compacts the log, sends and installs snapshots,
changes the voters and transfers leadership. `node.RaftNode` passes messages to it and ticks it. The other modules are:

- `state_machine`: the `@replicated` methods that the library calls for committed entries.
- `corrections`: the rules of Raft that the library would break, one function or class each.
- `follower` and `flow_control`: the two ends of replication, which apply those corrections.
- `election_timer`, `leader`, `membership` and `snapshots`: when the library is asked to campaign, append, change the
  members or compact.
- `read_index` and `data_loss_recovery`: two features that the library lacks.

Nothing here waits or uses sockets, so tests drive it message by message on a virtual clock.
"""
