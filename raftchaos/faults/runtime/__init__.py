"""Starts, monitors and reverts the runs of a node, inside the main process.

A *run* is one step of a task on one node. It consists of *injections*, each of which is one fault on one *target*.
The *effect* of an injection is a set of counters that record what it did.

- `executor` is the entry point. It injects and reverts runs while it holds the lock of the *undo journal*, the file
  that records how to revert each fault.
- `injection` holds the state of one injection, and injects or reverts several concurrently.
- `pulse` generates the *beats* (active periods) of a fault that is switched on and off, or repeated.
- `counters` adds and merges effects.

Before a run:

- `capabilities` checks which requirements of faults this machine meets.
- `targets` resolves and authorizes the targets of a step, and `target_cache` keeps the results until injection.
- `blast_radius` determines which pods a target belongs to.

During a run:

- `monitor` detects faults that end by themselves, and targets that are replaced or have recovered.
- `drift` compares the undo journal with the faults that are really active.
- `error_guard` keeps a bug in a fault from crashing the peer.
"""
