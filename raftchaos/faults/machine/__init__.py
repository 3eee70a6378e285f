"""The processes, containers, pods and cgroups of this machine, as Linux shows them.

The kernel reuses PIDs, so a process is identified by its PID together with its start time, and signals are sent through
a pidfd.

- `selector` evaluates a selection of processes. It refuses one that includes raftchaos itself or the init process.
- `containers`, `pods` and `systemd` find the processes of a container, a Kubernetes pod and a systemd unit.
- `unit_graph` says which other units the restart of one takes down.
- `process_tree` finds, measures and kills the processes that a fault has started.
- `cgroups` reads the limits of control groups, and manages those of stressors.
- `procfs` reads processes and their listening sockets from /proc, and sends signals.
- `scan_cache` lets concurrent threads share one scan of /proc.
- `pid_watch` watches and kills a process safely despite the reuse of PIDs.

The reaper imports this package and must stay small, so this file imports nothing.
"""
