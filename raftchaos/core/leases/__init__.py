"""The lease protocol, which ensures that a node's faults are reverted before the cluster declares it failed.

A *lease* is the time until which a node may keep faults active without hearing from the leader (Gray and Cheriton,
1989). A node renews it by sending a *ping*. The leader replies with a *pong* after a *confirmation round*, in which a
quorum confirms that it still leads.

- The node's lease ends `limits.LEASE_SECONDS` after it sent the last ping that was answered. It then has
  `limits.REVERT_BUDGET` to revert its faults.
- The leader declares the node failed `limits.NODE_FAILURE_TIMEOUT` after the last ping that it could answer. From that
  decision on, the node is *fenced*: its pings are not answered until it has learned of its failure.

Each side measures durations on its own boot clock, so clocks need not be synchronized. An *incarnation* is one
registration of a node, and an *epoch* is one uninterrupted lease within it.

`node_lease` is the node's side and `leader_leases` is the leader's. Both are state machines without I/O, which the
agent drives.
"""
