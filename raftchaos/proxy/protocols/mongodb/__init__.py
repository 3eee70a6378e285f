"""MongoDB's wire protocol (https://www.mongodb.com/docs/manual/reference/mongodb-wire-protocol/).

- `codec` splits a stream into messages, and finds the BSON document in each.
- `calls` classifies commands, and describes them as calls.
- `filter` pairs replies with commands, and lets toxics change both.
- `address_rewrite` replaces the addresses that the members of a replica set announce.

A *hello* is the command with which a driver asks a server for its role and for the members of its replica set.
"""
