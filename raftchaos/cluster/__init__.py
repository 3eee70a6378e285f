"""The cluster's decision logic. This package does no I/O, reads no clock, and uses no system randomness.

The core is a replicated state machine. A peer proposes *commands*, Raft orders them, and every peer applies them to its
copy of the *state*. The leader's *planner* reads that state and proposes the next commands. Because all of this is
deterministic, the copies stay identical, a new leader continues where the old one stopped, and tests need no cluster.

- `fsm` defines the commands, the state and its snapshots, and the state machine that Raft drives.
- `apply` has the handler of each command.
- `planning` turns a submitted experiment into a task, and decides what each task does next. It also limits how many
  targets, such as proxies or processes, have faults at the same time.
- `evaluation` uses the results of repeated health checks to decide whether a service stayed healthy.
- `leases` ensures that a peer's faults are reverted before the cluster declares that peer failed.
- `stats` has the histograms and counters that are used to measure traffic.
- `ports` defines the interfaces through which the other components of a peer call one another.

`DESIGN.md` gives the reasons for the design, and `docs/reference/glossary.md` defines the terms.
"""
