"""Redis, in versions 2 and 3 of its serialization protocol (RESP).

- `codec` finds the boundaries of commands and replies.
- `filter` pairs replies with commands, and injects errors.
- `unblocking` describes how a waiting command, such as BLPOP, is ended without losing a job.
- `address_rewrite` replaces the addresses that Redis Cluster and Redis Sentinel announce.
"""
