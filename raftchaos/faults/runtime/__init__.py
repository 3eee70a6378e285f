"""Starts, monitors and reverts the runs of a node, inside the main process.

Each of a task's *steps* is a set of faults that are active together. A run consists of *injections*, each of which is
one fault on one *target*, such as a process or a proxy. The *effect* of an injection is a set of counters that record
what it did.

- `executor` is the entry point. It injects and reverts runs, and writes the *undo journal*, the file that records how
  to revert each fault.
- `interface` is what the agent of a peer sees of the executor.
- `injection` holds the state of one injection, and has functions that inject or revert several concurrently.
- `pulse` generates the *beats* (active periods) of a fault that is switched on and off, or repeated.
- `counters` adds and merges effects.

Before a run:

- `capabilities` checks whether this machine has the features and permissions that each fault requires. For that,
  `trials` installs the `sample_rules` and tries other features in a network namespace of its own.
- `targets` resolves and authorizes the targets of a step, and `target_cache` keeps the results until injection.
- `blast_radius` determines which Kubernetes pods a fault on a target would affect.

During a run:

- `monitor` detects faults that end by themselves, and targets that are replaced or have recovered.
- `drift` compares the undo journal with the faults that are really active.
- `error_guard` keeps a bug in a fault's implementation from crashing the main process.
"""
