"""The start and the end of a peer.

- `start` locks the data directory and starts the reaper. `event_loop` then runs the peer and handles signals.
- `join` founds or joins a cluster, or reopens the peer's Raft data. `join_hint` builds the startup message.
- `rejoin` finds the cluster again after an absence.
- `peer_replica` adds the checks that need the node registry to the Raft replica.
- `address_book` keeps the addresses of the other members up to date.
- `owned_tasks` cancels the tasks whose owner has ended, and `shutdown` detects when the peer must stop.
- `upgrade` checks the data of an earlier release before it is converted.
- `conversion` converts the directory of a release before 0.4.0, once `leftover_faults` has reverted its faults.
  `former_scans` saves the scans of such a release.
- `reload` starts the main process anew while the proxies keep relaying. `reload_check` first checks the new settings,
  and `handover` passes on what it has accepted. `stop_signals` keeps a signal from being lost meanwhile.
- `recovery` restores a lost cluster from a backup or from the data of a stopped peer.
"""
