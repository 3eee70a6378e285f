"""The composition root: wires a peer from its components, starts it and stops it.

- `start` locks the data directory and starts the reaper. `event_loop` then runs the peer and handles signals.
- `components` builds the node, the leader and the API, and `wiring` starts and stops them.
- `data_plane` builds the node's proxies, fault executor and reaper, and `backend` hands the components to the API.
- `lifecycle` stops and reloads a running peer.
- `recovery` starts one from a backup or from the data of an earlier release, which `conversion` converts.
- `validator_process` loads what the sandboxed workers need to validate documents.
- `system_service` sets up the peer that systemd runs, and `local` starts peers as child processes.

DESIGN.md lists the processes of a peer.
"""
