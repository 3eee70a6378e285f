"""Selects traffic by the names that `raftchaos discover` prints, for packet faults and for the redirect.

A *selection* consists of the parameters `service`, `dependency` and `externalHost`. It is resolved to *clients*, whose
sockets a firewall rule can recognize, and to *destinations*, the addresses and ports that they dial.

- `model` defines these types.
- `lookup`, `clients` and `destinations` derive them from the nodes' inventories, and perform no I/O.
- `resolver` reads the inventories, and `follower` repeats that while a fault is active.
- `rules` renders the result as conditions for nftables, and `wording` describes it for a dry run.
"""
