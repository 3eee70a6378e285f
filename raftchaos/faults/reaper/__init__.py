"""The reaper: a watchdog process that reverts all faults when the main process cannot.

A node may keep faults active only until its *lease* expires. The main process sends each renewal to the reaper, and
injects faults only until the lease end that the reaper has confirmed. When the lease expires or the main process dies,
the reaper reverts every fault that the *undo journal*, a file of revert instructions, lists as active. If the main
process is frozen during an injection, the reaper kills it first.

- `main` is the reaper process itself.
- `supervisor` runs in the main process. It keeps a reaper running and sends it the lease.
- `protocol` defines the supervisor's requests to the reaper, and serves them on a Unix socket.
- `pid_watch` watches and kills a process safely despite the reuse of PIDs.

The reaper must work when everything else fails, so it has few dependencies and this file imports nothing.
"""
