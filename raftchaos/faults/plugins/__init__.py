"""Faults that third parties provide as plug-ins. See docs/guides/extend.md for how to write a plug-in.

An *executable plug-in* is a directory that contains the programs `inject` and `revert`. It must be inside the directory
given by the `--plugins` option of `raftchaos peer`. An experiment uses such a plug-in through the fault type `custom`.

- `custom` implements that fault type.
- `executables` defines the programs' environment variables and runs `revert`. Both the main raftchaos process and its
  watchdog process, the reaper, use this module.

A *package plug-in* is an installed Python package that registers a fault type of its own.

- `packages` loads package plug-ins from entry points.

An attacker cannot choose a plug-in. A document can only select among the executables in the peer's plug-in directory,
and files that users other than root and the peer's user can modify are not run. The undo journal, never the network,
decides which Python package the reaper loads.
"""
