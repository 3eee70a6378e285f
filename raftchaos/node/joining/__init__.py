"""How a node gets into its cluster, and finds it again. `raftchaos.leader.members` is the other side.

- `join` founds or joins a cluster, or reopens the node's Raft data. `join_addresses` tries the addresses of `--join`,
  and `pod_join` decides for a pod whether it is the founder. `former_cluster` keeps a host from founding again.
- `rejoin` finds the cluster again after an absence, from the addresses that `address_book` keeps.
- `residence` tells a node that has moved from one that may be a copy.
- `peer_replica` adds the checks that need the node registry to the Raft replica.
- `handover` passes on what the check of a reload has accepted.
"""
