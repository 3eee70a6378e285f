"""The cluster's decision logic, free of I/O: nothing here reads a clock or draws on system randomness.

The core is a replicated state machine. A peer proposes *commands*, Raft orders them, and every peer applies them to its
copy of the *state*. The leader's *planner* reads that state and proposes the next commands. Because all of this is
deterministic, replicas stay identical, a new leader continues where the old one stopped, and tests need no cluster.

- `fsm` defines the commands, the state and its snapshots, and the state machine that Raft drives.
- `apply` has the handler of each command.
- `planning` accepts an experiment as a *task*, limits how many targets have faults at once, and decides what each task
  does next.
- `evaluation` decides from the results of repeated health checks whether a service stayed healthy.
- `explore` searches for minimal sets of faults that break a service.
- `leases` ensures that a node's faults are reverted before the cluster declares the node failed.
- `stats` has the histograms and counters in which traffic is measured.
- `ports` defines the interfaces through which the other components of a peer use one another.

`DESIGN.md` gives the reasons for the design, and `docs/style.md` defines the terms.
"""
