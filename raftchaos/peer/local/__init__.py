"""Peers that commands, tests and the Python API start on this machine.

- `local_peer` runs a peer as a child process, and `temporary_peer` lets commands and tests share one.
- `background_peer` starts the one that a user without a cluster needs, and `project` finds its configuration.
- `plan` chooses the name and the ports of a user's first peer, and `ports` lists those that are in use.
- `preflight` checks whether a peer can run here, and which faults it could inject.
"""
