"""Faults that exhaust or limit a resource (CPU, memory, disk space, disk I/O or file descriptors), or shift the clock.

A *stressor* is the code that consumes a resource. It never runs in the main process of raftchaos, but in a child
process, the *worker*. The worker exits when the main process dies, when the lease expires, or when the fault is
reverted. The worker and its descendants are identified by a *token* in their environment. *Headroom* is the amount of a
resource that a stressor may take without endangering raftchaos or the machine.

The faults `cpu_load`, `memory_pressure`, `disk_fill`, `disk_io_load` and `clock_offset` run a stressor. `disk_throttle`
changes a limit instead, and `file_descriptors` can do either. All of these faults build on the following modules:

- `base` starts and supervises workers.
- `worker` is the entry point of a worker, and `stressors` implements the stressors.
- `progress_file` carries a worker's counters to the process that reverts the fault.
- `headroom` and `filesystems` measure the available resources and their limits.
- `disk_writers` finds the programs that a full disk would hit.
- `undo` reverts the faults, and `sizes` formats byte counts.

CPUs and disks are loaded by stress-ng, which does that better. Memory, disk space and descriptors are our own code,
because a reserve must be watched while the usage grows.

The systemd unit gives the peer no mount namespace. With `ProtectSystem=`, `ProtectHome=` or `PrivateTmp=`, a disk fault
is refused, a plug-in may change a private copy and still report an effect, and a service that a command restarts
inherits the restrictions. They would not confine a root process that may enter namespaces anyway. The processes that
read untrusted input have a sandbox of their own.
"""
