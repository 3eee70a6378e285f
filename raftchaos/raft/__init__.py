"""The replicated log: the Raft library PySyncObj, with durable storage and an authenticated network.

The package knows nothing of what it replicates. Its terms are those of the Raft paper (Ongaro and Ousterhout, 2014) and
of Ongaro's dissertation ("Consensus: Bridging Theory and Practice", 2014), and these:

- A *learner* is a peer that is catching up in order to become a member. PySyncObj calls an observer a read-only node.
- The *configuration* lists the voters and observers. The newest configuration in the log applies, committed or not.
- A *tick* is one pass in which a node does all its pending work.
- The *journal* holds the log, the latest snapshot and the *hard state* (term and vote). An entry is *stable* once it
  has been synced to this peer's disk.
- A *correction* checks or rewrites one of PySyncObj's messages to enforce a Raft rule that the library would break.
- A voter is *recovering* after its files were restored from a backup. Such a voter may have forgotten its votes and
  acknowledgments, so it neither votes nor counts towards a majority until it has caught up.

Its folders and modules:

- `replicated_log` is the interface that other packages use, and `replica` implements it. `proposals`, `read_api`,
  `conf_change`, `status`, `notify` and `driver` are the parts of a replica.
- `protocol` has the elections, replication and snapshots. It drives the library, and contains the corrections.
- `storage` implements the journal, and `transport` the network. `entries` and `codec` encode what they carry.
- `pysyncobj_adapter` is the only module that uses the library's private names, and `pysyncobj_import` imports it.
- `quorum` describes the voters that can be reached, and `no_quorum` words the error if they are too few.

DESIGN.md describes the design and its guarantees.
"""
