"""Starts, monitors and reverts the runs of a node, inside the main process.

- `executor` is the entry point. It injects and reverts runs, and writes the undo journal.
- `interface` is what the agent of a peer sees of the executor.
- `injection` holds the state of one injection, and has functions that inject or revert several concurrently.
- `pulse` generates the beats of a fault that is switched on and off, or repeated.

Before a run:

- `factory` creates the implementation of a fault type.
- `targets` resolves and authorizes the targets of a step.

During a run:

- `monitor` detects faults that end by themselves, and targets that are replaced or have recovered.
- `pod_watcher` measures the readiness and restarts of pods while they have faults.
- `drift` compares the undo journal with the faults that are really active.
- `error_guard` keeps a bug in a fault's implementation from crashing the main process.
"""
