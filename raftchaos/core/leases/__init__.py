"""The lease protocol, which ensures that a node's faults are reverted before the cluster declares the node failed.

A *lease* is the time until which a node may keep faults active without hearing from the leader (Gray and Cheriton,
1989). A node renews its lease by sending a *ping*. The leader replies with a *pong* after a *confirmation round*, in
which a quorum confirms that the leader is still in office.

- The lease ends `limits.LEASE_SECONDS` after the node sent its last answered ping. The node then has
  `limits.REVERT_BUDGET` seconds to revert its faults.
- The leader declares the node failed `limits.NODE_FAILURE_TIMEOUT` seconds after the last ping that the leader could
  answer. From then on, the node is *fenced*: its pings are not answered until the node has learned of its failure.

Each side measures durations on its own boot clock (CLOCK_BOOTTIME), so clocks need not be synchronized. An
*incarnation* is one start of a node, and an *epoch* is one uninterrupted lease within an incarnation.

`node_lease` is the node's side and `leader_leases` is the leader's. Both are state machines without I/O, which
`raftchaos.agent` drives.
"""
