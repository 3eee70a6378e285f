"""Faults that affect processes, and the code that selects processes for these and other faults.

The faults are `process_kill`, `process_pause` and `process_restart`. Each takes a *selection*, which matches processes
by name, command line, PID file, port, container or pod. The kernel reuses PIDs, so a process is identified by its PID
together with its start time, and signals are sent through a pidfd.

- `selector` evaluates a selection. It refuses selections that include raftchaos itself or the init process.
- `procfs` reads processes and their listening sockets from /proc, and sends signals.
- `containers`, `pods` and `systemd` find the processes of a container, a Kubernetes pod and a systemd unit.
- `replacement` detects whether killed processes have been replaced by new ones.
- `dependency_restart` and `container_restart` restart a dependency, and watch for its return.
- `own_container` tells whether a command that the peer starts would be killed with it.
- `scan_cache` lets concurrent threads share one scan of /proc.
- `undo` contains the function that reverts `process_pause`.
"""
