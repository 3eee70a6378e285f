"""Faults that third parties provide. See docs/plugins.md for how to write one.

An *executable plug-in* is a directory with the programs `inject` and `revert`, inside the directory that the peer's
`--plugins` option names. Documents select one through the fault type `custom`.

- `custom` implements that fault type.
- `executables` defines the programs' environment, and runs `revert` for the main process and for its watchdog, the
  reaper.

A *package plug-in* is an installed Python package that registers a fault type of its own.

- `packages` loads these from entry points, and finds the function that executes their undo steps.
"""
