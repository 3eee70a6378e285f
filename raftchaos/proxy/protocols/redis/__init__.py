"""Redis, in versions 2 and 3 of its serialization protocol (RESP).

- `codec` finds the boundaries of commands and replies.
- `filter` pairs replies with commands, and injects errors.
- `toxic` defines the hooks through which the filter consults a fault.
- `command_table` says which commands write, and which are allowed in each state of the server.
- `scripts` makes the server reject the writes of a script.
- `subscriptions` tells replies from published messages.
- `unblocking` describes how a waiting command, such as BLPOP, is ended without losing a job.
- `address_rewrite` replaces the addresses that Redis Cluster and Redis Sentinel announce.
"""
