"""Calls: the unit that the parameter `call` selects, and that a scan records.

Protocol filters report calls, and everything else is independent of the protocol. Calls are reported only while a fault
on the connection selects or records them.

- `call` defines the description that a filter supplies, and the state of a call in progress.
- `selector` implements the parameter `call`.
- `writes` describes what a write changes, and classifies its values.
- `destinations` says where a mail, a message or an HTTP call goes.
- `value_search` tells a scan which calls carry a request's data.

Filters report calls to `raftchaos.proxy.toxics.call_tracker`, whose docstring says what a new protocol has to do.
"""
