"""The declarations of all fault types: their names, their parameters and their validation rules.

Each *fault type* is declared in a module of the same name. The module defines a parameter class and `FAULT`, the type's
entry in the *catalog*. Users see the class's docstring and field descriptions in the JSON schema.

A *continuous* fault stays active until it is reverted. A *one-shot* fault, such as killing a process, cannot be
reverted.

- `catalog` maps each type's name to its entry.
- `base` defines `FaultType` and the base classes of all parameters.
- `host` declares the faults that act on a machine or on Kubernetes. They build on `network_base` (which packets),
  `process_selector` (which processes) and `plugin_command` (which executable).
- `proxy` declares the faults that a proxy injects into traffic. They build on `proxy_base` (which connections and
  requests) and `sql_base` (which statements).
- `provider_errors` holds the error responses of well-known APIs, which `http_error` can imitate.

This package contains no code that injects faults, so the command line can validate a document without loading that
code. The implementations are in `raftchaos.faults` and `raftchaos.proxy.faults`.
"""
