"""Faults that affect processes.

The faults are `process_kill`, `process_pause` and `process_restart`. Each takes a *selection*, which matches processes
by name, command line, PID file, port, container or pod. `raftchaos.faults.machine` evaluates it.

- `replacement` detects whether killed processes have been replaced by new ones.
- `dependency_restart` and `container_restart` restart a dependency, and watch for its return.
- `unit_restart` restarts systemd units, unless that would take down a service without a consent.
- `own_container` tells whether a command that the peer starts would be killed with it.
- `undo` contains the function that reverts `process_pause`.
"""
