"""The undo journal: a write-ahead log that lets any process revert the faults of a node.

Before its faults are injected, an *undo record* is synced to disk. It contains the run's *undo plan*, a list of
idempotent *undo steps* in the form of plain data, which are unrelated to the steps of an experiment. The record is
*open* until the faults are reverted, and is then marked *done*. Normally the main process of the peer does this. When
another process reverts records, it increments a counter, the *epoch*, so that the main process notices.

Storage:

- `records` defines the records and the file format.
- `store` reads and writes the file, and provides its lock and epoch.
- `async_store` wraps the store for the main process's event loop.
- `mirror` keeps a copy of the open records outside the data directory.

Reverting:

- `plan` executes undo plans, and `plugin_steps` finds the handlers of plug-ins for it.
- `reverter` reverts records first and marks them done later, so that no revert waits for a disk.
- `offline_revert` implements `raftchaos fault revert`, which works without a running peer.

The reaper, the watchdog process that reverts faults, imports this package. The reaper must stay small, so this file
imports nothing.
"""
