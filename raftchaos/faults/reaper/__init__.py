"""The reaper: a watchdog process that reverts all faults when the main process cannot.

A node may keep faults active only until its lease expires. The main process sends each renewal of the lease to the
reaper, and relies on the renewal only after the reaper has confirmed it. When the lease expires or the main process
dies, the reaper reverts every fault that is listed as active in the undo journal. If the main process is frozen in the
middle of injecting a fault, the reaper first kills the main process.

- `main` is the entry point of the reaper process.
- `supervisor` runs in the main process. It keeps a reaper running and sends it the lease.
- `protocol` defines the supervisor's requests to the reaper, and serves them on a Unix socket.

The reaper must work when everything else fails, so it has few dependencies and this file imports nothing.
"""
