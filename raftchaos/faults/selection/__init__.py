"""Selects traffic by the names that `raftchaos discover` prints, for packet faults and for the redirect.

A *selection* consists of the parameters `service`, `dependency` and `externalHost`. It is resolved to *clients*, whose
sockets a firewall rule can recognize, and to *destinations*, the addresses and ports that they dial.
`raftchaos.faults.traffic` defines these types.

- `lookup`, `clients` and `destinations` derive them from the nodes' inventories, and perform no I/O.
- `resolver` reads the inventories, and `follower` repeats that while a fault is active.
- `target_resolver` turns parameters into namespaces and interfaces, and `host_resolver` resolves host names.
- `outside_hosts` finds all addresses that a dependency's host name has for one client.
- `wording` describes the result for a dry run.
"""
