"""Raft on a single peer: the library PySyncObj, and the parts around it that make it safe.

The library votes, replicates, commits, applies, forwards commands, compacts the log, sends and installs snapshots,
changes the voters and transfers leadership. `node.RaftNode` passes messages to the library, and regularly lets it do
its pending work. The other modules are:

- `state_machine`: the `@replicated` methods that the library calls for committed entries.
- `corrections`: one function or class for each rule of Raft that the library would break.
- `follower` and `flow_control`: the two ends of replication, which apply those corrections.
- `election_timer`, `leader`, `membership` and `snapshots`: the decisions about when the library should campaign,
  append, change the members and compact the log.
- `read_index` and `data_loss_recovery`: two features that the library lacks.

Nothing here waits or uses sockets, so tests drive it message by message on a virtual clock.
"""
